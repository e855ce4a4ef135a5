//! What is special about sending a notification: its rule's secrets, and errors inside a 200.

use std::sync::Arc;

use http::HeaderName;
use serde_json::Value;

use super::credential_cache::RequestCredentials;
use super::token_request::secret_header;
use crate::executor::credentials::CredentialsError;
use crate::executor::delivery::{DeliveryFailure, DeliveryRequest, DeliveryResult, FailureKind};
use crate::executor::rule_secrets::RuleSecrets;
use crate::executor::signing::MasterKeys;
use crate::model::{NOTIFICATION_HEADER, RULE_SECRETS_HEADER};

/// Takes the rule's secrets out of a notification's headers, signs the request if the rule asks for
/// that, and returns the secret headers.
pub(super) fn apply_secrets(
    call: &mut DeliveryRequest,
    master_keys: Arc<MasterKeys>,
) -> Result<RequestCredentials, CredentialsError> {
    let secrets = RuleSecrets::decode(call.http.headers.remove(RULE_SECRETS_HEADER).as_deref())?;
    let marker = call.http.headers.get(NOTIFICATION_HEADER);
    let cipher = RuleSecrets::cipher(master_keys, &call.key.app, marker.map_or("", |m| m));
    let mut credentials = RequestCredentials::default();
    for (name, value) in &secrets.headers {
        let name = HeaderName::from_bytes(name.as_bytes()).ok();
        let header = name.zip(secret_header(&cipher.decrypt(value)?));
        let (name, value) = header.ok_or(CredentialsError::Format)?;
        credentials.headers.insert(name, value);
    }
    if let Some((scheme, secret)) = &secrets.signature {
        scheme.sign(&mut call.http, &cipher.decrypt(secret)?, call.started);
    }
    Ok(credentials)
}

/// Fails a successful response whose body reports an error, as those of chat bots do.
pub(super) fn check_response(mut result: DeliveryResult) -> DeliveryResult {
    let is_success = (200..300).contains(&result.status) && result.failure.is_none();
    if let Some(error) = result
        .body
        .as_deref()
        .filter(|_| is_success)
        .and_then(error_in)
    {
        result.failure = Some(DeliveryFailure {
            kind: FailureKind::Handler,
            text: format!("HTTP {} with {error}", result.status),
        });
    }
    result
}

fn error_in(body: &str) -> Option<String> {
    // Only the start of a long body is kept, so its leading fields have to do.
    let mut starts = body.rmatch_indices(',').map(|(at, _)| &body[..at]);
    let leading_fields =
        || starts.find_map(|start| serde_json::from_str(&format!("{start}}}")).ok());
    let json: Value = serde_json::from_str(body).ok().or_else(leading_fields)?;
    let number = |value: &Value| value.as_i64().or_else(|| value.as_str()?.parse().ok());
    // Other receivers repeat the HTTP status in `code`.
    let is_error = |code: &i64| *code != 0 && !(200..300).contains(code);
    let code = |name: &str| Some(format!("{name} {}", number(&json[name]).filter(is_error)?));
    let is_not_ok = || (json["ok"] == false).then(|| "\"ok\": false".to_owned());
    let error = code("errcode")
        .or_else(|| code("code"))
        .or_else(is_not_ok)?;
    let message = ["errmsg", "msg", "error"]
        .into_iter()
        .find_map(|name| json[name].as_str());
    Some(message.map_or(error.clone(), |message| format!("{error}: {message}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognises_errors_in_a_body() {
        for (body, expected) in [
            (
                r#"{"errcode":130101,"errmsg":"send too fast"}"#,
                Some("errcode 130101: send too fast"),
            ),
            (r#"{"code":19021,"msg":"sign"}"#, Some("code 19021: sign")),
            (r#"{"errcode":"7","detail":"cut, o"#, Some("errcode 7")),
            (r#"{"ok":false}"#, Some("\"ok\": false")),
            (r#"{"errcode":0,"errmsg":"ok"}"#, None),
            (r#"{"code":200}"#, None),
            (r#"{"code":"queued"}"#, None),
            ("[1]", None),
            ("ok", None),
        ] {
            assert_eq!(error_in(body).as_deref(), expected, "{body}");
        }
    }
}
