//! Describes a task's current status in one sentence.

use crate::model::{Placement, Spec, Stage, Task, Ticket, Time, is_fetched};

/// Describes what the task is waiting for. Returns `None` if it has finished. `is_paused` is
/// whether its application is paused.
pub fn describe_current_status(task: &Task, now: Time, is_paused: bool) -> Option<String> {
    let Task {
        at, owner, fence, ..
    } = *task;
    let relative = if at > now {
        format!("in {}", at.since(now))
    } else {
        format!("{} ago", now.since(at))
    };
    let expires_at = Spec::decode(&task.spec)
        .ok()
        .and_then(|spec| spec.expires_at);
    let expires_first = task.may_expire() && expires_at.is_some_and(|end| end <= at);
    let sentence = match task.stage {
        Stage::Scheduled if at > now && task.group.is_some() => format!(
            "It is waiting for {} of {} members, until {at} ({relative}) at the latest.",
            task.group.map_or(0, |group| group.left()),
            task.group.map_or(0, |group| group.tasks),
        ),
        Stage::Scheduled if expires_first => {
            format!("It will not run: it is due at {at}, which is past its `expires_at`.")
        }
        Stage::Scheduled if at > now => format!("It is not due yet: it runs at {at}, {relative}."),
        Stage::Scheduled => format!(
            "It became due {relative} and has not been triggered yet: the log is behind, or \
             there is no leader."
        ),
        Stage::Retrying => format!("It is waiting for its next retry at {at}, {relative}."),
        Stage::Triggered if is_fetched(&task.spec) => {
            let queue = Ticket::of(&task.spec).map_or("?", |ticket| ticket.queue);
            let reason = if is_paused {
                "for its application to be resumed"
            } else {
                "for a worker to lease it"
            };
            format!(
                "It has been ready in the queue {queue} since {at}, {relative}, and is waiting \
                 {reason}."
            )
        }
        Stage::Running if is_fetched(&task.spec) => format!(
            "A worker holds attempt {}; it times out at {at}, or earlier if the worker stops \
             extending its lease.",
            fence.attempt
        ),
        Stage::Triggered if owner == 0 && at > now => {
            format!("It is about to be due, at {at}, {relative}.")
        }
        Stage::Triggered if owner == 0 && is_paused => format!(
            "It has been due since {at}, {relative}; it is waiting for its application to be \
             resumed."
        ),
        Stage::Triggered if owner == 0 => format!(
            "It has been due since {at}, {relative}; it is waiting in the backlog of its target, \
             which costs no attempt."
        ),
        Stage::Triggered if at > now => {
            format!(
                "Node {owner} holds attempt {} until {at}, {relative}.",
                fence.attempt
            )
        }
        Stage::Triggered if is_paused => format!(
            "Attempt {} has been due on node {owner} since {at}, {relative}; it is waiting for \
             its application to be resumed.",
            fence.attempt
        ),
        Stage::Triggered => format!(
            "Attempt {} has been due on node {owner} since {at}, {relative}; it is waiting for \
             {}, or started less than a second ago.",
            fence.attempt,
            wait_reason(task)
        ),
        Stage::Running => format!(
            "Attempt {} is running on node {owner}; without a result, it is considered lost at \
             {at}.",
            fence.attempt
        ),
        Stage::Accepted => {
            let next = if is_last_attempt(task) {
                "the task becomes dead"
            } else {
                "the task is retried"
            };
            format!(
                "The receiver must report the outcome by {at}; otherwise {next}. If it never reports \
                 outcomes, use `horolog app settings --done-on-202`."
            )
        }
        Stage::Done | Stage::Dead | Stage::Cancelled => return None,
    };
    Some(sentence)
}

/// Returns whether the retry policy rules out another attempt if the current one fails at its
/// deadline.
fn is_last_attempt(task: &Task) -> bool {
    let Ok(spec) = Spec::decode(&task.spec) else {
        return false;
    };
    let policy = spec.retry();
    let tries = task.tries.saturating_add(1);
    let next = task.at.plus(policy.delay(tries, task.seq));
    tries >= policy.attempts() || policy.max_age.is_some_and(|age| next > task.due.plus(age))
}

