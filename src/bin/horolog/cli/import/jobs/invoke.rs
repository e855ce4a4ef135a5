//! Converts the method-call strings of other schedulers, such as `demoTask.run('C:\new', 500l, 2d,
//! true)`, to horolog's syntax for calling a handler (an invoke target).
//!
//! They cannot be used unchanged, because those schedulers parse them differently: strings have no
//! escapes, the number suffixes `L` and `D` may be in either case, and anything else is read as an
//! integer.

use anyhow::{Result, anyhow};

use horolog::model::{Argument, Invoke};

/// Converts another scheduler's method-call string to horolog's syntax for calling a handler.
///
/// # Errors
/// Fails if the string is not a call of a bean or class method.
pub fn convert_invoke(legacy: &str) -> Result<String> {
    let legacy = legacy.trim();
    let (name, rest) = match legacy.split_once('(') {
        Some((name, rest)) => (
            name,
            rest.rsplit_once(')')
                .map_or(rest, |(arguments, _)| arguments),
        ),
        None => (legacy, ""),
    };
    let arguments = split_arguments(rest).into_iter().map(parse_argument);
    let arguments: Vec<String> = arguments
        .map(|argument| argument.map(|argument| argument.to_string()))
        .collect::<Result<_>>()?;
    let text = if arguments.is_empty() {
        name.trim().to_owned()
    } else {
        format!("{}({})", name.trim(), arguments.join(", "))
    };
    match text.parse::<Invoke>() {
        Ok(_) => Ok(text),
        Err(error) => Err(anyhow!(
            "{legacy:?} is not a call of a bean method: {error}"
        )),
    }
}

/// Splits an argument list at the commas outside quotes.
fn split_arguments(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut begin = 0;
    let mut quote = None;
    for (at, c) in text.char_indices() {
        match (c, quote) {
            ('\'' | '"', None) => quote = Some(c),
            (c, Some(open)) if c == open => quote = None,
            (',', None) => {
                parts.push(text[begin..at].trim());
                begin = at + 1;
            }
            _ => {}
        }
    }
    parts.push(text[begin..].trim());
    parts.retain(|part| !part.is_empty());
    parts
}

fn parse_argument(text: &str) -> Result<Argument> {
    let quoted = ['\'', '"'].into_iter();
    let quoted = quoted.filter_map(|mark| text.strip_prefix(mark)?.strip_suffix(mark));
    if let Some(text) = quoted.into_iter().next() {
        return Ok(Argument::Text(text.to_owned()));
    }
    let invalid = |_| anyhow!("the argument {text:?} is neither text nor a number");
    let invalid_number = |_| anyhow!("the argument {text:?} is not a number");
    let number = |marks: [char; 2]| text.strip_suffix(marks);
    match text {
        "true" | "TRUE" | "True" => Ok(Argument::Bool(true)),
        "false" | "FALSE" | "False" => Ok(Argument::Bool(false)),
        _ => match (number(['L', 'l']), number(['D', 'd'])) {
            (Some(long), _) => long.parse().map(Argument::Long).map_err(invalid),
            (_, Some(double)) => double.parse().map(Argument::Double).map_err(invalid_number),
            _ => text.parse().map(Argument::Int).map_err(invalid),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_legacy_invocations() {
        for (legacy, new) in [
            ("demoTask.demoNoParams", "demoTask.demoNoParams"),
            ("demoTask.run()", "demoTask.run"),
            (
                r"exportTask.run('C:\new\table')",
                r#"exportTask.run("C:\\new\\table")"#,
            ),
            ("syncTask.pull(500l, 2d)", "syncTask.pull(500L, 2.0D)"),
            ("syncTask.pull('a)');", r#"syncTask.pull("a)")"#),
            (
                "demoTask.all('a, \"b\"', true, 2000L, 316.50D, 100)",
                r#"demoTask.all("a, \"b\"", true, 2000L, 316.5D, 100)"#,
            ),
            ("com.shop.Report.run(\"x\")", "com.shop.Report.run(\"x\")"),
        ] {
            assert_eq!(convert_invoke(legacy).unwrap(), new, "{legacy}");
        }
        let argument = convert_invoke(r"a.b('C:\new\table')").unwrap();
        let argument = argument.parse::<Invoke>().unwrap();
        assert_eq!(
            argument.arguments()[0],
            Argument::Text(r"C:\new\table".into())
        );
        for bad in [
            "/notice/getMessage",
            "run",
            "a.b(x)",
            "a.b(99999999999)",
            "",
        ] {
            assert!(convert_invoke(bad).is_err(), "{bad}");
        }
    }
}
