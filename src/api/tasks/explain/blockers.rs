//! Describes what keeps a waiting task from starting. Unlike the rest of an explanation, this
//! depends on the current settings, on other tasks and on the delivering nodes.

use super::endpoint::{explain_credentials_error, explain_endpoint_limits, explain_endpoint_pause};
use super::phrases::{explain_handler, explain_pause};
use super::queue::{explain_queue_limits, explain_queue_pause};
use crate::api::request::ApiState;
use crate::api::types::problem::Problem;
use crate::executor::signing::memo_of;
use crate::model::{NodeId, Spec, Stage, Task, Ticket};
use crate::queue::settings_of;
use crate::raft::{DeliveryHold, Impairment, ProblemQuery, TargetProblem};
use crate::state::{ActiveEndpoint, RoomWait};

impl ApiState {
    /// Adds the known causes of a task's wait to its `sentences`, the last of which is its status.
    pub(in crate::api::tasks) async fn explain_wait(
        &self,
        task: &Task,
        sentences: &mut Vec<String>,
    ) -> Result<(), Problem> {
        let cluster = self.cluster()?;
        if task.stage == Stage::Dead && cluster.read(|state| state.holds_key(task.seq))? {
            sentences.push("It blocks its ordered key until it is retried or purged.".into());
        }
        if !task.stage.is_waiting() && task.stage != Stage::Triggered {
            return Ok(());
        }
        let is_due = task.at <= self.clock.wall();
        let ahead = if is_due {
            cluster.read(|state| state.first_of_ordered_key(task.seq))?
        } else {
            None
        };
        let cause = match &ahead {
            Some(first) => Some(explain_order(task, first)),
            None if is_due => self.explain_stall(task)?.or(self.explain_room(task)?),
            None => None,
        };
        if let Some(cause) = cause {
            // The status only guesses what the task is waiting for.
            sentences.pop();
            sentences.push(cause);
        }
        let endpoint = (cluster.state()).read(|state| state.endpoint_for(task).cloned());
        let spec = Spec::decode(&task.spec).ok();
        let blocker = match Ticket::of(&task.spec) {
            Some(ticket) => self.explain_queue(&ticket, is_due)?,
            None => {
                let endpoint = endpoint.as_deref();
                let spec = spec.as_ref();
                let limited = endpoint.zip(spec).filter(|_| is_due);
                let limits = || limited.and_then(|(e, spec)| explain_endpoint_limits(e, spec));
                (self.explain_delivery(task, spec, endpoint).await?).or_else(limits)
            }
        };
        let app = &task.key.app;
        let paused =
            (cluster.state()).read(|state| Some(explain_pause(app, state.pause_of(task)?)));
        sentences.extend(paused.or(blocker));
        Ok(())
    }

    /// Names the node that a due task waits for, if that takes no work.
    fn explain_stall(&self, task: &Task) -> Result<Option<String>, Problem> {
        let cluster = self.cluster()?;
        let node = match task.stage {
            Stage::Triggered if task.owner != 0 => Some(task.owner),
            _ => cluster.leader(),
        };
        Ok(node.and_then(|node| {
            let impairment = cluster.impairment_of(node)?;
            // A drained or recovering node still does the work that it has.
            let is_working = matches!(impairment, Impairment::Drained | Impairment::Recovering);
            let at = task.at;
            (!is_working)
                .then(|| format!("It has been due since {at}, but node {node} {impairment}."))
        }))
    }

    fn explain_room(&self, task: &Task) -> Result<Option<String>, Problem> {
        let now = self.clock.wall();
        let wait = (self.cluster()?).read(|state| state.room_wait(task.seq, now))?;
        let cause = wait.map(|wait| match wait {
            RoomWait::DeferredUntil(at) => format!(
                "its key or receiver was blocked, and is deferred until {at} to make room for others"
            ),
            RoomWait::InLine => {
                "so many keys or receivers have due tasks that its own waits in line".to_owned()
            }
        });
        Ok(cause.map(|cause| format!("It has been due since {}, but {cause}.", task.at)))
    }

