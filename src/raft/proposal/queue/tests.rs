//! Tests of the order in which proposals enter the log, and of the queue's limits.

use super::*;
use crate::model::{
    AttemptEnd, Cancel, Digest, Done, Fence, Key, LogBatch, Retire, Seq, Submit, Time, Trigger,
    When,
};

const NOW: Duration = Duration::from_secs(10);

fn submit(app: &str, id: usize) -> LogEvent {
    Submit {
        key: Key::new(app, &id.to_string()).unwrap(),
        when: When::At(Time(5)),
        spec: Arc::from(&[0u8; 100][..]),
        digest: Digest::default(),
        by: "test".into(),
    }
    .into()
}

fn cancel() -> LogEvent {
    Cancel {
        key: Key::new("shop", "a").unwrap(),
        if_match: None,
        withdrawn: None,
        by: "test".into(),
    }
    .into()
}

fn trigger() -> LogEvent {
    let until = Time(5);
    let max = 1;
    Trigger { until, max }.into()
}

fn retire() -> LogEvent {
    let zero = Time(0);
    Retire {
        finished_up_to: zero,
        dead_up_to: zero,
        marks_up_to: zero,
        history_up_to: zero,
        max: 1,
    }
    .into()
}

fn push(
    queue: &mut ProposalQueue,
    class: ProposalClass,
    event: LogEvent,
) -> Result<(), ProposalResult> {
    let events = [event];
    let app = group_by_app(class, &events).into_keys().next();
    let (request, _) = Proposal::new(events.iter(), NOW);
    queue.push(class, &app.unwrap(), request, NOW)
}

fn kinds(taken: &[Proposal]) -> Vec<&'static str> {
    let events = taken.iter().flat_map(|request| {
        let parts = std::slice::from_ref(&request.events);
        let batch = LogBatch::decode(&LogBatch::encode_parts(Time(0), Time(0), parts));
        batch.unwrap().events
    });
    events.map(|event| event.name()).collect()
}

fn report(seq: usize) -> LogEvent {
    let seq = Seq(seq as u64);
    let fence = Fence::default();
    let end = AttemptEnd::default();
    let node = 1;
    Done {
        seq,
        fence,
        node,
        end,
    }
    .into()
}

#[test]
fn reports_linger_until_other_work_count_or_timeout() {
    let mut queue = ProposalQueue::new(0);
    assert_eq!(queue.linger_time(NOW), None, "the queue is empty");
    push(&mut queue, ProposalClass::Outcome, report(1)).unwrap();
    assert_eq!(queue.linger_time(NOW), Some(LINGER));
    assert_eq!(queue.linger_time(NOW + LINGER / 2), Some(LINGER / 2));
    assert_eq!(queue.linger_time(NOW + LINGER), None);
    push(&mut queue, ProposalClass::Submit, submit("a", 1)).unwrap();
    assert_eq!(queue.linger_time(NOW), None);
    assert_eq!(
        kinds(&queue.next_batch(DirtyThrottle::None, BATCH_EVENTS_MAX)),
        ["Done", "Submit"]
    );
    push(&mut queue, ProposalClass::Outcome, cancel()).unwrap();
    assert_eq!(queue.linger_time(NOW), None, "a client is waiting");
    queue.next_batch(DirtyThrottle::None, BATCH_EVENTS_MAX);
    for n in 0..MAX_LINGERING {
        push(&mut queue, ProposalClass::Outcome, report(n)).unwrap();
    }
    assert_eq!(queue.linger_time(NOW), Some(LINGER));
    push(&mut queue, ProposalClass::Outcome, report(0)).unwrap();
    assert_eq!(queue.linger_time(NOW), None);
}

fn one_of_each(queue: &mut ProposalQueue) {
    push(queue, ProposalClass::Submit, submit("a", 1)).unwrap();
    push(queue, ProposalClass::Retire, retire()).unwrap();
    push(queue, ProposalClass::Cancel, cancel()).unwrap();
    push(queue, ProposalClass::Trigger, trigger()).unwrap();
}

#[test]
fn bulk_backpressure_lets_light_applications_pass() {
    let mut queue = ProposalQueue::new(0);
    for _ in 0..200 {
        push(&mut queue, ProposalClass::Submit, submit("bulk", 1)).unwrap();
    }
    one_of_each(&mut queue);
    assert_eq!(
        kinds(&queue.next_batch(DirtyThrottle::Bulk, BATCH_EVENTS_MAX)),
        ["Submit", "Trigger", "Cancel"]
    );
    assert!(
        queue
            .next_batch(DirtyThrottle::Bulk, BATCH_EVENTS_MAX)
            .is_empty()
    );
    assert_eq!(
        queue
            .next_batch(DirtyThrottle::None, BATCH_EVENTS_MAX)
            .len(),
        201
    );
}

