//! Tests of in-process handlers.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::fixture::*;
use crate::executor::*;
use crate::model::*;

type Invocations = Arc<Mutex<Vec<Invocation>>>;

/// Returns handlers that cover every kind of result. `demo.note` records its invocations.
fn handlers() -> (Handlers, Invocations) {
    let seen = Invocations::default();
    let note = seen.clone();
    let add = |handlers: Result<Handlers, RegisterError>| handlers.unwrap();
    let handlers = add(Handlers::default().handler("demo.note", move |call| {
        let note = note.clone();
        async move {
            let text: String = call.argument(0)?;
            note.lock().unwrap().push(call);
            Ok(text.repeat(2_000))
        }
    }));
    let handlers = add(handlers.handler("demo.again", |_| async {
        let error: Result<(), _> = Err(std::io::Error::other("the printer is out of paper"));
        Ok(error?)
    }));
    let handlers = add(handlers.handler("demo.never", |_| async {
        Err::<(), _>(HandlerError::Final("there is no such order".into()))
    }));
    let handlers = add(handlers.handler("demo.panics", |call| async move {
        let nth: i32 = call.argument(0)?;
        assert!(nth < 0, "order {nth} is upside down");
        Ok(())
    }));
    let handlers = add(handlers.handler("demo.refuses", |call| {
        assert!(call.id.is_empty(), "not even begun");
        async { Ok(()) }
    }));
    let handlers = add(handlers.handler("demo.hangs", |_| async {
        std::future::pending::<()>().await;
        Ok(())
    }));
    (handlers, seen)
}

fn fixture() -> (ExecutorFixture, Invocations) {
    let (handlers, seen) = handlers();
    let settings = Settings {
        handlers,
        ..settings()
    };
    (ExecutorFixture::new(settings), seen)
}

