//! The shared secret of a signing key, and HMAC signing and verification with it.
//!
//! ```text
//! webhook-signature: v1,base64(HMAC-SHA256(secret, "<webhook-id>.<webhook-timestamp>.<body as sent>"))
//! ```

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use std::fmt;
use std::ops::RangeInclusive;
use subtle::ConstantTimeEq as _;

use crate::model::SIGNING_SECRET as MARK;

/// Allowed secret length in bytes, per the Standard Webhooks specification.
const SECRET_BYTES: RangeInclusive<usize> = 24..=64;
/// Length of a generated secret: the size of a SHA-256 hash.
const GENERATED_BYTES: usize = 32;
/// Prefix of a version 1 signature.
const SIGNATURE_PREFIX: &str = "v1,";
/// Length of a key's fingerprint, in hex digits.
const FINGERPRINT_CHARS: usize = 12;
const HINT: &str = "generate one with `horolog app key create`";

/// Why a text is not a signing secret. Never includes the text.
#[derive(Debug, thiserror::Error)]
pub enum InvalidSecret {
    #[error("a secret must be `{MARK}` followed by padded base64; {HINT}")]
    Encoding,
    #[error(
        "a secret must have {min} to {max} bytes before base64 encoding, but this one has {0}; \
         {HINT}",
        min = SECRET_BYTES.start(),
        max = SECRET_BYTES.end()
    )]
    Length(usize),
}

/// A webhook signing secret, shared with the receiver.
#[derive(Clone)]
pub struct Secret {
    text: String,
    key: hmac::Key,
}

impl Secret {
    /// Parses `whsec_<base64>`. The prefix is optional, as in other implementations.
    pub fn parse(text: &str) -> Result<Secret, InvalidSecret> {
        let text = text.trim();
        let base64 = text.strip_prefix(MARK).unwrap_or(text);
        let bytes = STANDARD
            .decode(base64)
            .map_err(|_| InvalidSecret::Encoding)?;
        if SECRET_BYTES.contains(&bytes.len()) {
            Ok(Secret::from_bytes(&bytes))
        } else {
            Err(InvalidSecret::Length(bytes.len()))
        }
    }

    /// Generates a random secret.
    ///
    /// # Errors
    /// Fails if the system's random number generator is unavailable.
    pub fn new() -> Result<Secret, getrandom::Error> {
        let mut bytes = [0; GENERATED_BYTES];
        getrandom::fill(&mut bytes)?;
        Ok(Secret::from_bytes(&bytes))
    }

    fn from_bytes(bytes: &[u8]) -> Secret {
        Secret {
            text: format!("{MARK}{}", STANDARD.encode(bytes)),
            key: hmac::Key::new(hmac::HMAC_SHA256, bytes),
        }
    }

    /// Returns the secret in the `whsec_` form that is given to receivers.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns a truncated hash of the secret, which identifies the key without revealing it.
    pub fn fingerprint(&self) -> String {
        let hash = blake3::hash(self.text.as_bytes()).to_hex();
        hash[..FINGERPRINT_CHARS].to_owned()
    }

    /// Returns the signature of a request.
    pub fn sign(&self, id: &str, timestamp: &str, body: &[u8]) -> String {
        let mut context = hmac::Context::with_key(&self.key);
        for part in [id, ".", timestamp, "."] {
            context.update(part.as_bytes());
        }
        context.update(body);
        let mut signature = SIGNATURE_PREFIX.to_owned();
        STANDARD.encode_string(context.sign(), &mut signature);
        signature
    }

    /// Returns whether any of the whitespace-separated signatures was made with this secret.
    /// Compares in constant time.
    pub fn verify(&self, signatures: &str, id: &str, timestamp: &str, body: &[u8]) -> bool {
        let expected = self.sign(id, timestamp, body);
        let mut given = signatures.split_ascii_whitespace();
        given.any(|one| one.as_bytes().ct_eq(expected.as_bytes()).into())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({})", self.fingerprint())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first two vectors come from the reference libraries.
    #[test]
    fn matches_standard_webhooks_vectors() {
        let known = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
        let task = "task_00112233445566ff_1";
        for (secret, id, at, body, signature) in [
            (
                known,
                "msg_p5jXN8AQM9LWM0D4loKWxJek",
                "1614265330",
                r#"{"test": 2432232314}"#,
                "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=",
            ),
            (
                known,
                "msg_p5jXN8AQM9LWM0D4loKWxJek",
                "1614265330",
                "",
                "v1,v48jdbgvh29KJz2Qc+ghw8G6vG3nAKnujWBg8oM/62A=",
            ),
            (
                known,
                task,
                "1767225600",
                r#"{"order":20}"#,
                "v1,wePBLRZB79+TcHDvbyShphhsVgzQ/utefGkQvwGxPRs=",
            ),
            (
                "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=",
                task,
                "1767225600",
                r#"{"order":20}"#,
                "v1,7Iftp7p8ksMMIJqVmovtfCrMEXpkbrGxXaQVtjg3Zlw=",
            ),
        ] {
            let secret = Secret::parse(secret).unwrap();
            assert_eq!(secret.sign(id, at, body.as_bytes()), signature);
            let two = format!("v1,c29tZXRoaW5nIGVsc2U= {signature}");
            assert!(secret.verify(&two, id, at, body.as_bytes()));
            for (id, at, body) in [("x", at, body), (id, "1", body), (id, at, "x")] {
                assert!(!secret.verify(&two, id, at, body.as_bytes()));
            }
        }
    }

    #[test]
    fn parses_standard_secret_format() {
        let bare = Secret::parse(" MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n").unwrap();
        assert_eq!(bare.text(), "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw");
        for (bad, expected) in [
            ("whsec_c2hvcnQ=", "has 5"),
            ("whsec_?", "base64"),
            ("", "has 0"),
        ] {
            let error = Secret::parse(bad).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        let new = Secret::new().unwrap();
        assert_eq!(
            Secret::parse(new.text()).unwrap().fingerprint(),
            new.fingerprint()
        );
        assert!(!format!("{new:?}").contains(new.text()));
    }
}
