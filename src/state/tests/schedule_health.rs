//! Tests for failing schedules: their index, the pause after repeated failures, and retried runs.

use super::schedules::{every, pause, put, with_options};
use super::*;

const ID: &str = "shop.report";
const PERIOD: u64 = 500;

fn fixture(level: Level, definition: Definition) -> Fixture {
    let mut fx = Fixture::at_level(level);
    fx.apply(put(ID, true, definition));
    fx
}

fn pausing_after(failures: u32) -> Fixture {
    let option = format!(r#""pause_after_failures":{failures}"#);
    fixture(Level::NEWEST, with_options(every(PERIOD), &option))
}

impl Fixture {
    /// Starts the next occurrence.
    fn start_next_run(&mut self) -> Task {
        self.now += PERIOD;
        self.plan(ID);
        self.open_runs(ID).pop().unwrap()
    }

    fn fail_next_run(&mut self) -> Task {
        let run = self.start_next_run();
        expect_dead(self, &run)
    }

    fn retry_and_finish(&mut self, dead: &Task) {
        let retry = RetryDead {
            key: dead.key.clone(),
            if_match: None,
            when: When::At(Time(self.now)),
            spec: None,
            by: by(),
        };
        let run = expect_task(self.apply(retry));
        self.apply(done(&run));
    }

    fn failing_schedules(&self) -> Vec<String> {
        let page = (self.state).search_failing_schedules(None, None, 10, |_, _| true);
        page.unwrap().items
    }
}

fn expect_dead(fx: &mut Fixture, run: &Task) -> Task {
    fx.apply(failed_with(run, Verdict::Final));
    let dead = fx.state.task_by_seq(run.seq).unwrap().unwrap();
    assert_eq!(dead.stage, Stage::Dead);
    dead
}

#[test]
fn pauses_after_failures_in_a_row() {
    let mut fx = pausing_after(2);
    fx.fail_next_run();
    fx.start_next_run();
    fx.deliver(ID);
    fx.fail_next_run();
    assert_eq!(fx.schedule(ID).paused, None, "a success restarts the count");

    fx.fail_next_run();
    let paused = fx.schedule(ID).paused.unwrap();
    assert_eq!(paused.reason.as_deref(), Some("2 runs in a row failed"));
    fx.now += 4 * PERIOD;
    fx.plan(ID);
    assert_eq!(fx.open_runs(ID), []);
    assert_eq!(fx.failing_schedules(), [ID]);
}

#[test]
fn resume_restarts_the_count() {
    let mut fx = pausing_after(2);
    let slow = fx.start_next_run();
    fx.fail_next_run();
    fx.fail_next_run();
    fx.apply(pause(ID, false));

    expect_dead(&mut fx, &slow);
    fx.fail_next_run();
    assert_eq!(fx.schedule(ID).paused, None);
    fx.fail_next_run();
    assert!(fx.schedule(ID).paused.is_some());
}

#[test]
fn keeps_the_reason_of_an_operators_pause() {
    let mut fx = pausing_after(1);
    let run = fx.start_next_run();
    fx.apply(started(&run));
    fx.apply(pause(ID, true));
    expect_dead(&mut fx, &run);
    assert_eq!(fx.schedule(ID).paused.unwrap().by, by());
}

#[test]
fn history_shows_the_success_of_a_retried_run() {
    let mut fx = fixture(Level::NEWEST, every(PERIOD));
    let dead = fx.fail_next_run();
    assert_eq!(fx.failing_schedules(), [ID]);
    let died_at = Time(fx.now);

    fx.now += 10;
    fx.retry_and_finish(&dead);
    assert_eq!(fx.schedule(ID).fires[0].ended, Some((died_at, Stage::Done)));
    assert_eq!(fx.failing_schedules(), [""; 0]);
}

#[test]
fn history_keeps_the_first_result_below_level_15() {
    let mut fx = fixture(Level(14), every(PERIOD));
    let dead = fx.fail_next_run();
    fx.retry_and_finish(&dead);
    assert!(fx.schedule(ID).is_failing());
}