    fn explain_queue(&self, ticket: &Ticket<'_>, is_due: bool) -> Result<Option<String>, Problem> {
        let state = self.cluster()?.state();
        let (settings, _) = state.read(|state| settings_of(state, ticket.queue));
        let limits = || explain_queue_limits(ticket, &settings).filter(|_| is_due);
        Ok(explain_queue_pause(ticket, &settings, self.clock.wall()).or_else(limits))
    }

    fn explain_signing(&self, task: &Task) -> Result<Option<String>, Problem> {
        let cluster = self.cluster()?;
        let app = &task.key.app;
        let memo = cluster
            .state()
            .read(|state| state.memo(&memo_of(app)).cloned());
        let problem = memo.and_then(|memo| self.keyring.problem(app, &memo));
        let node = cluster.node();
        Ok(problem.map(|problem| format!("Node {node} cannot sign its request: {problem}.")))
    }

    async fn explain_delivery(
        &self,
        task: &Task,
        spec: Option<&Spec>,
        endpoint: Option<&ActiveEndpoint>,
    ) -> Result<Option<String>, Problem> {
        let cluster = self.cluster()?;
        let handler = spec.and_then(|spec| spec.target.handler());
        let missing_handler = handler.and_then(|name| explain_handler(name, &cluster.live_nodes()));
        if let Some(cause) = missing_handler.or_else(|| explain_endpoint_pause(endpoint?)) {
            return Ok(Some(cause));
        }
        let is_webhook = spec.is_some_and(|spec| spec.target.http().is_some());
        if is_webhook && let Some(cause) = self.explain_signing(task)? {
            return Ok(Some(cause));
        }
        let query = ProblemQuery {
            app: task.key.app.clone(),
            endpoints: Vec::from_iter(endpoint.map(|endpoint| endpoint.name.clone())),
            task: Some(task.key.clone()),
        };
        let (mut problems, mut holds) = tokio::join!(
            cluster.delivery_problems(&query),
            cluster.delivery_holds(query.task.clone())
        );

        // A task in a backlog has no owner yet, and may go to any node.
        let has_owner = task.stage == Stage::Triggered && task.owner != 0;
        problems.retain(|node, _| !has_owner || *node == task.owner);
        holds.retain(|node, _| !has_owner || *node == task.owner);

        let credentials = endpoint.and_then(|endpoint| {
            let error = (problems.values()).find_map(|of| of.credentials.get(&endpoint.name))?;
            Some(explain_credentials_error(endpoint, error))
        });
        let hold = holds.iter().find_map(|(node, holds)| {
            // The caller describes an endpoint's limits in more detail.
            let hold = holds
                .first()
                .filter(|hold| hold.cause != DeliveryHold::ENDPOINT_LIMIT)?;
            Some(hold.explain(*node))
        });
        Ok(credentials.or(hold).or_else(|| {
            (problems.iter())
                .find_map(|(node, of)| Some(explain_target(*node, of.target.as_ref()?)))
        }))
    }
}

fn explain_order(task: &Task, first: &Task) -> String {
    let status = match first.stage {
        Stage::Retrying => format!("will be retried at {}", first.at),
        Stage::Running => "is running".to_owned(),
        Stage::Accepted => "awaits its completion".to_owned(),
        Stage::Dead => "is dead and blocks the key until it is retried or purged".to_owned(),
        _ => "is next".to_owned(),
    };
    format!(
        "It has been due since {}, but the tasks with its key run in order, and {} {status}.",
        task.at, first.key
    )
}

/// Describes the little that a node of release 0.2.0 or earlier reports.
fn explain_target(node: NodeId, problem: &TargetProblem) -> String {
    match problem {
        TargetProblem::BreakerOpen { target } => format!(
            "The circuit breaker of {target} is open on node {node} because recent deliveries \
             failed. Due attempts wait until the target recovers."
        ),
        TargetProblem::Paced { target } => format!(
            "Node {node} has slowed its deliveries to {target} because it responds with 429."
        ),
    }
}
