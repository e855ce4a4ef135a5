//! Helpers that use the console's forms and buttons as a browser does.

use std::collections::BTreeMap;

use super::web_console::{get_page, post_form};
use crate::support::http_client::HttpResponse;
use crate::support::node_process::Node;

fn unescape(html: &str) -> String {
    let entities = [
        ("&quot;", "\""),
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&amp;", "&"),
    ];
    (entities.iter()).fold(html.to_owned(), |text, (entity, c)| text.replace(entity, c))
}

fn attribute(tag: &str, name: &str) -> Option<String> {
    let (_, rest) = tag.split_once(&format!(" {name}=\""))?;
    Some(unescape(rest.split('"').next()?))
}

/// Returns the text of a page, which must load.
pub fn page(node: &Node, path: &str) -> String {
    unescape(&get_page(node, path, "").expect(200).text())
}

/// An HTML form, with the values that a browser would post.
pub struct HtmlForm {
    action: String,
    pub fields: BTreeMap<String, String>,
}

impl HtmlForm {
    /// Opens a page and finds the form with this button.
    pub fn open(node: &Node, path: &str, button: &str) -> HtmlForm {
        HtmlForm::find(&get_page(node, path, "").expect(200).text(), button)
    }

    pub fn find(html: &str, button: &str) -> HtmlForm {
        let forms = html.split("<form").skip(1);
        let mut forms = forms.filter_map(|form| form.split("</form>").next());
        let form = forms.find(|form| form.contains(&format!(">{button}</button>")));
        let form = form.unwrap_or_else(|| panic!("no button {button:?} in {html}"));
        let mut fields = BTreeMap::new();
        let mut select = String::new();
        for (tag, text) in form.split('<').filter_map(|part| part.split_once('>')) {
            let name = attribute(tag, "name").unwrap_or_default();
            let value = attribute(tag, "value").unwrap_or_default();
            let is_unchecked = tag.contains("\"checkbox\"") && !tag.contains(" checked");
            let field = match tag.split(' ').next() {
                Some("input") if !is_unchecked => (name, value),
                Some("textarea") => (
                    name,
                    unescape(&text[1..])
                        .replace("\r\n", "\n")
                        .replace('\n', "\r\n"),
                ),
                Some("option") if tag.ends_with(" selected") => (select.clone(), value),
                Some("select") => {
                    select = name;
                    continue;
                }
                _ => continue,
            };
            fields.insert(field.0, field.1);
        }
        let action = attribute(form, "action").unwrap();
        let action = format!("/{}", action.trim_start_matches(['.', '/']));
        HtmlForm { action, fields }
    }

    /// Types into fields, which must exist.
    pub fn with(mut self, values: &[(&str, &str)]) -> HtmlForm {
        for &(name, value) in values {
            let old = self.fields.insert(name.into(), value.into());
            let is_checkbox = self.fields.contains_key(&format!("shown.{name}"));
            assert!(old.is_some() || is_checkbox, "no field {name}");
        }
        self
    }

    pub fn submit(&self, node: &Node) -> HttpResponse {
        let encode = |text: &str| String::from_iter(text.bytes().map(|b| format!("%{b:02X}")));
        let pairs = (self.fields.iter()).map(|(k, v)| format!("{}={}", encode(k), encode(v)));
        let body = Vec::from_iter(pairs).join("&");
        post_form(node, &self.action, "", Some(&node.url()), &body)
    }

    /// Submits the form and returns the page to which it redirects.
    pub fn follow(&self, node: &Node) -> String {
        let response = self.submit(node).expect(303);
        let to = response.header("location").unwrap();
        page(node, &format!("/{}", to.trim_start_matches(['.', '/'])))
    }
}

/// Returns the names of the fields that a page marks as invalid.
pub fn invalid_fields(html: &str) -> Vec<String> {
    let tags = html.split('<').filter(|tag| tag.contains(" aria-invalid="));
    tags.filter_map(|tag| attribute(tag, "name")).collect()
}
