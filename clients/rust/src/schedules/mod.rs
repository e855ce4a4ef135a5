//! Schedules that a program declares in its code.

mod reconciler;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::Serialize;

use self::reconciler::Reconciler;
use crate::handler::{Handler, erase};
use crate::{Client, Error, Failure, Job, Schedule, log};

/// Records which program owns a schedule.
const OWNER_LABEL: &str = "owner";
/// Records the revision of the program that last wrote a schedule.
const REVISION_LABEL: &str = "owner-revision";

/// The schedules of one program. [`apply`](Self::apply) makes the cluster match them.
#[derive(Clone)]
#[must_use]
pub struct Schedules {
    owner: String,
    revision: Option<u64>,
    declared: Vec<(Schedule, Option<Handler>)>,
}

/// What applying does to one schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The schedule's id.
    pub id: String,
    /// What happens to it.
    pub action: Action,
}

/// The kind of a [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Action {
    /// It is created.
    Create,
    /// Its definition is replaced.
    Change,
    /// It is deleted, because it is no longer declared.
    Remove,
    /// It stays as it is.
    None,
}

impl Schedules {
    /// Returns an empty set. `owner` names the program. Other owners' schedules are never changed.
    pub fn new(owner: impl Into<String>) -> Self {
        Self {
            owner: owner.into(),
            revision: None,
            declared: Vec::new(),
        }
    }

    /// Sets a number that rises with every deployment, rollbacks included. It keeps an older
    /// replica from reverting the schedules of a newer one.
    pub fn revision(mut self, revision: u64) -> Self {
        self.revision = Some(revision);
        self
    }

    /// Declares a schedule whose runs go to its target.
    pub fn schedule(mut self, schedule: Schedule) -> Self {
        self.declared.push((schedule, None));
        self
    }

    /// Declares a schedule with its handler. Its target must name a queue and no method. The handler
    /// runs in a worker that [serves](crate::WorkerBuilder::serve) these schedules.
    pub fn handle<F, R>(
        mut self,
        schedule: Schedule,
        handler: impl Fn(Job) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<R, Failure>> + Send + 'static,
        R: Serialize,
    {
        self.declared.push((schedule, Some(erase(handler))));
        self
    }

    /// Creates and updates the declared schedules, and deletes the owner's other ones. It validates
    /// all before the first write, and changes nothing if a higher revision has been applied.
    ///
    /// Replicas can apply at the same time. If the future is dropped, the next call completes the work.
    pub async fn apply(&self, client: &Client) -> Result<Vec<Change>, Error> {
        Reconciler::new(self, client, false).run().await
    }

    /// Validates the schedules, and returns what [`apply`](Self::apply) would do.
    pub async fn dry_run(&self, client: &Client) -> Result<Vec<Change>, Error> {
        Reconciler::new(self, client, true).run().await
    }

    /// Applies the schedules until that succeeds or the cluster rejects them.
    pub(crate) async fn apply_when_reachable(self, client: Client) -> Result<(), Error> {
        let mut failures: u32 = 0;
        loop {
            let error = match self.apply(&client).await {
                Ok(_) => return Ok(()),
                Err(error) if client.is_transient(&error) || store::is_race(&error) => error,
                Err(error) => return Err(error),
            };
            if failures == 0 {
                log::warn(format_args!(
                    "cannot apply the schedules of {} yet: {error}",
                    self.owner
                ));
            }
            failures = failures.saturating_add(1);
            tokio::time::sleep(error.pause(failures)).await;
        }
    }

    /// Checks what the server cannot.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.owner.is_empty() {
            return Err(Error::invalid("schedules need an owner"));
        }
        let mut ids = BTreeSet::new();
        for (
            Schedule {
                id, target, labels, ..
            },
            handler,
        ) in &self.declared
        {
            let fault = if !ids.insert(id) {
                "is declared twice"
            } else if labels.contains_key(OWNER_LABEL) || labels.contains_key(REVISION_LABEL) {
                "cannot set the labels `owner` and `owner-revision`"
            } else if handler.is_some() && (target.queue.is_none() || target.invoke.is_some()) {
                "has a handler, so its target needs a queue and no `invoke`"
            } else {
                continue;
            };
            return Err(Error::invalid(format!("the schedule {id} {fault}")));
        }
        Ok(())
    }

    /// The schedules as they are sent.
    fn definitions(&self) -> Vec<Schedule> {
        let complete = |(schedule, handler): &(Schedule, Option<Handler>)| {
            let mut schedule = schedule.clone();
            schedule
                .labels
                .insert(OWNER_LABEL.to_owned(), self.owner.clone());
            if handler.is_some() {
                schedule.target.invoke = Some(method_name(&schedule.id) + "()");
            }
            schedule
        };
        self.declared.iter().map(complete).collect()
    }

    /// The handlers, by queue and method.
    pub(crate) fn routes(&self) -> impl Iterator<Item = ((String, String), Handler)> + use<> {
        // Ids such as `a.b-c` and `a.b_c` share a method.
        let mut routes: BTreeMap<_, Vec<(String, Handler)>> = BTreeMap::new();
        for (schedule, handler) in &self.declared {
            if let (Some(queue), Some(handler)) = (&schedule.target.queue, handler) {
                let sharing = routes.entry((queue.clone(), method_name(&schedule.id)));
                sharing
                    .or_default()
                    .push((schedule.id.clone(), handler.clone()));
            }
        }
        routes.into_iter().map(|(route, handlers)| {
            let select: Handler = Arc::new(move |job: Job| {
                let own = handlers
                    .iter()
                    .find(|(id, _)| job.schedule().is_some_and(|it| is_stored_as(id, it)));
                own.unwrap_or(&handlers[0]).1(job)
            });
            (route, select)
        })
    }
}

/// Whether the server may store the schedule `declared` under the id `stored`. It adds the default
/// group, and chooses between `.` and `@` after the group.
fn is_stored_as(declared: &str, stored: &str) -> bool {
    let (declared, stored) = (declared.replace('@', "."), stored.replace('@', "."));
    stored == declared || stored.strip_prefix("DEFAULT.") == Some(&declared)
}

/// Derives a valid method name from a schedule's id, as the other clients do.
fn method_name(id: &str) -> String {
    let identifier = |part: &str| {
        let part = part.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        if part.starts_with(|c: char| !c.is_ascii_digit()) {
            part
        } else {
            format!("_{part}")
        }
    };
    let parts: Vec<String> = id.split('.').map(identifier).collect();
    let prefix = if parts.len() == 1 { "schedule." } else { "" };
    format!("{prefix}{}", parts.join("."))
}

impl fmt::Debug for Schedules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Schedules")
            .field("owner", &self.owner)
            .field("revision", &self.revision)
            .field("declared", &self.definitions())
            .finish()
    }
}
