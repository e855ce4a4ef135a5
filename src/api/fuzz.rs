//! Fuzz target for request body parsing. Runs without a server.

use crate::api::legacy::task_format::{LegacyTask, LegacyTaskKey};
use crate::api::request::compat::Compat;
use crate::api::tasks::patch::TaskPatch;
use crate::api::types::body::parse;
use crate::api::types::submission::Submission;
use crate::model::Spec;

/// Parses `bytes` as each type of request body, and asserts that every accepted task survives an
/// encode/decode round trip.
pub(crate) fn fuzz_request_bodies(bytes: &[u8]) {
    let spec = parse::<Submission>(bytes)
        .ok()
        .and_then(|task| task.split().ok());
    let compat = Compat::default();
    let legacy = compat
        .parse::<LegacyTask>(bytes)
        .ok()
        .and_then(|task| task.split().ok());
    for (when, spec) in spec.into_iter().chain(legacy) {
        let encoded = spec.encode();
        assert_eq!(Spec::decode(&encoded).as_ref(), Ok(&spec));
        assert_eq!(
            Spec::digest(&encoded, when),
            Spec::digest(&spec.encode(), when)
        );
        if let (Ok(()), Some(http)) = (spec.check(), spec.target.http()) {
            assert!(http.called_url().parse::<axum::http::Uri>().is_ok());
        }
        let decoded = Spec::decode(&encoded).map(|spec| spec.content(when));
        assert_eq!(decoded, Ok(spec.clone().content(when)));
        if let Ok(patch) = parse::<TaskPatch>(bytes) {
            let _ = patch.apply(&mut spec.clone());
        }
    }
    if let Ok(patch) = parse::<TaskPatch>(bytes) {
        let _ = (patch.when(), patch.touches_spec());
    }
    let _ = compat.parse::<LegacyTaskKey>(bytes);
}