pub fn invokes(invoke: &str) -> Spec {
    Spec {
        target: Target::Handler(Handled {
            invoke: invoke.into(),
            params: Some(r#"{"n":1}"#.into()),
            // Only the hanging handler gets a short timeout, because reporting a panic can be slow.
            timeout: invoke.contains("hangs").then_some(Span::millis(300)),
            run_of: Some(RunOf {
                schedule: "shop.tick".into(),
                version: 3,
                planned: START,
                cause: Cause::Planned,
            }),
        }),
        ..spec("http://a/")
    }
}

fn call(fixture: &ExecutorFixture, seq: u64, invoke: &str) {
    let change = fixture
        .state
        .trigger(seq, fence(1, 2), START, &invokes(invoke));
    fixture.executor.on_changes(&[change]);
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_receives_typed_arguments_and_context() {
    let (mut fixture, seen) = fixture();
    call(&fixture, 7, r#"demo.note("ä", 'b', true, 2L, 3D, 4)"#);
    let LogEvent::Done(event) = fixture.outcome().await else {
        panic!("expected Done")
    };
    let answer = event.end.answer.unwrap();
    assert_eq!((event.end.status, answer.len()), (200, 1 << 10));
    assert!(answer.chars().all(|c| c == 'ä'), "cut between characters");
    let call = seen.lock().unwrap().pop().unwrap();
    let texts = (call.argument(0), call.argument(1));
    assert_eq!(texts, (Ok("ä"), Ok("b")));
    assert_eq!(call.argument(2), Ok(true));
    assert_eq!((call.argument(3), call.argument(4)), (Ok(2i64), Ok(3f64)));
    assert_eq!((call.argument(5), call.argument(5)), (Ok(4i32), Ok(4i64)));
    assert_eq!((&*call.app, &*call.id), ("shop", "order-7"));
    assert_eq!((call.attempt, call.fence), (2, fence(1, 2)));
    assert_eq!((call.due, call.node), (START, NODE));
    assert_eq!(call.run_of.as_ref().unwrap().planned, START);
    assert_eq!(call.params.as_deref(), Some(r#"{"n":1}"#));
    let Err(HandlerError::Final(error)) = call.argument::<i32>(3) else {
        panic!("a long must not convert to i32")
    };
    assert_eq!(
        error,
        "demo.note: argument 4 is 2L, not a number of 32 bits such as 4"
    );
    let Err(HandlerError::Final(error)) = call.argument::<bool>(6) else {
        panic!("there are only six arguments")
    };
    assert_eq!(error, "demo.note: argument 7 is missing, 6 were given");
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_failure_affects_only_its_attempt() {
    let (mut fixture, seen) = fixture();
    let retry = Verdict::Retry {
        not_before: Span::ZERO,
    };
    for (seq, invoke, verdict, expected) in [
        (1, "demo.again", retry, "the printer is out of paper"),
        (2, "demo.never", Verdict::Final, "there is no such order"),
        (
            3,
            "demo.panics(5)",
            retry,
            "the handler panicked: order 5 is upside down",
        ),
        (
            4,
            "demo.refuses",
            retry,
            "the handler panicked: not even begun",
        ),
        (5, "demo.hangs", retry, "timed out after 300ms"),
        (
            6,
            "demo.panics('x')",
            Verdict::Final,
            "demo.panics: argument 1 is \"x\", not",
        ),
    ] {
        call(&fixture, seq, invoke);
        let LogEvent::Failed(event) = fixture.outcome().await else {
            panic!("expected {invoke} to fail")
        };
        let error = event.end.error.unwrap();
        assert_eq!((event.seq, event.verdict), (Seq(seq), verdict), "{invoke}");
        assert!(error.contains(expected), "{invoke}: {error}");
    }
    call(&fixture, 9, "demo.note('on')");
    assert!(matches!(fixture.outcome().await, LogEvent::Done(e) if e.seq == Seq(9)));
    assert_eq!(seen.lock().unwrap().len(), 1);
    until(|| fixture.executor.in_flight() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_handler_waits_until_max_age() {
    let (mut fixture, _) = fixture();
    let aged = Spec {
        retry: Some(Retry {
            max_age: Some(Span::seconds(30)),
            ..Retry::default()
        }),
        ..invokes("other.work(1)")
    };
    let change = fixture.state.trigger(1, fence(1, 1), START, &aged);
    fixture.executor.on_changes(&[change]);
    fixture.set_wall(START.plus(Span::seconds(29)));
    call(&fixture, 2, "demo.note('x')");
    assert!(matches!(fixture.outcome().await, LogEvent::Done(e) if e.seq == Seq(2)));
    fixture.set_wall(START.plus(Span::seconds(30)));
    let LogEvent::Failed(event) = fixture.outcome().await else {
        panic!("expected Failed")
    };
    let error = event.end.error.unwrap();
    assert_eq!(event.seq, Seq(1));
    assert!(
        error.contains("no node with the handler other.work was there"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_aborts_running_handler() {
    let (fixture, _) = fixture();
    let spec = Spec {
        target: Target::Handler(Handled {
            invoke: "demo.hangs".into(),
            ..Handled::default()
        }),
        ..spec("http://a/")
    };
    let change = fixture.state.trigger(1, fence(1, 1), START, &spec);
    fixture.executor.on_changes(&[change]);
    until(|| fixture.executor.in_flight() == 1).await;
    let stopped = fixture.executor.stop(Duration::from_millis(10));
    tokio::time::timeout(deadline(), stopped)
        .await
        .expect("stop timed out");
}

#[test]
fn rejects_invalid_registrations() {
    let add = |handlers: Handlers, name: &str| handlers.handler(name, |_| async { Ok(()) });
    for (name, expected) in [
        ("run", "expected bean.method"),
        ("a.b(1)", "without arguments"),
        (" a.b", "without arguments"),
        (&format!("a.{}", "b".repeat(127)), "the limit is 128"),
    ] {
        let error = add(Handlers::default(), name).unwrap_err().to_string();
        assert!(error.contains(expected), "{name}: {error}");
    }
    let mut handlers = add(Handlers::default(), "a.b").unwrap();
    let twice = add(handlers.clone(), "a.b").unwrap_err();
    assert_eq!(twice, RegisterError::Twice("a.b".into()));
    for n in 1..limits::HANDLERS_MAX {
        handlers = add(handlers, &format!("a.b{n}")).unwrap();
    }
    assert_eq!(add(handlers, "a.c").unwrap_err(), RegisterError::TooMany);
}
