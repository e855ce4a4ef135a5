//! `If-Match` has one syntax for all named resources.

use serde_json::json;

use crate::support::node_process::shared;
use crate::support::ports::closed_url;

#[test]
fn every_resource_accepts_the_same_entity_tags() {
    let node = shared();
    let rule = json!({ "failures": 1, "url": closed_url() });
    for (path, body, status_if_unwritten) in [
        // A queue exists before its settings are first written.
        ("/v1/queues/if-match", json!({ "concurrency": 2 }), 200),
        (
            "/v1/calendars/if-match",
            json!({ "dates": ["2099-01-01"] }),
            412,
        ),
        (
            "/v1/apps/if-match/endpoints/crm",
            json!({ "url": closed_url() }),
            412,
        ),
        ("/v1/apps/if-match/notification-rules/on-call", rule, 412),
    ] {
        let put = |tags: &str| node.send("PUT", path, &[("if-match", tags)], &body);
        put("*").expect(status_if_unwritten);
        let written = node.send("PUT", path, &[], &body);
        assert!(written.is_ok(), "{written:?}");

        for (template, status) in [
            ("*", 200),
            (r#""CURRENT""#, 200),
            ("CURRENT", 200),
            (r#""999999999", "CURRENT""#, 200),
            (r#""999999999", "0""#, 412),
            (r#"W/"CURRENT""#, 412),
            (r#""CURRENT", *"#, 400),
        ] {
            let current = node.get(path);
            let version = current.header("etag").unwrap().trim_matches('"');
            let response = put(&template.replace("CURRENT", version));
            assert_eq!(response.status, status, "{path} with {template}");
        }
    }
}