#[test]
fn batch_for_many_applications_is_bulk_work() {
    let mut queue = ProposalQueue::new(0);
    let apps = LIGHT_EVENTS_MAX + 1;
    for app in (0..apps).map(|n| format!("tenant-{n}")) {
        let (request, _) = Proposal::new([submit(&app, 1)].iter(), NOW);
        let request = request.part_of(apps);
        (queue.push(ProposalClass::Submit, &app.into(), request, NOW)).unwrap();
    }
    push(&mut queue, ProposalClass::Submit, submit("light", 1)).unwrap();
    let mut taken = |throttle| queue.next_batch(throttle, BATCH_EVENTS_MAX).len();
    assert_eq!(taken(DirtyThrottle::Bulk), 1);
    assert_eq!(taken(DirtyThrottle::Bulk), 0);
    assert_eq!(taken(DirtyThrottle::None), apps);
}

#[test]
fn backpressure_holds_submits_and_purges() {
    let mut queue = ProposalQueue::new(0);
    one_of_each(&mut queue);
    assert_eq!(
        kinds(&queue.next_batch(DirtyThrottle::All, BATCH_EVENTS_MAX)),
        ["Trigger", "Cancel"]
    );
    assert_eq!(
        kinds(&queue.next_batch(DirtyThrottle::All, BATCH_EVENTS_MAX)),
        [""; 0]
    );
    assert_eq!(
        kinds(&queue.next_batch(DirtyThrottle::None, BATCH_EVENTS_MAX)),
        ["Retire", "Submit"]
    );
}

#[test]
fn submits_are_not_starved() {
    let mut queue = ProposalQueue::new(0);
    for n in 0..4 * BATCH_EVENTS_MAX {
        push(&mut queue, ProposalClass::Submit, submit("a", n)).unwrap();
    }
    let mut submitted = 0;
    for _ in 0..8 {
        for _ in 0..2 * BATCH_EVENTS_MAX {
            push(&mut queue, ProposalClass::Cancel, cancel()).unwrap();
        }
        let entry = queue.next_batch(DirtyThrottle::None, BATCH_EVENTS_MAX);
        assert_eq!(entry.len(), BATCH_EVENTS_MAX);
        let submits = kinds(&entry).into_iter().filter(|kind| *kind == "Submit");
        submitted += submits.count();
    }
    assert_eq!(submitted, 4 * STARVED_SUBMIT_SHARE, "in every second entry");
}

#[test]
fn full_disk_rejects_only_submits() {
    let mut queue = ProposalQueue::new(0);
    queue.disk_full = true;
    let rejected = push(&mut queue, ProposalClass::Submit, submit("a", 1));
    assert!(
        matches!(rejected, Err(ProposalResult::DiskFull { retry_after_ms }) if retry_after_ms > 0)
    );
    for (class, event) in [
        (ProposalClass::Trigger, trigger()),
        (ProposalClass::Cancel, cancel()),
        (ProposalClass::Retire, retire()),
    ] {
        push(&mut queue, class, event).unwrap();
    }
    assert_eq!(
        queue
            .next_batch(DirtyThrottle::None, BATCH_EVENTS_MAX)
            .len(),
        3
    );
    queue.disk_full = false;
    push(&mut queue, ProposalClass::Submit, submit("a", 1)).unwrap();
}

#[test]
fn batch_is_split_by_application() {
    let events = ["hot", "calm", "hot", "hot"].map(|app| submit(app, 0));
    let parts = group_by_app(ProposalClass::Submit, &events);
    let positions: Vec<(&str, Vec<usize>)> = parts
        .iter()
        .map(|(app, part)| (&**app, part.clone()))
        .collect();
    assert_eq!(positions, [("calm", vec![1]), ("hot", vec![0, 2, 3])]);
    let together = group_by_app(ProposalClass::Cancel, &[cancel(), cancel()]);
    assert_eq!(together.len(), 1, "order within a class is kept");
}

#[test]
fn full_class_does_not_block_other_classes() {
    let mut queue = ProposalQueue::new(0);
    let taken = |queue: &mut ProposalQueue, class: ProposalClass, event: fn(usize) -> LogEvent| {
        let taken = (0..80_000).filter(|n| push(queue, class, event(*n)).is_ok());
        taken.count()
    };
    assert_eq!(
        taken(&mut queue, ProposalClass::Cancel, |_| cancel()),
        MAX_QUEUED_EVENTS
    );
    let hot = taken(&mut queue, ProposalClass::Submit, |n| submit("hot", n));
    assert_eq!(
        hot,
        MAX_QUEUED_EVENTS / 2,
        "one application gets half of the queue"
    );
    push(&mut queue, ProposalClass::Trigger, trigger()).unwrap();
    push(&mut queue, ProposalClass::Submit, submit("calm", 1)).unwrap();
    let first = queue.next_batch(DirtyThrottle::None, BATCH_EVENTS_MAX);
    assert_eq!(kinds(&first)[0], "Trigger");
    assert!(first.len() <= BATCH_EVENTS_MAX, "an entry is bounded, too");
}
