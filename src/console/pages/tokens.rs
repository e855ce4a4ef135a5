//! The tokens page: lists, creates and revokes API tokens.

use axum::response::Response;
use maud::{Markup, html};

use crate::api::display_principal;
use crate::api::response_types::Tokens;
use crate::console::error::PageResult;
use crate::console::layout::components::{ActionButton, panel, relative_time, table};
use crate::console::layout::page;
use crate::console::url::url_encode;
use crate::console::visitor::{Visitor, VisitorRole};

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Tokens", body(&visitor).await)
}

async fn body(visitor: &Visitor) -> PageResult<Markup> {
    let response: Tokens = visitor.client.get("/v1/tokens").await?;
    let rows = response.tokens.iter().map(|token| {
        let name = &token.name;
        let apps = &token.apps;
        let revoke = ActionButton {
            name: "Revoke",
            call: format!("DELETE /v1/tokens/{}", url_encode(name)),
            body: &[],
            confirm: Some(format!(
                "Token {name} will be revoked, and requests that use it will be rejected"
            )),
            needs: VisitorRole::Operate,
            app: None,
        };
        vec![
            html! { strong { (name) } },
            html! { (token.role) },
            html! {
                @if apps.is_empty() { em { "unrestricted" } } @else { "only " code { (apps.join(", ")) } }
                @if token.isolated { ", isolated" }
                @if !token.queues.is_empty() { ", with queues " code { (token.queues.join(", ")) } }
            },
            relative_time(token.made),
            html! { (display_principal(&token.by)) },
            revoke.render(visitor),
        ]
    });
    let headers = ["Name", "Role", "Applications", "Created", "By", ""];
    Ok(html! {
        (table(&headers, rows.collect(), "No tokens other than api.token."))
        (panel("Create a token", None, &html! {
            form.filter method="post" action="/ui/do" {
                input type="hidden" name="call" value="POST /v1/tokens";
                input type="hidden" name="back" value="/ui/tokens";
                input type="hidden" name="shows" value="token";
                label { span { "Name" } input name="text.name" required; }
                label { span { "Role" } select name="json.role" {
                    option value="read" { "read: view everything" }
                    option value="manage" { "manage: change tasks and schedules" }
                    option value="operate" { "operate: full access" }
                } }
                label { span { "Applications (empty: unrestricted)" } input name="list.apps" placeholder="shop, billing"; }
                label { span { "Other applications" } select name="json.isolated" {
                    option value="false" { "readable (manage only)" }
                    option value="true" { "hidden (isolated)" }
                } }
                label { span { "More queues (isolated only)" } input name="list.queues" placeholder="mail, shop-*"; }
                button.main { "Create" }
            }
        }))
    })
}
