//! Sessions: a token, sealed for some hours, for browsers.
//!
//! A cookie lies in files and logs of other programs. So it holds no token that opens the API for ever, but
//! one that only this cluster can unseal, and only for a while. Whatever the token may, the session may;
//! it ends with it. The key is a memo, so every node knows it, and none has to remember who has signed in.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use super::Api;
use super::write::keep_memo;
use crate::api::base::problem::{Kind, Problem};
use crate::model::{MEMOS_HIDDEN, Span, Time};

/// What every session begins with.
const MARK: &str = "horolog-session.";
/// Whoever has signed in does so again after this.
pub const LASTS: Span = Span::hours(12);
/// Of the key, below [`MEMOS_HIDDEN`].
const KEY: &str = "sessions";
const KEY_BYTES: usize = 32;
const UNTIL_BYTES: usize = 8;

type Key = [u8; KEY_BYTES];

fn broken(_: impl std::fmt::Debug) -> Problem {
    Problem::new(Kind::Fault, "this machine gives no random numbers")
}

impl Api {
    fn session_key(&self) -> Option<Key> {
        let state = self.cluster.get()?.state();
        let memo = state.read(|state| state.memo(&format!("{MEMOS_HIDDEN}{KEY}")).cloned())?;
        URL_SAFE_NO_PAD.decode(&*memo.text).ok()?.try_into().ok()
    }

    /// Seals a token until `expires`, by default for [`LASTS`]. The first call creates the cluster's key.
    pub(crate) async fn seal(
        &self,
        token: &str,
        expires: Option<Time>,
    ) -> Result<(String, Time), Problem> {
        if self.session_key().is_none() {
            let cluster = self.reading(false).await?;
            let mut key = Key::default();
            getrandom::fill(&mut key).map_err(broken)?;
            let name = format!("{MEMOS_HIDDEN}{KEY}");
            match keep_memo(cluster, name, 0, Some(URL_SAFE_NO_PAD.encode(key))).await {
                // Another node has made one meanwhile.
                Err(problem) if problem.kind != Kind::Contended => return Err(problem),
                _ => drop(self.reading(false).await?),
            }
        }
        let key = self.session_key().ok_or_else(|| {
            Problem::new(
                Kind::Contended,
                "the key for sessions is being made; try again",
            )
        })?;
        let until = expires.unwrap_or_else(|| self.clock.wall().plus(LASTS));
        let mut nonce = [0; NONCE_LEN];
        getrandom::fill(&mut nonce).map_err(broken)?;
        Ok((sealed(&key, nonce, token, until).map_err(broken)?, until))
    }

    /// The token and expiry of a session, or `None` if `offered` is not a session.
    ///
    /// # Errors
    /// 401: it is over, or none of this cluster's.
    pub(crate) fn unseal(&self, offered: &str) -> Option<Result<(String, Time), Problem>> {
        let sealed = offered.strip_prefix(MARK)?;
        let key = self.session_key();
        let token = key.and_then(|key| opened(&key, sealed, self.clock.wall()));
        let over = || Problem::new(Kind::Unauthorized, "this session is over; sign in again");
        Some(token.ok_or_else(over))
    }
}

/// The nonce, the end, and the token, which nobody reads or changes without the key.
fn sealed(
    key: &Key,
    nonce: [u8; NONCE_LEN],
    token: &str,
    until: Time,
) -> Result<String, ring::error::Unspecified> {
    let key = LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key)?);
    let until = until.0.to_be_bytes();
    let mut text = token.as_bytes().to_vec();
    let unique = Nonce::assume_unique_for_key(nonce);
    key.seal_in_place_append_tag(unique, Aad::from(until), &mut text)?;
    let whole = [&nonce[..], &until[..], &text[..]].concat();
    Ok(format!("{MARK}{}", URL_SAFE_NO_PAD.encode(whole)))
}

fn opened(key: &Key, sealed: &str, now: Time) -> Option<(String, Time)> {
    let whole = URL_SAFE_NO_PAD.decode(sealed).ok()?;
    let (nonce, rest) = whole.split_first_chunk::<NONCE_LEN>()?;
    let (until, text) = rest.split_first_chunk::<UNTIL_BYTES>()?;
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
    fn a_session_is_of_use_to_its_cluster_only_and_until_its_end() {
        let (key, until) = ([7; KEY_BYTES], Time(1_000));
        let session = sealed(&key, [1; NONCE_LEN], "t0ken", until).unwrap();
        let text = session.strip_prefix(MARK).unwrap();
        assert!(!session.contains("t0ken") && !session.contains(&URL_SAFE_NO_PAD.encode("t0ken")));
        assert_eq!(opened(&key, text, Time(999)), Some(("t0ken".into(), until)));
        assert_eq!(opened(&key, text, until), None, "it is over");
        assert_eq!(
            opened(&[8; KEY_BYTES], text, Time(0)),
            None,
            "another cluster"
        );
        // A later end would be another seal.
        let mut changed = URL_SAFE_NO_PAD.decode(text).unwrap();
        changed[NONCE_LEN] = 1;
        let changed = URL_SAFE_NO_PAD.encode(changed);
        assert_eq!(opened(&key, &changed, until), None);
        assert_eq!(opened(&key, "AAAA", Time(0)), None);
    }
}
