//! Rejects submits that could not be delivered, or that would add to a full queue.

use super::ApiState;
use crate::api::types::problem::Problem;
use crate::model::{Handling, Http, LogEvent, NormalizedUrl, Ticket};

impl ApiState {
    /// Fails with 429 if a submit would add a task to a queue that has reached its `waiting` limit.
    /// It reads only this node's state.
    pub(crate) fn admit(&self, event: &LogEvent) -> Result<(), Problem> {
        let Handling::NewTask {
            submit,
            may_replace,
            request,
        } = event.properties().handling
        else {
            return Ok(());
        };
        let Some(ticket) = Ticket::of(&submit.spec) else {
            return Ok(());
        };
        let Err(full) = self.check_queue_capacity(&submit.key, &ticket) else {
            return Ok(());
        };
        // Do not reveal the backlog of another application or queue.
        let scope = self.scope(&submit.by)?;
        scope.check_app(&submit.key.app)?;
        scope.check_queue(ticket.queue)?;
        let adds_task = (self.cluster()?)
            .read(|state| state.would_create(&submit.key, may_replace, request))?;
        if adds_task {
            return Err(full.with_task(&submit.key));
        }
        Ok(())
    }

    /// Like [`ApiState::admit`], but catches up with the leader before it rejects a submit, which may
    /// repeat one that this node has not applied yet.
    pub(crate) async fn admit_after_barrier(&self, event: &LogEvent) -> Result<(), Problem> {
        self.read_barrier(false).await?;
        self.admit(event)
    }

    /// Rejects a URL that would never be sent, because it could lead its endpoint's credentials
    /// elsewhere.
    pub(crate) fn check_credentials_path(&self, app: &str, http: &Http) -> Result<(), Problem> {
        // Most URLs need no parsing.
        let may_be_ambiguous = http.url.contains(['%', '\\']) || http.url.contains("/.");
        if !may_be_ambiguous || !NormalizedUrl::parse(&http.url).is_ambiguous() {
            return Ok(());
        }
        let endpoint =
            (self.cluster()?.state()).read(|state| state.endpoint_for_url(app, &http.url).cloned());
        match endpoint.filter(|endpoint| endpoint.policy.credentials.is_some()) {
            Some(endpoint) => Err(Problem::invalid(format!(
                "`target.http.url`: the endpoint {} has credentials, so the path must not have dot \
                 segments, backslashes or encoded slashes",
                endpoint.name
            ))),
            None => Ok(()),
        }
    }
}
