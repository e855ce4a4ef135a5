//! Credentials that are read from files and can be reloaded while the node runs.
//!
//! A file may hold several values, one per line, which allows rotation without rejected requests:
//! add the new value on every node, switch the callers, then remove the old value.

use std::io;
use std::path::{Path, PathBuf};

use super::Config;
use crate::api::{Credential, is_loopback};
use crate::executor::signing::MASTER_CHARS_MIN;
use crate::log::Identity;
use crate::model::utf8;
use crate::raft::Origin;

/// Minimum length of the cluster secret when a new cluster is created. An attacker needs a new
/// connection for each guess, but could still guess a shorter secret within days.
const SECRET_CHARS_MIN: usize = 6;
/// A warning is logged if the cluster secret is shorter than this. An attacker who completes one
/// handshake with a node of an older release can guess the secret offline, and only a random secret
/// of this length resists that.
const SECRET_CHARS_RECOMMENDED: usize = 16;

/// Why a credential is unusable. Never includes the credential.
#[derive(Debug, thiserror::Error)]
pub(super) enum SecretFileError {
    #[error("{key}_file: {path}: {problem}")]
    File {
        key: String,
        path: PathBuf,
        problem: SecretFileProblem,
    },
    #[error(
        "cluster.secret: has fewer than {SECRET_CHARS_MIN} characters and could be guessed: use a \
         longer one for the new cluster, for example from `openssl rand -hex 32`; to add this \
         node to an existing cluster with this secret, start it with --join"
    )]
    WeakClusterSecret,
    #[error(
        "callbacks.master_key: has fewer than {MASTER_CHARS_MIN} characters and could be guessed: \
         generate one with `openssl rand -hex 32`"
    )]
    WeakMasterKey,
    #[error(
        "a value has only {chars} characters, so the file may be incomplete; send SIGHUP to load it anyway"
    )]
    Weaker { chars: usize },
}

/// What is wrong with a credential file.
#[derive(Debug, thiserror::Error)]
pub(super) enum SecretFileProblem {
    #[error("cannot be read: {0}")]
    Unreadable(#[source] io::Error),
    /// The file is not valid UTF-8. Holds the error message from [`utf8`].
    #[error("{0}")]
    Encoding(String),
    #[error("{CREDENTIAL_FORMAT}")]
    Format,
}

/// The files that credentials were read from, if any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecretFiles {
    pub secret: Option<PathBuf>,
    pub token: Option<PathBuf>,
    pub internal_token: Option<PathBuf>,
    pub metrics_token: Option<PathBuf>,
    pub master_key: Option<PathBuf>,
}

/// Reads and validates a credential file.
///
/// # Errors
/// The error names the setting, the file and the problem.
pub(super) fn read(key: &str, file: &Path) -> Result<String, SecretFileError> {
    let invalid = |problem| SecretFileError::File {
        key: key.to_owned(),
        path: file.to_owned(),
        problem,
    };
    let bytes = std::fs::read(file).map_err(|e| invalid(SecretFileProblem::Unreadable(e)))?;
    let text = utf8(&bytes).map_err(|reason| invalid(SecretFileProblem::Encoding(reason)))?;
    let text = credential_values(text).collect::<Vec<_>>().join("\n");
    if !is_credential(&text) {
        return Err(invalid(SecretFileProblem::Format));
    }
    Ok(text)
}

/// Returns the values in the text of a credential file.
pub fn credential_values(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(values_in)
}

/// Returns the words of a line that come before its comment. A generated password can start with `#`,
/// so a single word such as `#x7Kq` is no comment.
fn values_in(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split_ascii_whitespace();
    let count = words.clone().count();
    let is_value = move |word: &&str| {
        !word.starts_with('#') || (count == 1 && !word.trim_matches('#').is_empty())
    };
    words.take_while(is_value)
}

/// Checks that `text` has no guessable value that is shorter than all `current` ones, as a file has
/// whose writer has failed halfway.
pub(super) fn check_not_weaker(text: &str, current: &Credential) -> Result<(), SecretFileError> {
    let chars = Credential::new(text).shortest_chars();
    if chars < current.shortest_chars().min(SECRET_CHARS_RECOMMENDED) {
        return Err(SecretFileError::Weaker { chars });
    }
    Ok(())
}

/// The part of an error message that describes the valid format of a credential. It follows the
/// name of the setting or file.
pub(super) const CREDENTIAL_FORMAT: &str = "must not be empty, and may contain only visible ASCII characters; separate multiple values \
     with whitespace";

/// Returns whether `text` has at least one value and every value can be sent in an HTTP header.
pub(super) fn is_credential(text: &str) -> bool {
    let is_header_safe = |value: &str| value.bytes().all(|byte| byte.is_ascii_graphic());
    let mut values = text.split_ascii_whitespace().peekable();
    values.peek().is_some() && values.all(is_header_safe)
}

/// Checks that no key in a whitespace-separated list of master keys is short enough to be guessed.
pub(super) fn check_master_keys(masters: &str) -> Result<(), SecretFileError> {
    let short = |master: &str| master.len() < MASTER_CHARS_MIN;
    if masters.split_ascii_whitespace().any(short) {
        Err(SecretFileError::WeakMasterKey)
    } else {
        Ok(())
    }
}

/// Checks the strength of the cluster secret on a node that is reachable from other machines. A
/// guessable secret is an error for a new cluster, and only a warning for an existing one.
///
/// # Errors
/// The error says how to proceed.
pub(super) fn check_strength(config: &Config, identity: &Identity) -> Result<(), SecretFileError> {
    let reachable = !is_loopback(config.http.ip()) || !is_loopback(config.peer.ip());
    let values = config
        .secret
        .iter()
        .flat_map(|s| s.split_ascii_whitespace());
    let shortest = values.map(str::len).min();
    let Some(chars) = shortest.filter(|chars| reachable && *chars < SECRET_CHARS_RECOMMENDED)
    else {
        return Ok(());
    };
    let bootstraps = identity.cluster == 0 && !matches!(config.origin, Origin::Join(_));
    if bootstraps && chars < SECRET_CHARS_MIN {
        return Err(SecretFileError::WeakClusterSecret);
    }
    tracing::warn!(
        "cluster.secret: has fewer than {SECRET_CHARS_RECOMMENDED} characters and could be \
         guessed: rotate it as described in docs/guides/securing.md"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_one_value_per_line() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("token");
        for (bytes, read_as) in [
            (&b"abc\n"[..], Some("abc")),
            (b"old\r\nnew\r\n", Some("old\nnew")),
            (
                b"# rotated by ops\nnew # for ci\n# old\n###\n#see the wiki\n",
                Some("new"),
            ),
            (b"#x7Kq\na#b c\n", Some("#x7Kq\na#b\nc")),
            (b"# no value\n", None),
            (b"\xef\xbb\xbfabc\n", Some("abc")),
            (b" \n", None),
            ("größe".as_bytes(), None),
            (b"\xff\xfea\0", None),
        ] {
            std::fs::write(&file, bytes).unwrap();
            let text = read("api.token", &file);
            assert_eq!(text.as_deref().ok(), read_as, "{text:?}");
        }
        let missing = read("api.token", &dir.path().join("none"))
            .unwrap_err()
            .to_string();
        assert!(missing.starts_with("api.token_file: "), "{missing}");
    }
}
