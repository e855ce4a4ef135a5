//! Stateless browser sessions: a token, encrypted together with an expiry time.
//!
//! Cookies end up in other programs' files and logs, so they must not contain a long-lived token.
//! Only this cluster can decrypt a session, and only until it expires. A session has the
//! permissions of its token and ends when the token is revoked. The encryption key is a replicated
//! memo, so every node can validate a session without storing it.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::api::request::ApiState;
use crate::api::request::memo_write::MemoWrite;
use crate::api::types::problem::{Kind, Problem};
use crate::model::{MEMOS_HIDDEN, Span, Time};

/// Prefix of every session string.
const SESSION_PREFIX: &str = "horolog-session.";
/// How long a session is valid.
pub const SESSION_TTL: Span = Span::hours(12);
/// Name under which the session encryption key is stored in the replicated state, after the prefix
/// [`MEMOS_HIDDEN`].
const KEY_MEMO_NAME: &str = "sessions";
const KEY_BYTES: usize = 32;
const EXPIRY_BYTES: usize = 8;

type SessionKey = [u8; KEY_BYTES];

fn rng_error(_: impl std::fmt::Debug) -> Problem {
    Problem::new(Kind::Fault, "cannot generate random numbers")
}

impl ApiState {
    fn session_key(&self) -> Option<SessionKey> {
        let state = self.cluster.get()?.state();
        let memo = state.read(|state| {
            state
                .memo(&format!("{MEMOS_HIDDEN}{KEY_MEMO_NAME}"))
                .cloned()
        })?;
        URL_SAFE_NO_PAD.decode(&*memo.text).ok()?.try_into().ok()
    }

    /// Returns whether `offered` is a session, but this node has no key to decrypt it with.
    pub(super) fn lacks_key_of_session(&self, offered: &str) -> bool {
        offered.starts_with(SESSION_PREFIX) && self.session_key().is_none()
    }

    /// Encrypts an API token into a browser session that is valid until `expires`, or for
    /// [`SESSION_TTL`] by default. Creates the cluster's session encryption key if there is none
    /// yet.
    pub(crate) async fn create_session(
        &self,
        token: &str,
        expires: Option<Time>,
    ) -> Result<(String, Time), Problem> {
        if self.session_key().is_none() {
            let cluster = self.read_barrier(false).await?;
            let mut key = SessionKey::default();
            getrandom::fill(&mut key).map_err(rng_error)?;
            let name = format!("{MEMOS_HIDDEN}{KEY_MEMO_NAME}");
            let write = MemoWrite::new(name, 0, Some(URL_SAFE_NO_PAD.encode(key)));
            match write.commit(cluster).await {
                // Ignore a compare-and-swap conflict: it means that another node has just created
                // the encryption key.
                Err(problem) if problem.kind != Kind::Contended => return Err(problem),
                _ => drop(self.read_barrier(false).await?),
            }
        }
        let key = self.session_key().ok_or_else(|| {
            Problem::new(
                Kind::Contended,
                "the session key is being created; try again",
            )
        })?;
        let until = expires.unwrap_or_else(|| self.clock.wall().plus(SESSION_TTL));
        let mut nonce = [0; NONCE_LEN];
        getrandom::fill(&mut nonce).map_err(rng_error)?;
        Ok((
            encrypt(&key, nonce, token, until).map_err(rng_error)?,
            until,
        ))
    }

    /// Returns the token and expiry of a session, or `None` if `offered` is not a session.
    ///
    /// # Errors
    /// 401 if the session has expired or belongs to another cluster.
    pub(crate) fn decode_session(&self, offered: &str) -> Option<Result<(String, Time), Problem>> {
        let encoded = offered.strip_prefix(SESSION_PREFIX)?;
        let key = self.session_key();
        let token = key.and_then(|key| decrypt(&key, encoded, self.clock.wall()));
        let expired = || {
            Problem::new(
                Kind::Unauthorized,
                "this session has expired or is invalid; sign in again",
            )
        };
        Some(token.ok_or_else(expired))
    }
}

/// Encodes a session: the nonce, the expiry (authenticated), and the token (encrypted with
/// ChaCha20-Poly1305).
fn encrypt(
    key: &SessionKey,
    nonce: [u8; NONCE_LEN],
    token: &str,
    until: Time,
) -> Result<String, ring::error::Unspecified> {
    let key = LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key)?);
    let until = until.0.to_be_bytes();
    let mut text = token.as_bytes().to_vec();
    let unique = Nonce::assume_unique_for_key(nonce);
    key.seal_in_place_append_tag(unique, Aad::from(until), &mut text)?;
    let bytes = [&nonce[..], &until[..], &text[..]].concat();
    Ok(format!("{SESSION_PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes)))
}

fn decrypt(key: &SessionKey, encoded: &str, now: Time) -> Option<(String, Time)> {
    let bytes = URL_SAFE_NO_PAD.decode(encoded).ok()?;
    let (nonce, rest) = bytes.split_first_chunk::<NONCE_LEN>()?;
    let (until, text) = rest.split_first_chunk::<EXPIRY_BYTES>()?;
    let key = LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key).ok()?);
    let mut text = text.to_vec();
    let unique = Nonce::assume_unique_for_key(*nonce);
    let token = key
        .open_in_place(unique, Aad::from(*until), &mut text)
        .ok()?;
    let until = Time(u64::from_be_bytes(*until));
    let token = String::from_utf8(token.to_vec()).ok()?;
    (now < until).then_some((token, until))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_is_bound_to_cluster_and_expiry() {
        let key = [7; KEY_BYTES];
        let until = Time(1_000);
        let session = encrypt(&key, [1; NONCE_LEN], "t0ken", until).unwrap();
        let text = session.strip_prefix(SESSION_PREFIX).unwrap();
        assert!(!session.contains("t0ken") && !session.contains(&URL_SAFE_NO_PAD.encode("t0ken")));
        assert_eq!(
            decrypt(&key, text, Time(999)),
            Some(("t0ken".into(), until))
        );
        assert_eq!(decrypt(&key, text, until), None, "expired");
        assert_eq!(
            decrypt(&[8; KEY_BYTES], text, Time(0)),
            None,
            "another cluster"
        );
        // Tampering with the expiry fails authentication.
        let mut tampered = URL_SAFE_NO_PAD.decode(text).unwrap();
        tampered[NONCE_LEN] = 1;
        let tampered = URL_SAFE_NO_PAD.encode(tampered);
        assert_eq!(decrypt(&key, &tampered, until), None);
        assert_eq!(decrypt(&key, "AAAA", Time(0)), None);
    }
}
