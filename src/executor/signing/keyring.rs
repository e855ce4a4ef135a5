//! A cache of every application's decrypted signing keys.
//!
//! A due attempt is read from the replicated state, and again if keys change. Under the same lock, the
//! cache checks whether the stored keys of the attempt's application have changed. A request is
//! therefore never signed with keys older than those in place when its task was submitted, and keys
//! are only parsed and decrypted when they change.

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::key::{Key, memo_of, parse_keys};
use super::master_keys::MasterKeys;
use super::secret::Secret;
use crate::model::Time;
use crate::state::Memo;

/// The cached signing keys of all applications, and the master keys that decrypt them.
#[derive(Default)]
pub struct Keyring {
    master_keys: RwLock<Arc<MasterKeys>>,
    apps: RwLock<HashMap<Arc<str>, CachedKeys>>,
    /// Whether any application has keys. If not, signing costs only this atomic load.
    has_keys: AtomicBool,
}

/// The cached keys of one application.
struct CachedKeys {
    version: u64,
    /// Each secret with its expiry time, or the reason why the keys are unusable.
    keys: Result<Arc<[DecryptedKey]>, KeyringError>,
}

type DecryptedKey = (Secret, Option<Time>);

/// Why this node cannot use an application's signing keys.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum KeyringError {
    #[error("the signing keys of {app} cannot be read: {source}")]
    Unreadable {
        app: Arc<str>,
        source: Arc<serde_json::Error>,
    },
    #[error(
        "callbacks.master_key does not open the signing key {id} of {app}; it must be the same on \
         all nodes"
    )]
    Undecryptable { app: Arc<str>, id: String },
}

impl Keyring {
    /// Replaces the master keys.
    pub fn renew(&self, masters: &str) {
        *write_lock(&self.master_keys) = Arc::new(MasterKeys::new(masters));
        // Mark every application's signing keys for reloading, because those that could not be
        // decrypted may work with the new master keys. Do not clear the cache, or requests would be
        // sent unsigned in the meantime.
        for cached in write_lock(&self.apps).values_mut() {
            cached.version = 0;
        }
    }

    pub fn seal(&self) -> Arc<MasterKeys> {
        read_lock(&self.master_keys).clone()
    }

    /// Reloads the signing keys of each of `apps` whose stored keys have changed.
    pub fn learn<'a, 'b>(
        &self,
        apps: impl Iterator<Item = &'a Arc<str>>,
        memo: impl Fn(&str) -> Option<&'b Memo>,
    ) {
        let mut last: Option<&Arc<str>> = None;
        for app in apps {
            // Skip an application that was just checked. Attempts that are due together often
            // belong to the same one.
            if last.replace(app) == Some(app) {
                continue;
            }
            match memo(&memo_of(app)) {
                None if !self.has_keys.load(Relaxed) => {}
                None => self.remove(app),
                Some(memo) if self.version(app) == Some(memo.version) => {}
                Some(memo) => self.load(app, memo),
            }
        }
    }

    /// Returns the signatures of a request, or `None` if the application has no active keys.
    ///
    /// # Errors
    /// Fails if this node cannot decrypt or parse the keys. The request must not be sent then.
    pub fn sign(
        &self,
        app: &str,
        now: Time,
        (id, timestamp): (&str, &str),
        body: &[u8],
    ) -> Result<Option<String>, String> {
        let signatures = self.signatures(app, now, (id, timestamp), body);
        signatures.map_err(|error| error.to_string())
    }

    /// Like [`Keyring::sign`], with a typed error.
    pub(crate) fn signatures(
        &self,
        app: &str,
        now: Time,
        (id, timestamp): (&str, &str),
        body: &[u8],
    ) -> Result<Option<String>, KeyringError> {
        if !self.has_keys.load(Relaxed) {
            return Ok(None);
        }
        let keys = match read_lock(&self.apps).get(app) {
            None => return Ok(None),
            Some(cached) => cached.keys.clone()?,
        };
        let signing = keys
            .iter()
            .filter(|(_, expires)| expires.is_none_or(|end| end > now));
        let signatures: Vec<String> = signing
            .map(|(secret, _)| secret.sign(id, timestamp, body))
            .collect();
        Ok((!signatures.is_empty()).then(|| signatures.join(" ")))
    }

