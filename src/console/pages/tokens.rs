//! Who may do what.

use axum::response::Response;
use maud::{Markup, html};

use crate::console::ask::{Asked, May, Visitor};
use crate::console::look::page;
use crate::console::look::parts::{Button, each, encoded, panel, table, text, time};

pub async fn show(visitor: Visitor) -> Response {
    page(&visitor, "Tokens", body(&visitor).await)
}

async fn body(visitor: &Visitor) -> Asked<Markup> {
    let found = visitor.client.get("/v1/tokens").await?;
    let rows = each(&found, "tokens").map(|token| {
        let name = text(token, "name");
        let apps: Vec<&str> = each(token, "apps").filter_map(|app| app.as_str()).collect();
        let remove = Button {
            name: "Remove",
            call: format!("DELETE /v1/tokens/{}", encoded(&name)),
            body: &[],
            sure: Some(format!(
                "Whoever has the token {name} is refused from now on"
            )),
            needs: May::Operate,
            app: None,
        };
        vec![
            html! { strong { (name) } },
            html! { (text(token, "role")) },
            html! { @if apps.is_empty() { em { "unrestricted" } } @else { "only " code { (apps.join(", ")) } } },
            time(&token["made"]),
            html! { (text(token, "by")) },
            remove.show(visitor),
        ]
    });
    let heads = ["Name", "Role", "Applications", "Made", "By", ""];
    Ok(html! {
        (table(&heads, rows.collect(), "There are none besides api.token."))
        (panel("Make a token", None, &html! {
            form.filter method="post" action="/ui/do" {
                input type="hidden" name="call" value="POST /v1/tokens";
                input type="hidden" name="back" value="/ui/tokens";
                input type="hidden" name="shows" value="token";
                label { span { "Name" } input name="text.name" required; }
                label { span { "Role" } select name="json.role" {
                    option value="read" { "read: look at everything" }
                    option value="manage" { "manage: change tasks and schedules" }
                    option value="operate" { "operate: do everything" }
                } }
                label { span { "Applications (manage only; empty: unrestricted)" } input name="list.apps" placeholder="shop, billing"; }
                button.main { "Make" }
            }
        }))
    })
}