/// Describes what a due attempt may be waiting for, based on the task's spec.
fn wait_reason(task: &Task) -> String {
    let spec = Spec::decode(&task.spec).ok();
    let handler = spec.as_ref().and_then(|spec| spec.target.handler());
    if let Some(name) = handler {
        return format!("a live node with the handler `{name}` and free capacity");
    }
    match spec.and_then(|spec| spec.placement) {
        Some(Placement::Label { name, value }) => {
            format!("a live node with the label `{name}={value}` and free capacity")
        }
        Some(Placement::Leader) => "the leader to have free capacity".to_owned(),
        _ => "its turn at the target".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::tasks::explain::tests::{explanation, row, task};
    use crate::model::RowKind;

    #[test]
    fn names_what_a_due_attempt_waits_for() {
        let rows = [
            row(1, 9_000, RowKind::Submitted, 0, 10_000),
            row(2, 9_990, RowKind::Triggered, 1, 10_000),
        ];
        let explain_with = |placement: &str| {
            let text = format!(
                r#"{{"app":"a","due_at":"1970-01-01T00:00:10Z","target":{{"http":{{"url":"http://a"}}}}{placement}}}"#
            );
            let task = Task {
                stage: Stage::Triggered,
                at: Time(10_000),
                owner: 2,
                ..crate::api::types::task_view::tests::task(&text)
            };
            explanation(&task, &rows)
        };
        let label = explain_with(r#","placement":{"label":"gpu=yes"}"#);
        assert!(label.contains("it is waiting for a live node with the label `gpu=yes`"));
        let leader = explain_with(r#","placement":"leader""#);
        assert!(leader.contains("it is waiting for the leader"));
        assert!(explain_with("").contains("it is waiting for its turn at the target"));
        let handled = Task {
            stage: Stage::Triggered,
            at: Time(10_000),
            owner: 2,
            ..crate::api::types::task_view::tests::task(
                r#"{"app":"a","due_at":"1970-01-01T00:00:10Z","target":{"invoke":"demo.run(1)"}}"#,
            )
        };
        let handled = explanation(&handled, &rows);
        assert!(handled.contains("a live node with the handler `demo.run` and free capacity"));
    }

    #[test]
    fn explains_expiry_before_due_time() {
        let json = r#"{"app":"a","delay":"1h","expires_at":"2030-01-01T00:00:00Z","target":{"queue":"q"}}"#;
        let expiring = Task {
            stage: Stage::Scheduled,
            at: Time(1_900_000_000_000),
            ..crate::api::types::task_view::tests::task(json)
        };
        let rows = [row(1, 1_000, RowKind::Submitted, 0, expiring.at.0)];
        assert!(explanation(&expiring, &rows).contains("It will not run"));
    }

    #[test]
    fn accepted_task_is_retried_unless_on_its_last_attempt() {
        let rows = [row(3, 10_050, RowKind::Accepted, 1, 13_000)];
        let mut accepted = task(Stage::Accepted, 13_000);
        for (tries, expected) in [(0, "the task is retried"), (1, "the task becomes dead")] {
            accepted.tries = tries;
            let text = explanation(&accepted, &rows);
            assert!(text.contains(expected), "{text}");
            assert_eq!(text.matches("00:00:13.000Z").count(), 1, "{text}");
        }
    }

    #[test]
    fn due_attempt_of_paused_application_waits_for_resume() {
        let due = task(Stage::Triggered, 11_000);
        let text = describe_current_status(&due, Time(12_000), true).unwrap();
        assert!(text.ends_with("its application to be resumed."), "{text}");
    }

    #[test]
    fn explains_each_waiting_stage() {
        let rows = [row(1, 1_000, RowKind::Submitted, 0, 20_000)];
        assert!(
            explanation(&task(Stage::Scheduled, 20_000), &rows)
                .contains("it runs at 1970-01-01T00:00:20.000Z, in 8s")
        );
        assert!(explanation(&task(Stage::Retrying, 13_000), &rows).contains("next retry"));
        assert!(
            explanation(&task(Stage::Accepted, 13_000), &rows)
                .contains("must report the outcome by")
        );
        assert!(explanation(&task(Stage::Accepted, 13_000), &rows).contains("--done-on-202"));
        assert!(
            explanation(&task(Stage::Triggered, 11_000), &rows).contains("its turn at the target")
        );
        assert!(explanation(&task(Stage::Scheduled, 11_000), &rows).contains("became due 1s ago"));
    }
}
