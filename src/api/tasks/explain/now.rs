//! How a task stands now, in a sentence.

use crate::model::{Placement, Spec, Stage, Task, Ticket, Time, is_fetched};

/// What a task waits for; nothing, once it has ended.
pub fn standing(task: &Task, now: Time) -> Option<String> {
    let Task {
        at, owner, fence, ..
    } = *task;
    let ahead = if at > now {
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
            "It waits for {} of {} tasks, until {at} ({ahead}) at the latest.",
            task.group.map_or(0, |group| group.left()),
            task.group.map_or(0, |group| group.tasks),
        ),
        Stage::Scheduled if expires_first => {
            format!("It will not run: it is due at {at}, which is past its `expires_at`.")
        }
        Stage::Scheduled if at > now => format!("It is not due yet: it runs at {at}, {ahead}."),
        Stage::Scheduled => format!(
            "It is due since {ahead} and waits for its trigger: the log is behind, or no leader serves."
        ),
        Stage::Retrying => format!("It waits for its next try at {at}, {ahead}."),
        Stage::Triggered if is_fetched(&task.spec) => {
            let queue = Ticket::of(&task.spec).map_or("?", |ticket| ticket.queue);
            let who = "for a worker that asks for it, and for its turn";
            format!("It is ready in the queue {queue} since {at}, {ahead}, and waits {who}.")
        }
        Stage::Running if is_fetched(&task.spec) => format!(
            "A worker has attempt {}; it is given up at {at}, or when the worker falls silent.",
            fence.attempt
        ),
        Stage::Triggered if at > now => {
            format!(
                "Node {owner} holds attempt {} until {at}, {ahead}.",
                fence.attempt
            )
        }
        Stage::Triggered => format!(
            "Attempt {} could begin on node {owner} since {at}, {ahead}; it waits for {}, or is under way for less than a second.",
            fence.attempt,
            waits_for(task)
        ),
        Stage::Running => format!(
            "Attempt {} is under way on node {owner}; it is given up at {at}.",
            fence.attempt
        ),
        Stage::Accepted => {
            format!("Its completion is awaited until {at}; then it is tried again.")
        }
        Stage::Done | Stage::Dead | Stage::Cancelled => return None,
    };
    Some(sentence)
}

/// What an attempt that is due may wait for, as far as its task says.
fn waits_for(task: &Task) -> String {
    let spec = Spec::decode(&task.spec).ok();
    let handler = spec.as_ref().and_then(|spec| spec.target.handler());
    if let Some(name) = handler {
        return format!("a live node with the handler `{name}` and room for it");
    }
    match spec.and_then(|spec| spec.placement) {
        Some(Placement::Label { name, value }) => {
            format!("a live node with the label `{name}={value}` and room for it")
        }
        Some(Placement::Leader) => "the leader to have room for it".to_owned(),
        _ => "its turn at the target".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::tasks::explain::tests::{row, story, task};
    use crate::model::RowKind;

    #[test]
    fn what_waits_says_for_what() {
        let rows = [
            row(1, 9_000, RowKind::Submitted, 0, 10_000),
            row(2, 9_990, RowKind::Triggered, 1, 10_000),
        ];
        let told = |placement: &str| {
            let text = format!(
                r#"{{"app":"a","due_at":"1970-01-01T00:00:10Z","target":{{"http":{{"url":"http://a"}}}}{placement}}}"#
            );
            let task = Task {
                stage: Stage::Triggered,
                at: Time(10_000),
                ..crate::api::base::view::tests::task(&text)
            };
            story(&task, &rows)
        };
        let label = told(r#","placement":{"label":"gpu=yes"}"#);
        assert!(label.contains("it waits for a live node with the label `gpu=yes`"));
        let leader = told(r#","placement":"leader""#);
        assert!(leader.contains("it waits for the leader"));
        assert!(told("").contains("it waits for its turn at the target"));
        let handled = Task {
            stage: Stage::Triggered,
            at: Time(10_000),
            ..crate::api::base::view::tests::task(
                r#"{"app":"a","due_at":"1970-01-01T00:00:10Z","target":{"invoke":"demo.run(1)"}}"#,
            )
        };
        let handled = story(&handled, &rows);
        assert!(handled.contains("a live node with the handler `demo.run` and room"));
    }

    #[test]
    fn task_that_expires_before_it_is_due() {
        let json = r#"{"app":"a","delay":"1h","expires_at":"2030-01-01T00:00:00Z","target":{"queue":"q"}}"#;
        let expiring = Task {
            stage: Stage::Scheduled,
            at: Time(1_900_000_000_000),
            ..crate::api::base::view::tests::task(json)
        };
        let rows = [row(1, 1_000, RowKind::Submitted, 0, expiring.at.0)];
        assert!(story(&expiring, &rows).contains("It will not run"));
    }

    #[test]
    fn why_not_yet() {
        let rows = [row(1, 1_000, RowKind::Submitted, 0, 20_000)];
        assert!(
            story(&task(Stage::Scheduled, 20_000), &rows)
                .contains("it runs at 1970-01-01T00:00:20.000Z, in 8s")
        );
        assert!(story(&task(Stage::Retrying, 13_000), &rows).contains("next try"));
        assert!(story(&task(Stage::Accepted, 13_000), &rows).contains("awaited until"));
        assert!(story(&task(Stage::Triggered, 11_000), &rows).contains("turn at the target"));
        assert!(story(&task(Stage::Scheduled, 11_000), &rows).contains("due since 1s ago"));
    }
}
