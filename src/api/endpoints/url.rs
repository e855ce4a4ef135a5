//! Validates the URLs in an endpoint's settings and credentials.

use crate::api::types::problem::Problem;
use crate::model::check_url;
use crate::model::limits::URL_BYTES_MAX;

/// Checks the syntax and length of a URL without a fragment.
pub(super) fn check_url_syntax(field: &str, url: &str) -> Result<(), Problem> {
    let length = url.len();
    if length > URL_BYTES_MAX {
        let reason = format!("has {length} bytes, at most {URL_BYTES_MAX} are allowed");
        return Err(Problem::invalid_field(field, reason));
    }
    // The general message quotes the URL, which here would repeat a password.
    let authority = url.split('/').nth(2).unwrap_or_default();
    if authority.contains('@') {
        return Err(Problem::invalid_field(
            field,
            "must not contain a user name or password",
        ));
    }
    check_url(url).map_err(|reason| Problem::invalid_field(field, reason))?;
    if url.contains('#') {
        Err(Problem::invalid_field(field, "must not have a fragment"))
    } else {
        Ok(())
    }
}
