//! Invoke targets: a handler name with typed arguments, such as `bean.method("a", 'b', true, 2L,
//! 3D, 4)`.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::fmt;

mod parser;

/// A call to a named handler.
///
/// ```text
/// target = name [ "(" [ argument { "," argument } ] ")" ]
/// name   = word "." word { "." word }         demoTask.run, com.shop.Report.run
/// ```
///
/// An argument is a string in `"` or `'` (escapes: `\\ \" \' \n \r \t \b \f \/ \u00e9`), `true` or
/// `false`, a 32-bit integer (`4`), a 64-bit integer (`2L`) or a double (`3D`, `2.5e3D`). The
/// parentheses are optional if there are no arguments.
///
/// ```
/// use horolog::model::{Argument, Invoke};
///
/// let target: Invoke = r#"demoTask.run("a, b", 2L, true)"#.parse()?;
/// assert_eq!((target.bean(), target.method()), ("demoTask", "run"));
/// assert_eq!(target.arguments()[1], Argument::Long(2));
///
/// let error = "demoTask.run(1, 3000000000)".parse::<Invoke>().unwrap_err();
/// assert_eq!(
///     error.to_string(),
///     "column 17: 3000000000 does not fit into 32 bits; use 3000000000L for 64 bits"
/// );
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct Invoke {
    /// The handler name, `bean.method`.
    name: String,
    arguments: Vec<Argument>,
}

/// A typed argument of an [`Invoke`].
#[derive(Clone, Debug, PartialEq)]
pub enum Argument {
    Text(String),
    Bool(bool),
    /// A 32-bit integer, written `4`.
    Int(i32),
    /// A 64-bit integer, written `2L`.
    Long(i64),
    /// A finite double, written `3D`.
    Double(f64),
}

/// A syntax error in an invoke target.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("column {column}: {what}")]
pub struct InvokeError {
    /// The 1-based position of the error, in characters.
    pub column: usize,
    /// A description of the error, with a hint where possible.
    pub what: String,
}

impl Invoke {
    /// Returns the part of the name before the last dot, such as `demoTask` or `com.shop.Report`.
    pub fn bean(&self) -> &str {
        self.name.rsplit_once('.').map_or("", |(bean, _)| bean)
    }

    /// Returns the part of the name after the last dot.
    pub fn method(&self) -> &str {
        self.name.rsplit_once('.').map_or("", |(_, method)| method)
    }

    /// Returns the full name, under which the handler is registered.
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn arguments(&self) -> &[Argument] {
        &self.arguments
    }
}

impl fmt::Display for Invoke {
    /// Writes the canonical form: strings in double quotes, and no parentheses if there are no
    /// arguments.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        if self.arguments.is_empty() {
            return Ok(());
        }
        for (n, argument) in self.arguments.iter().enumerate() {
            write!(f, "{}{argument}", if n == 0 { "(" } else { ", " })?;
        }
        f.write_str(")")
    }
}

impl fmt::Display for Argument {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Argument::Text(text) => {
                f.write_str("\"")?;
                for c in text.chars() {
                    match c {
                        '"' | '\\' => write!(f, "\\{c}")?,
                        '\n' => f.write_str("\\n")?,
                        '\r' => f.write_str("\\r")?,
                        '\t' => f.write_str("\\t")?,
                        // Every control character is below U+10000, so four digits suffice.
                        c if c.is_control() => write!(f, "\\u{:04x}", u32::from(c))?,
                        c => write!(f, "{c}")?,
                    }
                }
                f.write_str("\"")
            }
            Argument::Bool(bool) => write!(f, "{bool}"),
            Argument::Int(int) => write!(f, "{int}"),
            Argument::Long(long) => write!(f, "{long}L"),
            Argument::Double(double) => write!(f, "{double:?}D"),
        }
    }
}

impl Serialize for Invoke {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Invoke {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Invoke, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::limits::{INVOKE_ARGS_MAX, INVOKE_BYTES_MAX};
    use crate::test_config::cases;
    use proptest::prelude::*;

    fn parse(text: &str) -> Invoke {
        text.parse().unwrap_or_else(|e| panic!("{text}: {e}"))
    }

    #[test]
    fn parses_legacy_invoke_syntax() {
        use Argument::*;
        let text = |text: &str| Text(text.to_owned());
        for (target, name, arguments) in [
            ("demoTask.run", "demoTask.run", vec![]),
            ("demoTask.run()", "demoTask.run", vec![]),
            (" demoTask.run ( ) ", "demoTask.run", vec![]),
            (
                r#"bean.method("a", 'b', true, 2L, 3D, 4)"#,
                "bean.method",
                vec![
                    text("a"),
                    text("b"),
                    Bool(true),
                    Long(2),
                    Double(3.0),
                    Int(4),
                ],
            ),
            (
                "com.shop.Report.run(-1,-2L,-2.5e-3D,FALSE)",
                "com.shop.Report.run",
                vec![Int(-1), Long(-2), Double(-0.0025), Bool(false)],
            ),
            (
                r#"a.b("1, (2)", 'it\'s "so"', "é\u00e9\ud83d\ude00\n")"#,
                "a.b",
                vec![text("1, (2)"), text("it's \"so\""), text("éé😀\n")],
            ),
            ("a.b('')", "a.b", vec![text("")]),
            (
                "a.b(2147483647,-2147483648,9223372036854775807L)",
                "a.b",
                vec![Int(i32::MAX), Int(i32::MIN), Long(i64::MAX)],
            ),
            (
                "größe.prüfen$1(\"true\")",
                "größe.prüfen$1",
                vec![text("true")],
            ),
        ] {
            let found = parse(target);
            assert_eq!(
                (found.name(), found.arguments()),
                (name, &arguments[..]),
                "{target}"
            );
        }
        assert_eq!(parse("a.b.c.d(1)").bean(), "a.b.c");
        assert_eq!(parse("a.b.c.d(1)").method(), "d");
    }

