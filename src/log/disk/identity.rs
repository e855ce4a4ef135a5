//! The identity file of a data directory.
//!
//! A node whose log was wiped must not vote again under its old id, and a log copied from another
//! node must not be mistaken for this node's own. Each directory therefore has a small file with
//! the cluster id, the node id and a random incarnation that is chosen when the directory is
//! created. Members know each other's incarnations and reject any other. The caller supplies the
//! random values, because this layer has no RNG or clock.
//!
//! Format 1, little-endian: `"hlgi"`, format u8, cluster u128, node u64, incarnation u128, boot
//! u64, CRC-32C of the preceding bytes. The file is replaced atomically.

use std::fs;
use std::io;
use std::path::Path;

use bytes::{Buf, BufMut};

use super::atomic;
use crate::log::error::LogFault;

const IDENTITY_FILE: &str = "identity";
/// The log's possible file names. A directory with a log contains one of them.
const LOG_FILES: [&str; 3] = [atomic::APPEND_FILE, atomic::REDB_FILE, atomic::SLED_FOLDER];

const MAGIC: [u8; 4] = *b"hlgi";
const FORMAT: u8 = 1;
const ENCODED_BYTES: usize = 4 + 1 + 16 + 8 + 16 + 8 + 4;

/// The cluster and node that a data directory belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster id, or 0 until the node has formed or joined a cluster.
    pub cluster: u128,
    pub node: u64,
    /// A random value chosen when the data directory was created. It lets other nodes detect that
    /// this node's directory was wiped or replaced.
    pub incarnation: u128,
    /// The number of times that a node has started on this directory.
    pub boot: u64,
}

impl Identity {
    /// Loads the identity of `dir`. Returns `None` if the directory is new.
    ///
    /// # Errors
    /// [`LogFault::NoIdentity`] if there is a log but no readable identity.
    pub fn load(dir: &Path) -> Result<Option<Identity>, LogFault> {
        let no_identity = |reason: &str| LogFault::NoIdentity {
            dir: dir.to_owned(),
            reason: reason.to_owned(),
        };
        match fs::read(dir.join(IDENTITY_FILE)) {
            Ok(bytes) => Identity::decode(&bytes).map(Some).map_err(no_identity),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if LOG_FILES.iter().any(|log| dir.join(log).exists()) {
                    Err(no_identity("the file does not exist"))
                } else {
                    Ok(None)
                }
            }
            Err(source) => Err(atomic::io_fault(
                "reading",
                &dir.join(IDENTITY_FILE),
                source,
            )),
        }
    }

    /// Atomically and durably replaces the directory's identity.
    pub fn store(&self, dir: &Path) -> Result<(), LogFault> {
        atomic::create_folder(dir)?;
        atomic::write_atomically(&dir.join(IDENTITY_FILE), &self.encode())
    }

    /// Checks that the directory belongs to `node`.
    ///
    /// # Errors
    /// [`LogFault::WrongNode`] if it belongs to another node.
    pub fn check_owner(&self, node: u64, dir: &Path) -> Result<(), LogFault> {
        if self.node == node {
            Ok(())
        } else {
            Err(LogFault::WrongNode {
                dir: dir.to_owned(),
                found: self.node,
                requested: node,
            })
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(ENCODED_BYTES);
        out.put_slice(&MAGIC);
        out.put_u8(FORMAT);
        out.put_u128_le(self.cluster);
        out.put_u64_le(self.node);
        out.put_u128_le(self.incarnation);
        out.put_u64_le(self.boot);
        out.put_u32_le(crc32c::crc32c(&out));
        out
    }

    fn decode(bytes: &[u8]) -> Result<Identity, &'static str> {
        if bytes.len() != ENCODED_BYTES {
            return Err("it has the wrong length");
        }
        let (body, mut crc) = bytes.split_at(ENCODED_BYTES - 4);
        if crc32c::crc32c(body) != crc.get_u32_le() {
            return Err("its checksum does not match");
        }
        if body[..4] != MAGIC || body[4] != FORMAT {
            return Err("its format is unknown to this version");
        }
        let mut rest = &body[5..];
        Ok(Identity {
            cluster: rest.get_u128_le(),
            node: rest.get_u64_le(),
            incarnation: rest.get_u128_le(),
            boot: rest.get_u64_le(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDENTITY: Identity = Identity {
        cluster: 0xC1,
        node: 3,
        incarnation: 0x1234 << 100,
        boot: 9,
    };

    #[test]
    fn new_directory_has_no_identity() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(Identity::load(dir.path()).unwrap(), None);
        assert_eq!(Identity::load(&dir.path().join("not there")).unwrap(), None);
    }

    #[test]
    fn store_round_trips_without_leftover_files() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("data");
        IDENTITY.store(&dir).unwrap();
        let later = Identity {
            boot: 10,
            ..IDENTITY
        };
        later.store(&dir).unwrap();
        assert_eq!(Identity::load(&dir).unwrap(), Some(later));
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    }

    #[test]
    fn ignores_partial_temp_file() {
        let dir = tempfile::tempdir().unwrap();
        IDENTITY.store(dir.path()).unwrap();
        fs::write(dir.path().join("identity.new"), b"hlg").unwrap();
        assert_eq!(Identity::load(dir.path()).unwrap(), Some(IDENTITY));
    }

    #[test]
    fn rejects_bit_flips_and_truncation() {
        let bytes = IDENTITY.encode();
        for bit in 0..bytes.len() * 8 {
            let mut corrupt = bytes.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert!(Identity::decode(&corrupt).is_err(), "bit {bit}");
        }
        for length in 0..bytes.len() {
            assert!(
                Identity::decode(&bytes[..length]).is_err(),
                "length {length}"
            );
        }
    }

    #[test]
    fn rejects_log_without_identity_with_recovery_advice() {
        for log in LOG_FILES {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join(log), b"").unwrap();
            let fault = Identity::load(dir.path()).unwrap_err();
            assert!(matches!(fault, LogFault::NoIdentity { .. }));
            assert!(
                fault.to_string().contains("let a node with a new id"),
                "{fault}"
            );
        }
    }

    #[test]
    fn rejects_directory_of_another_node() {
        let dir = Path::new("data");
        assert!(IDENTITY.check_owner(3, dir).is_ok());
        let fault = IDENTITY.check_owner(4, dir).unwrap_err();
        assert!(
            fault
                .to_string()
                .contains("belongs to node 3, not to node 4"),
            "{fault}"
        );
    }
}
