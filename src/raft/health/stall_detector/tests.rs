//! Tests of each deadline of the stall detector.

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

fn hold(detector: &mut StallDetector, sample: StallSample, time: Duration) -> Option<Stall> {
    let samples = time.as_millis() / SAMPLE_INTERVAL.as_millis();
    (0..samples).fold(None, |_, _| detector.observe(sample))
}

#[test]
fn one_pending_write_stalls_an_idle_node() {
    let mut detector = StallDetector::default();
    let mut sample = StallSample::default();
    assert_eq!(hold(&mut detector, sample, MINUTE), None);
    sample.accepted = 1;
    assert_eq!(
        hold(&mut detector, sample, APPEND_TIMEOUT - SAMPLE_INTERVAL),
        None
    );
    assert_eq!(detector.observe(sample), Some(Stall::Append));
    sample.durable = 1;
    assert_eq!(detector.observe(sample), None);
}

#[test]
fn growing_backlog_of_writes_is_not_a_stall() {
    let mut detector = StallDetector::default();
    for step in 1..100 {
        let sample = StallSample {
            accepted: step * 10_000,
            durable: step,
            cluster_write_time: Duration::from_secs(2),
            ..StallSample::default()
        };
        assert_eq!(hold(&mut detector, sample, Duration::from_secs(2)), None);
    }
}

#[test]
fn stall_lasts_until_missed_entries_are_applied() {
    let mut detector = StallDetector::default();
    let at = |applied, committed| StallSample {
        applied,
        committed,
        ..StallSample::default()
    };
    assert_eq!(
        hold(&mut detector, at(0, 9), APPLY_TIMEOUT),
        Some(Stall::Apply)
    );
    assert_eq!(detector.observe(at(8, 12)), Some(Stall::Apply));
    assert_eq!(detector.observe(at(9, 15)), None);
}

#[test]
fn full_disk_has_hysteresis() {
    let mut detector = StallDetector::default();
    let full = Some(Stall::DiskFull);
    for (free, stall) in [
        (FULL_BELOW, None),
        (0, full),
        (FULL_BELOW, full),
        (FULL_UNTIL, None),
    ] {
        let sample = StallSample {
            free: Some(free),
            ..StallSample::default()
        };
        assert_eq!(detector.observe(sample), stall, "{free} bytes free");
    }
}

#[test]
fn only_a_lasting_lack_of_descriptors_is_a_stall() {
    let mut detector = StallDetector::default();
    let lacking = StallSample {
        lacks_descriptors: true,
        ..StallSample::default()
    };
    let almost = DESCRIPTORS_TIMEOUT - SAMPLE_INTERVAL;
    assert_eq!(hold(&mut detector, lacking, almost), None);
    assert_eq!(detector.observe(StallSample::default()), None);
    assert_eq!(hold(&mut detector, lacking, almost), None);
    let stall = Stall::Descriptors {
        is_log_stuck: false,
    };
    assert_eq!(detector.observe(lacking), Some(stall));
    assert_eq!(detector.observe(StallSample::default()), None);
}

#[test]
fn lack_of_descriptors_is_reported_as_the_cause_of_other_stalls() {
    let sample = StallSample {
        lacks_descriptors: true,
        is_cut_off: true,
        committed: 1,
        ..StallSample::default()
    };
    let stall = Stall::Descriptors { is_log_stuck: true };
    assert_eq!(
        hold(&mut StallDetector::default(), sample, MINUTE),
        Some(stall)
    );
}

#[test]
fn follower_that_falls_behind_is_stalled_although_it_applies() {
    let mut detector = StallDetector::default();
    let stalled_at = (1..100).find(|step| {
        let sample = StallSample {
            committed: step * 1_000,
            applied: *step,
            ..StallSample::default()
        };
        detector.observe(sample) == Some(Stall::Lagging)
    });
    assert_eq!(SAMPLE_INTERVAL * (stalled_at.unwrap() as u32 - 1), LAG_MAX);
}

#[test]
fn leader_that_cannot_commit_is_stalled() {
    let mut detector = StallDetector::default();
    let sample = StallSample {
        should_commit: true,
        ..StallSample::default()
    };
    assert_eq!(
        hold(&mut detector, sample, COMMIT_TIMEOUT - SAMPLE_INTERVAL),
        None
    );
    assert_eq!(detector.observe(sample), Some(Stall::Commit));
}

#[test]
fn slow_disk_is_a_stall_only_among_faster_ones() {
    for (cluster_seconds, write_seconds, stall) in
        [(0, 2, Some(Stall::SlowDisk)), (2, 2, None), (5, 5, None)]
    {
        let mut detector = StallDetector::default();
        let write = |n| StallSample {
            durable: n,
            accepted: n + 1,
            cluster_write_time: Duration::from_secs(cluster_seconds),
            ..StallSample::default()
        };
        let stalls: Vec<_> = (0..5)
            .map(|n| hold(&mut detector, write(n), Duration::from_secs(write_seconds)))
            .collect();
        assert_eq!(stalls[4], stall);
        let idle = StallSample {
            accepted: 5,
            ..write(5)
        };
        assert_eq!(hold(&mut detector, idle, MINUTE), None);
    }
}

#[test]
fn slow_cluster_extends_deadlines_only_so_far() {
    let mut detector = StallDetector::default();
    let sample = StallSample {
        accepted: 1,
        cluster_write_time: MINUTE,
        ..StallSample::default()
    };
    assert_eq!(hold(&mut detector, sample, ALLOWANCE_MAX), None);
    assert_eq!(
        hold(&mut detector, sample, APPEND_TIMEOUT),
        Some(Stall::Append)
    );
}

#[test]
fn loop_is_not_blamed_while_it_waits_for_others() {
    let mut detector = StallDetector::default();
    let mut sample = StallSample {
        logged: 1,
        ..StallSample::default()
    };
    sample.rounds[ControlLoop::Trigger as usize] = Some(0);
    sample.rounds[ControlLoop::Outcomes as usize] = Some(0);
    assert_eq!(hold(&mut detector, sample, MINUTE), None);
    sample.applied = 1;
    assert_eq!(
        hold(&mut detector, sample, LOOP_TIMEOUT),
        Some(Stall::Hung(ControlLoop::Trigger))
    );
    assert!(!detector.is_hung(ControlLoop::Outcomes));
    sample.is_leader_responsive = true;
    hold(&mut detector, sample, LOOP_TIMEOUT);
    assert!(detector.is_hung(ControlLoop::Outcomes));
}
