//! Large path classes whose URLs have ids.

use super::*;
use crate::capacity::Sizing;

const CLASS_TASKS: usize = 1_024;
const BUCKETS: usize = 256;

fn for_tenant(tenant: usize) -> Spec {
    let http = Http {
        url: format!("http://shop.example/hooks/{tenant:05}"),
        ..Http::default()
    };
    Spec {
        target: Target::Http(http),
        ..spec()
    }
}

fn flow_count(fx: &Fixture) -> usize {
    fx.state.backlog_and_flows().1
}

#[test]
fn class_takes_1024_tasks_and_spreads_the_rest_over_256_buckets() {
    let flows_for = |tasks: usize, spec: fn(usize) -> Spec| {
        let mut fx = Fixture::new();
        fx.submit_many("shop", tasks, 900_000, spec);
        fx.state.audit();
        flow_count(&fx)
    };

    assert_eq!(flows_for(CLASS_TASKS, for_tenant), 1);
    assert_eq!(flows_for(CLASS_TASKS + 1, for_tenant), 2);
    assert_eq!(flows_for(5 * CLASS_TASKS, for_tenant), 1 + BUCKETS);

    assert_eq!(flows_for(2 * CLASS_TASKS, |_| for_tenant(1)), 2);
    assert_eq!(flows_for(2 * CLASS_TASKS, |_| spec()), 1);
}

#[test]
fn tenant_passes_the_backlog_of_another_from_level_16() {
    for mut fx in Fixture::at_each_level_from(Level::WORK_ITEMS) {
        fx.submit_many("shop", FLOW_WINDOW_MAX + 2_000, 2_000, |_| for_tenant(1));
        fx.apply_unaudited(vec![
            submit("other", When::At(Time(3_000)), &for_tenant(2)).into(),
        ]);
        fx.lead(3_000);

        let has_buckets = fx.state.level() >= Level::ISOLATION;
        assert_eq!(fx.has_attempt("other"), has_buckets);
        assert_eq!(flow_count(&fx), if has_buckets { 3 } else { 1 });
    }
}

#[test]
fn class_under_a_rate_takes_only_the_tasks_that_it_may_trigger() {
    let mut fx = Fixture::new();
    fx.put_endpoint("api", Some(r#"{"url":"http://shop.example","rate":"1/s"}"#));
    fx.submit_many("shop", 100, 2_000, |_| for_tenant(1));
    fx.apply(submit("other", When::At(Time(3_000)), &for_tenant(2)));

    fx.lead(3_000);
    assert!(fx.has_attempt("other"));
    assert!(!fx.has_attempt("t99"));
}

#[test]
fn buckets_under_a_rate_trigger_two_tasks_each() {
    let mut fx = Fixture::new();
    fx.put_endpoint("api", Some(r#"{"url":"http://shop.example","rate":"1/s"}"#));
    fx.submit_many("shop", 5_000, 2_000, for_tenant);

    // The flow of the class covers two seconds at the rate, and the smallest window.
    fx.lead(2_000);
    assert_eq!(fx.state.table.open().len(), 2 + 16 + 2 * BUCKETS);
}

#[test]
fn task_does_not_overtake_the_backlog_in_its_bucket() {
    let mut fx = Fixture::new();
    fx.put_endpoint("api", Some(r#"{"url":"http://shop.example","rate":"1/s"}"#));
    let submit_now = |fx: &mut Fixture, id: &str| fx.apply(submit(id, When::Now, &for_tenant(1)));
    for n in 0..30 {
        submit_now(&mut fx, &format!("t{n}"));
    }

    fx.apply(complete("t0"));
    submit_now(&mut fx, "late");
    fx.lead(fx.now);
    assert!(!fx.has_attempt("late"));
}

#[test]
fn retry_finds_its_bucket_in_the_store() {
    let _sizing = Sizing::Smallest.enter();
    let mut fx = Fixture::new();

    // The first retry fills the flow of the class, and the second creates the bucket.
    for id in ["first", "second", "third"] {
        let retry = Retry {
            attempts: Some(3),
            backoff: Some(Backoff::Fixed(Span::days(1))),
            ..Retry::default()
        };
        let spec = Spec {
            retry: Some(retry),
            ..for_tenant(1)
        };
        fx.apply(submit(id, When::Now, &spec));
        fx.lead(fx.now);

        fx.state.checkpoint_and_evict(|_| true);
        fx.apply(failed(&fx.task(id)));
        assert_eq!(fx.stage(id), Stage::Retrying);
    }
    assert_eq!(flow_count(&fx), 2);
}