    fn version(&self, app: &str) -> Option<u64> {
        read_lock(&self.apps).get(app).map(|cached| cached.version)
    }

    fn remove(&self, app: &str) {
        let mut apps = write_lock(&self.apps);
        apps.remove(app);
        self.has_keys.store(!apps.is_empty(), Relaxed);
    }

    fn load(&self, app: &Arc<str>, memo: &Memo) {
        let keys = self.decrypt(app, memo);
        let version = memo.version;
        write_lock(&self.apps).insert(app.clone(), CachedKeys { version, keys });
        self.has_keys.store(true, Relaxed);
    }

    /// Returns why this node cannot use the signing keys in `memo`, if it cannot.
    pub(crate) fn problem(&self, app: &Arc<str>, memo: &Memo) -> Option<KeyringError> {
        self.decrypt(app, memo).err()
    }

    fn decrypt(&self, app: &Arc<str>, memo: &Memo) -> Result<Arc<[DecryptedKey]>, KeyringError> {
        let master_keys = self.seal();
        let decrypt = |key: Key| {
            let secret =
                key.secret(app, &master_keys)
                    .ok_or_else(|| KeyringError::Undecryptable {
                        app: app.clone(),
                        id: key.id.clone(),
                    })?;
            Ok((secret, key.ends))
        };
        parse_keys(&memo.text)
            .map_err(|error| KeyringError::Unreadable {
                app: app.clone(),
                source: Arc::new(error),
            })
            .and_then(|keys| keys.into_iter().map(decrypt).collect())
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keyring of {} applications", read_lock(&self.apps).len())
    }
}

fn read_lock<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

fn write_lock<T>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    lock.write().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executor::signing::key;

    const MASTER: &str = "0123456789abcdef0123456789abcdef";

    fn memo(version: u64, keys: &[Key]) -> Memo {
        let text = key::serialize_keys(keys).unwrap().into();
        Memo { version, text }
    }

    fn key(secret: &Secret, master_keys: &MasterKeys, expires: Option<Time>) -> Key {
        let created = (Time(1), "token".to_owned());
        let mut key = Key::new(secret, ("shop", master_keys), created).unwrap();
        key.ends = expires;
        key
    }

    fn signatures(keyring: &Keyring, app: &str, now: u64) -> Result<usize, String> {
        let signed = keyring.sign(app, Time(now), ("id", "1"), b"body")?;
        Ok(signed.map_or(0, |line| line.split(' ').count()))
    }

    #[test]
    fn keys_sign_until_expired_or_deleted() {
        let keyring = Keyring::default();
        let master_keys = MasterKeys::default();
        let [one, two] = [(); 2].map(|()| Secret::new().unwrap());
        let both = memo(
            7,
            &[
                key(&one, &master_keys, Some(Time(100))),
                key(&two, &master_keys, None),
            ],
        );
        let apps: [Arc<str>; 3] = ["shop", "shop", "bank"].map(Arc::from);
        keyring.learn(apps.iter(), |name| (name == "keys.shop").then_some(&both));
        assert_eq!(signatures(&keyring, "shop", 99), Ok(2));
        assert_eq!(signatures(&keyring, "shop", 100), Ok(1));
        assert_eq!(signatures(&keyring, "bank", 99), Ok(0));
        let line = keyring.sign("shop", Time(100), ("id", "1"), b"body");
        assert!(two.verify(&line.unwrap().unwrap(), "id", "1", b"body"));
        keyring.learn(apps.iter(), |_| None);
        assert_eq!(signatures(&keyring, "shop", 99), Ok(0));
    }

    #[test]
    fn missing_master_key_fails_signing() {
        let keyring = Keyring::default();
        let master_keys = MasterKeys::new(MASTER);
        let stored = memo(7, &[key(&Secret::new().unwrap(), &master_keys, None)]);
        let apps: [Arc<str>; 1] = ["shop".into()];
        let refresh = || keyring.learn(apps.iter(), |_| Some(&stored));
        refresh();
        let error = signatures(&keyring, "shop", 1).unwrap_err();
        assert!(error.contains("callbacks.master_key"), "{error}");
        keyring.renew(MASTER);
        refresh();
        assert_eq!(signatures(&keyring, "shop", 1), Ok(1));
    }
}
