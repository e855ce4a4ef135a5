//! Checkboxes in a table's rows, and the buttons that act on the selected rows.

use maud::{Markup, html};

use crate::console::form_fields::FormFields;
use crate::console::url::build_url;
use crate::console::visitor::Visitor;

/// Stands for a selected row's key in the path of an API request.
pub const ROW_PLACEHOLDER: &str = "{row}";
/// A checkbox is named after its row's key, with this prefix.
const FIELD_PREFIX: &str = "row.";

/// A button's label, its API call with [`ROW_PLACEHOLDER`], and what the confirmation says.
pub type RowAction = (&'static str, &'static str, &'static str);

/// Renders a row's first cell, with a checkbox if the row can be selected.
pub fn selectable(key: &str, is_selectable: bool, cell: &Markup) -> Markup {
    html! {
        div.selectable {
            @if is_selectable {
                input type="checkbox" form="selection" name={ (FIELD_PREFIX) (key) } aria-label={ "Select " (key) };
            }
            div { (cell) }
        }
    }
}

/// Renders the buttons for the selected rows. Each asks for confirmation.
pub fn selection_bar(visitor: &Visitor, actions: &[RowAction]) -> Markup {
    html! {
        form #selection.actions method="post" action="/ui/sure" {
            input type="hidden" name="back" value=(visitor.url);
            label.check #select-all { input type="checkbox"; "Select all on this page" }
            @for &(name, call, what) in actions {
                button formaction=(build_url("/ui/sure", [("call", call), ("what", what)])) { (name) "…" }
            }
        }
    }
}

/// Returns the keys of the selected rows.
pub fn selected_rows(fields: &FormFields) -> impl Iterator<Item = &str> {
    fields
        .keys()
        .filter_map(|name| name.strip_prefix(FIELD_PREFIX))
}
