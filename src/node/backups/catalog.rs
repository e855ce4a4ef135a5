//! Lists one cluster's scheduled backups in a location that other clusters may share.
//!
//! A backup is called `TIME.CLUSTER.backup`. Earlier versions wrote `TIME.backup`; for those the
//! cluster id is read from the file's header. A file whose cluster is unknown is never counted or
//! deleted.
//!
//! All methods block, and must be called within a Tokio runtime context.

use std::collections::BTreeMap;
use std::io;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::partial_file::{PART, remove_abandoned};
use super::place::Place;
use crate::model::{Span, Time};
use crate::state::BackupReader;

const SUFFIX: &str = ".backup";
/// If the time in a backup's file name is more than this far in the future, the clock that produced
/// it is assumed to have been wrong.
const CLOCK_SKEW_MAX: Span = Span::seconds(600);
/// Age at which a temporary backup file written by an older horolog release counts as abandoned.
/// Those releases did not lock the file, so its age is the only evidence.
const LEGACY_PART_AGE: Span = Span::days(1);

pub(super) struct Catalog {
    location: Place,
    cluster: String,
    stop: CancellationToken,
    /// Cache of the cluster id in each backup's header, by file name. `None` means that the last
    /// read failed.
    headers: BTreeMap<String, Option<String>>,
}

/// A backup of this cluster. The sort order is the order in which backups should be deleted.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ListedBackup {
    /// When the backup was created; `None` if its name has a date in the future.
    pub(super) created: Option<Time>,
    pub(super) name: String,
}

impl Catalog {
    pub(super) fn new(location: Place, cluster: u128, stop: CancellationToken) -> Catalog {
        Catalog {
            location,
            stop,
            cluster: format!("{cluster:032x}"),
            headers: BTreeMap::new(),
        }
    }

    /// Runs a storage operation unless the node stops first. One that outlived the runtime would panic
    /// at its next timer.
    pub(super) fn block_on<T>(
        &self,
        operation: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let result = Handle::current().block_on(self.stop.run_until_cancelled(operation));
        result.unwrap_or_else(|| {
            Err(io::Error::new(
                io::ErrorKind::Interrupted,
                "the node is stopping",
            ))
        })
    }

    /// Returns the file name of a backup created at `time`.
    pub(super) fn name(&self, time: Time) -> String {
        let time = time.to_string().replace(':', "-");
        format!("{time}.{}{SUFFIX}", self.cluster)
    }

    /// Lists this cluster's backups, oldest first, and deletes its abandoned temporary files.
    pub(super) fn scan(&mut self, now: Time) -> io::Result<Vec<ListedBackup>> {
        if let Some(dir) = self.location.path() {
            remove_abandoned(dir, |name| {
                parse(name).is_some_and(|(_, cluster)| cluster == Some(self.cluster.as_str()))
            });
        }
        let mut backups = Vec::new();
        for name in self.block_on(self.location.names())? {
            let partial = name.strip_suffix(PART);
            let Some((created, cluster)) = parse(partial.unwrap_or(&name)) else {
                continue;
            };
            let ours = match cluster {
                Some(cluster) => cluster == self.cluster,
                None => self.header_is_ours(&name),
            };
            if ours && partial.is_none() {
                let created = (created <= now.plus(CLOCK_SKEW_MAX)).then_some(created);
                backups.push(ListedBackup { created, name });
            } else if ours && created.plus(LEGACY_PART_AGE) < now {
                self.remove(&name);
            }
        }
        backups.sort();
        Ok(backups)
    }

    /// Deletes a file. A failure is only logged: it must not prevent further backups.
    pub(super) fn remove(&self, name: &str) {
        let file = self.location.join(name);
        if let Err(error) = self.block_on(file.remove())
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::error!(%file, "cannot delete an old backup: {error}");
        }
    }

    fn header_is_ours(&mut self, name: &str) -> bool {
        if let Some(Some(cluster)) = self.headers.get(name) {
            return *cluster == self.cluster;
        }
        let file = self.location.join(name);
        let backup = self.block_on(file.read()).and_then(BackupReader::open);
        if let Err(error) = &backup
            && !self.headers.contains_key(name)
        {
            tracing::warn!(%file, "ignoring a backup whose header cannot be read: {error}");
        }
        let cluster = backup.ok().map(|backup| backup.contents.cluster);
        let ours = cluster.as_ref() == Some(&self.cluster);
        self.headers.insert(name.to_owned(), cluster);
        ours
    }
}

/// Parses the name of a scheduled backup into its time and, if present, its cluster id.
fn parse(name: &str) -> Option<(Time, Option<&str>)> {
    let (timestamp, rest) = name.strip_suffix(SUFFIX)?.split_once('Z')?;
    let cluster = match rest {
        "" => None,
        _ => Some(rest.strip_prefix('.')?),
    };
    let (date, time) = timestamp.split_once('T')?;
    let time = Time::parse(&format!("{date}T{}Z", time.replace('-', ":"))).ok()?;
    Some((time, cluster))
}