    #[test]
    fn syntax_errors_report_column() {
        for (target, expected) in [
            (
                "",
                "column 1: found end of input, expected a name such as bean.method",
            ),
            (
                "run",
                "column 1: run has no method name; expected bean.method",
            ),
            ("a.", "column 3: found end of input, expected a name"),
            ("a..b", "column 3: found '.', expected a name"),
            ("a.1b", "column 3: found '1', expected a name"),
            ("a-b.c", "column 1: a has no method name"),
            ("a.b c", "column 5: found 'c', expected end of input"),
            ("a.b(1) x", "column 8: found 'x', expected end of input"),
            ("a.b(", "column 5: found end of input, expected an argument"),
            ("a.b(1", "column 6: found end of input, expected ',' or ')'"),
            ("a.b(1,)", "column 7: found ')', expected an argument"),
            ("a.b(,1)", "column 5: found ',', expected an argument"),
            ("a.b(1 2)", "column 7: found '2', expected ',' or ')'"),
            (
                "a.b(\"x)",
                "column 5: unterminated string: missing closing \"",
            ),
            ("é.b('x\\q')", "column 7: invalid escape"),
            ("a.b('\\u12')", "column 6: invalid escape"),
            ("a.b('\\ud83dx')", "column 6: invalid escape"),
            ("a.b('\\u+123')", "column 6: invalid escape"),
            ("a.b('x''y')", "column 8: found '\\'', expected ',' or ')'"),
            (
                "a.b(2147483648)",
                "column 5: 2147483648 does not fit into 32 bits; use 2147483648L",
            ),
            ("a.b(9223372036854775808L)", "does not fit into 64 bits"),
            ("a.b(1e999D)", "1e999D is larger than the largest double"),
            ("a.b(1.5)", "column 5: 1.5 has no type suffix; use 1.5D"),
            ("a.b(NaND)", "is not a valid argument"),
            ("a.b(infD)", "is not a valid argument"),
            ("a.b(+1)", "\"+1\" is not a valid argument"),
            (
                "a.b(null)",
                "\"null\" is not a valid argument; expected \"text\", true, false, 4, 4L or 4D",
            ),
            ("a.b(1l)", "\"1l\" is not a valid argument"),
        ] {
            let error = target.parse::<Invoke>().expect_err(target).to_string();
            assert!(error.contains(expected), "{target}: {error}");
        }
        let many = format!("a.b({})", vec!["1"; INVOKE_ARGS_MAX + 1].join(","));
        assert!(
            many.parse::<Invoke>()
                .unwrap_err()
                .what
                .contains("more than 64 arguments")
        );
        let long = format!("a.b('{}')", "x".repeat(INVOKE_BYTES_MAX));
        assert!(
            long.parse::<Invoke>()
                .unwrap_err()
                .what
                .contains("at most 4096")
        );
        let error = serde_json::from_str::<Invoke>("\"a.b(x)\"").unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("column 5: \"x\" is not a valid argument"),
            "{error}"
        );
    }

    fn argument() -> impl Strategy<Value = Argument> {
        let double = any::<f64>().prop_filter("finite", |double| double.is_finite());
        prop_oneof![
            any::<String>().prop_map(Argument::Text),
            "[\"'\\\\,()\u{0}-\u{1f}é😀]{0,9}".prop_map(Argument::Text),
            any::<bool>().prop_map(Argument::Bool),
            any::<i32>().prop_map(Argument::Int),
            any::<i64>().prop_map(Argument::Long),
            double.prop_map(Argument::Double),
        ]
    }

    proptest! {
        #![proptest_config(cases(500))]

        #[test]
        fn display_round_trips(
            name in "[a-zé_$][a-z0-9é_$]{0,5}(\\.[a-z_$][a-z0-9]{0,5}){1,3}",
            arguments in prop::collection::vec(argument(), 0..6),
        ) {
            let target = Invoke { name, arguments };
            let text = target.to_string();
            prop_assume!(text.len() <= INVOKE_BYTES_MAX);
            prop_assert_eq!(text.parse::<Invoke>(), Ok(target.clone()), "{}", text);
            let json = serde_json::to_string(&target).unwrap();
            prop_assert_eq!(serde_json::from_str::<Invoke>(&json).unwrap(), target);
        }

        #[test]
        fn parse_never_panics(text in "[a-c.(\"'\\\\ ,1L9D\\-eu0té)]{0,24}|.{0,40}") {
            if let Err(error) = text.parse::<Invoke>() {
                prop_assert!(error.column <= text.chars().count() + 1, "{}: {}", text, error);
            }
        }
    }
}
