//! A program written against the released Rust API. Compiling it is the test.
//!
//! The submodules list the public items of the releases, and the macros turn the lists into struct
//! literals, exhaustive matches and function calls. A new field or variant, a removal or a changed
//! type is a compile error. **Fix the library, not the lists.** `_` stands for a type that a
//! program cannot name.

// Most of this code is only type-checked, and the macros spell tuple structs as `Name { 0: value
// }`.
#![allow(dead_code, clippy::init_numbered_fields, clippy::type_complexity)]

use std::sync::Arc;

use horolog::calendar::{Calendar, Forecast, Foreseen, Move, Plan, forecast, moved};
use horolog::model::{Argument, Clock, CodecError, Key, SpecError, Time, decode, encode};
use horolog::node::settings::Settings;
use horolog::node::{Config, FromArgument, HandlerError, Handlers, Invocation, Node, Reply};
use horolog::wheel::{Slot, Wheel};

fn any<T>() -> T {
    unreachable!("only type-checked")
}

/// Constructs each listed struct with a struct literal, so that adding, removing or changing a
/// field is a compile error.
macro_rules! structs {
    ($($name:ty { $($field:tt: $kind:ty $(where $cfg:meta)?),* $(,)? })*) => {
        fn struct_literals() {
            $({
                type This = $name;
                let _ = This { $($(#[$cfg])? $field: super::any::<$kind>()),* };
            })*
        }
    };
}

/// Reads each listed public field, so that removing it or changing its type is a compile error. For
/// structs that also have private fields.
macro_rules! fields {
    ($($name:ty { $($field:tt: $kind:ty),* $(,)? })*) => {
        fn public_fields() {
            $($(let _: $kind = super::any::<$name>().$field;)*)*
        }
    };
}

/// Matches each listed enum without a wildcard and constructs every variant, so that adding or
/// removing a variant is a compile error.
macro_rules! enums {
    ($($name:ty { $($variant:ident $(($($item:ty),*))? $({ $($field:ident: $kind:ty),* })?),* $(,)? })*) => {
        fn exhaustive_matches() {
            $({
                type This = $name;
                let _: This = match super::any::<This>() {
                    $(This::$variant { .. } => {
                        This::$variant $(($(super::any::<$item>()),*))? $({ $($field: super::any::<$kind>()),* })?
                    })*
                };
            })*
        }
    };
}

/// Calls each listed function with the argument types that it had in the release, so that a changed
/// signature is a compile error.
macro_rules! functions {
    ($($(#[$cfg:meta])? $($path:ident)::+ ($($argument:ty),*) $(-> $result:ty)?;)*) => {
        #[allow(clippy::let_unit_value)]
        fn calls() {
            $($(#[$cfg])? let _result $(: $result)? = $($path)::+($(super::any::<$argument>()),*);)*
        }
    };
}

macro_rules! constants {
    ($($($path:ident)::+: $kind:ty),* $(,)?) => {
        fn constants() {
            $(let _: $kind = $($path)::+;)*
        }
    };
}

mod calendar;
mod e668cd3;
mod e84fe9e;
mod model;
mod node;
mod wheel;

/// Implements every public trait with only the methods that the release required, so that a new
/// required method is a compile error.
struct Custom;

impl Clock for Custom {
    fn wall(&self) -> Time {
        any()
    }
    fn wall_us(&self) -> u64 {
        any()
    }
    fn steady(&self) -> std::time::Duration {
        any()
    }
}

impl<'a> FromArgument<'a> for Custom {
    const NAME: &'static str = "a custom value";
    fn from_argument(_: &'a Argument) -> Option<Custom> {
        any()
    }
}

impl Reply for Custom {
    fn into_text(self) -> Option<String> {
        any()
    }
}

async fn embed(settings: &Settings) -> anyhow::Result<()> {
    let mut config = Config::new(settings).map_err(anyhow::Error::msg::<String>)?;
    config.handlers = Handlers::default().handler("a.b", |call: Invocation| async move {
        let _: (&str, String, bool) = (call.argument(0)?, call.argument(1)?, call.argument(2)?);
        let _: (i32, i64, f64) = (call.argument(3)?, call.argument(4)?, call.argument(5)?);
        let custom: Result<Custom, HandlerError> = call.argument(6);
        custom
    })?;
    let _: Vec<&str> = config.handlers.names().collect();
    let node: Node = Node::start(config, Arc::new(|_: String| {})).await?;
    node.stop().await;
    Ok(())
}

fn generic_functions(plan: Plan, foreseen: &Foreseen, wheel: &mut Wheel, key: &Key) {
    let plan: Plan = plan.observing(|_: &str| None::<Arc<Calendar>>);
    let _: Forecast = forecast([&plan], Time(0), Time(1), 1_usize);
    let _: Vec<Move> = moved([("a.b", foreseen, &plan)]);
    let _: Result<Key, CodecError> = decode(&encode(key));
    let _: SpecError = SpecError::new("field", "reason");
    wheel.sweep(|_: Slot| true);
}

fn shared_between_threads() -> impl Send + Sync {
    any::<(Node, Config, Settings, Handlers, Plan, Wheel)>()
}
