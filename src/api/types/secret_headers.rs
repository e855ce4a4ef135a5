//! Handling of secret headers, which are masked in responses, when a target is updated.
//!
//! A caller may be allowed to update a task without knowing its secrets. A secret header is
//! therefore only kept while the origin stays the same: if the scheme, host or port changes, the
//! header is dropped unless the update supplies a new value.

use http::Uri;
use http::uri::Scheme;
use std::collections::BTreeMap;

use super::task_view::MASK;
use crate::model::{Http, Spec, Target, is_secret};

type Headers = BTreeMap<String, String>;

/// Returns whether two URLs have the same scheme, host and port.
pub fn same_origin(one: &str, other: &str) -> bool {
    match (origin(one), origin(other)) {
        (Some(one), Some(other)) => one == other,
        _ => false,
    }
}

fn origin(url: &str) -> Option<(Scheme, String, u16)> {
    let uri: Uri = url.parse().ok()?;
    let scheme = uri.scheme()?.clone();
    let default_port = if scheme == Scheme::HTTPS { 443 } else { 80 };
    let host = uri.host()?.trim_end_matches('.').to_ascii_lowercase();
    Some((scheme, host, uri.port_u16().unwrap_or(default_port)))
}

/// Removes secret headers if the URLs `from` and `to` have different origins.
pub fn drop_secrets_if_origin_changed(headers: &mut Headers, from: &str, to: &str) {
    if !same_origin(from, to) {
        headers.retain(|name, _| !is_secret(name));
    }
}

/// Replaces masked header values in `spec` with their stored values, including in follow-up tasks.
/// This lets a client send back what it read.
pub fn unmask(spec: &mut Spec, stored: &Spec) {
    if let (Target::Http(new), Target::Http(old)) = (&mut spec.target, &stored.target) {
        unmask_headers(new, old);
    }
    for (new, old) in [
        (&mut spec.next.on_success, &stored.next.on_success),
        (&mut spec.next.on_failure, &stored.next.on_failure),
    ] {
        let (Some(new), Some(old)) = (new, old) else {
            continue;
        };
        if let (Ok(mut inner), Ok(old)) = (Spec::decode(&new.spec), Spec::decode(&old.spec)) {
            unmask(&mut inner, &old);
            new.spec = inner.encode();
        }
    }
}

fn unmask_headers(new: &mut Http, old: &Http) {
    let mut retained = old.headers.clone();
    drop_secrets_if_origin_changed(&mut retained, &old.url, &new.url);
    new.headers.retain(|name, value| {
        if value != MASK || !old.headers.contains_key(name) {
            return true;
        }
        let stored = retained.get(name);
        stored.inspect(|stored| value.clone_from(stored)).is_some()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_is_scheme_host_and_port() {
        let shop = "https://shop.example/a";
        for same in ["https://SHOP.example./b?c", "https://shop.example:443/"] {
            assert!(same_origin(shop, same), "{same}");
        }
        for other in [
            "http://shop.example/a",
            "https://shop.example:8443/a",
            "https://shop.example.org/a",
            "https://shop.example@other.example/a",
            "/a",
            "",
        ] {
            assert!(!same_origin(shop, other), "{other}");
        }
        assert!(!same_origin("", ""), "invalid URLs have no origin");
    }

    #[test]
    fn secret_is_kept_only_for_same_origin() {
        let http = |url: &str, headers: &[(&str, &str)]| Http {
            url: url.into(),
            headers: headers
                .iter()
                .map(|(n, v)| ((*n).into(), (*v).into()))
                .collect(),
            ..Http::default()
        };
        let old = http(
            "http://a/1",
            &[("authorization", "s"), ("x-token", "t"), ("x", "1")],
        );
        let sent = [("authorization", MASK), ("x-token", "new"), ("x", "2")];
        let after = |url: &str| {
            let mut new = http(url, &sent);
            unmask_headers(&mut new, &old);
            new.headers.into_values().collect::<Vec<_>>()
        };
        assert_eq!(after("http://a/2"), ["s", "2", "new"]);
        assert_eq!(after("http://b/1"), ["2", "new"]);
    }
}
