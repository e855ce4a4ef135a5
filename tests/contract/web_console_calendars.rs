//! The console's month view of a calendar, and its import of holiday files.

use serde_json::json;

use super::cli_helpers::succeeds;
use super::web_console::get_page;
use super::web_console_helpers::{HtmlForm, page};
use crate::support::http_client::{HttpResponse, send};
use crate::support::node_process::shared;

fn upload(name: &str, file: &str) -> HttpResponse {
    let node = shared();
    let part = |name: &str, value: &str| {
        format!("--B\r\ncontent-disposition: form-data; name={name}\r\n\r\n{value}\r\n")
    };
    let body = part("\"name\"", name) + &part("\"file\"; filename=\"a\"", file) + "--B--\r\n";
    let headers = [
        ("content-type", "multipart/form-data; boundary=B"),
        ("origin", &node.url()),
    ];
    send(
        node.http,
        "POST",
        "/ui/calendars-import",
        &headers,
        body.as_bytes(),
    )
}

/// Returns the form of a preview as its "Import" button submits it.
fn confirmation(preview: HttpResponse) -> HtmlForm {
    let html = preview.expect(200).text();
    let (_, value) = html.split_once("name=\"confirm\" value=\"").unwrap();
    let mut form = HtmlForm::find(&html, "Import");
    form.fields
        .insert("confirm".into(), value.split('"').next().unwrap().into());
    form
}

#[test]
fn imports_only_what_the_preview_showed() {
    let node = shared();
    let file = "date,name\n2077-05-06,Ascension\n2077-12-24,Christmas Eve\n";
    let dates = || node.get("/v1/calendars/ui-import").json()["dates"].clone();
    let changed = confirmation(upload("ui-import", file)).with(&[("exclude", "Eve")]);
    let second_preview = changed.submit(node);
    node.get("/v1/calendars/ui-import").expect(404);

    let outdated = confirmation(second_preview);
    succeeds("calendar create ui-import --date 2077-01-01");
    let third_preview = outdated.submit(node);
    assert_eq!(dates(), json!(["2077-01-01"]));
    confirmation(third_preview).follow(node);
    assert_eq!(dates(), json!(["2077-01-01", "2077-05-06"]));

    let may = "/ui/calendars/ui-import?month=2077-05";
    assert!(page(node, may).contains("<span>6</span><div>Ascension<"));
    let edit = HtmlForm::open(node, "/ui/forms/edit-calendar?name=ui-import", "Save");
    edit.with(&[("weekdays", "SUN")]).follow(node);
    assert!(
        page(node, may).contains("Ascension"),
        "an edit keeps the names"
    );
    get_page(node, "/ui/calendars/ui-import?month=May", "").expect(400);
    for edge in ["0000-01", "9999-12"] {
        page(node, &format!("/ui/calendars/ui-import?month={edge}"));
    }
}

#[test]
fn refuses_an_upload_over_the_limit() {
    let file = |bytes: usize| format!("date\n2077-05-06{}", " ".repeat(bytes - 15));
    upload("ui-large", &file(1 << 20)).expect(200);
    let refusal = upload("ui-large", &file((1 << 20) + 1)).expect(422).text();
    assert!(
        refusal.contains("horolog calendar import"),
        "no remedy is named"
    );
}
