//! Checks that the commands, flags and arguments in the binary's help are compatible with the
//! release.
//!
//! Released names that the help no longer lists are tried out, because they may be hidden aliases.
//! Every invocation ends in `-h`, so no command ever runs.

use clap::builder::PossibleValue;
use clap::{Arg, ArgAction, Command};

use crate::interface_compatibility_rules::{Item, REQUIRED, assert_compatible, breaking_changes};
use crate::support::node_process::binary;

/// A function that runs the CLI with the given arguments plus `-h`, and returns the help text or
/// the usage error.
type Help<'a> = &'a dyn Fn(&[&str]) -> Result<String, String>;

/// Builds the tree of flags, arguments and subcommands of the CLI command `path` from its help
/// text. Returns `None` if there is no such command.
fn describe(help: Help<'_>, path: &[&str], released: &Item) -> Option<Item> {
    let (mut command, mut subcommands) = parse_help(&help(path).ok()?);
    let flags = command.children.clone();
    for (name, old) in &released.children {
        match name.starts_with(['-', '<']) {
            true => probe_argument(help, path, (name, old), &mut command),
            false if !subcommands.contains(name) => subcommands.push(name.clone()),
            false => {}
        }
    }
    for name in subcommands.iter().filter(|name| *name != "help") {
        let old = released.children.get(name).cloned().unwrap_or_default();
        let Some(mut subcommand) = describe(help, &[path, &[name.as_str()]].concat(), &old) else {
            continue;
        };
        // Global flags are recorded once, on the command that declares them.
        let inherited = |(flag, item)| subcommand.children.get(flag) == Some(item);
        if !flags.is_empty() && flags.iter().all(inherited) {
            subcommand.add("inherits");
            subcommand
                .children
                .retain(|flag, _| !flags.contains_key(flag) || old.children.contains_key(flag));
        }
        *command.child(name) = subcommand;
    }
    Some(command)
}

/// Tries out a flag or value that the previous release had, and adds it to `command` if the CLI
/// still accepts it.
fn probe_argument(help: Help<'_>, path: &[&str], (name, old): (&str, &Item), command: &mut Item) {
    let probe = |argument: &str| help(&[path, &[argument]].concat());
    let is_flag = name.starts_with('-');
    if is_flag && !command.children.contains_key(name) {
        // Misuse the flag on purpose: the error for a missing or superfluous value reveals the
        // flag's canonical name.
        let misuse = if old.has("switch") {
            format!("{name}=x")
        } else {
            name.to_owned()
        };
        let error = probe(&misuse).err().unwrap_or_default();
        let Some((_, rest)) = error.split_once(" for '") else {
            return;
        };
        let canonical = rest.split([' ', '\'']).next().unwrap();
        let flag = command.children.get(canonical).unwrap_or(old).clone();
        command.child(canonical).attributes.remove(REQUIRED);
        *command.child(name) = flag;
    }
    let Some(argument) = command.children.get_mut(name) else {
        return;
    };
    for value in old.values("choice") {
        let choice = format!("choice={value}");
        let usage = if is_flag {
            format!("{name}={value}")
        } else {
            value.to_owned()
        };
        if !argument.has(&choice) && probe(&usage).is_ok() {
            argument.add(choice);
        }
    }
}

/// Parses a help text into the command's arguments and the names of its subcommands.
fn parse_help(text: &str) -> (Item, Vec<String>) {
    let usage = text
        .lines()
        .find(|line| line.starts_with("Usage:"))
        .unwrap();
    let mut command = Item::default();
    let mut subcommands = Vec::new();
    let mut position = 0;
    for (section, entry) in help_entries(text) {
        let (syntax, about) = entry.split_once("  ").unwrap_or((&entry, ""));
        let about = Vec::from_iter(about.split_whitespace()).join(" ");
        let note = |label: &str| {
            let (_, rest) = about.split_once(&format!("[{label}: "))?;
            rest.split(']').next()
        };
        let list = |label| note(label).into_iter().flat_map(|list| list.split(", "));
        let words: Vec<&str> = syntax.split([' ', ',']).collect();
        let argument = match (section, words.iter().find(|word| word.starts_with("--"))) {
            ("Commands:", _) => {
                subcommands.extend(
                    list("alias")
                        .chain(list("aliases"))
                        .chain([syntax])
                        .map(str::to_owned),
                );
                continue;
            }
            ("Arguments:", _) => {
                position += 1;
                let argument = command.child(&format!("<{position}>"));
                if syntax.starts_with('<') {
                    argument.add(REQUIRED);
                }
                argument
            }
            (_, Some(&long)) if syntax.starts_with('-') && long != "--help" => {
                let flag = command.child(long);
                flag.add(if syntax.contains('<') {
                    "value"
                } else {
                    "switch"
                });
                if words[0] != long {
                    flag.add(words[0]);
                }
                if usage.split(' ').any(|word| word == long) {
                    flag.add(REQUIRED);
                }
                flag
            }
            _ => continue,
        };
        if syntax.ends_with("...") {
            argument.add("repeated");
        }
        for (label, key) in [
            ("default", "default"),
            ("env", "env"),
            ("possible values", "choice"),
        ] {
            for value in list(label) {
                argument.add(format!("{key}={}", value.trim_end_matches('=')));
            }
        }
    }
    (command, subcommands)
}

/// The indented entries of a help text with their headings, each joined into one line.
fn help_entries(text: &str) -> Vec<(&str, String)> {
    let mut entries = Vec::<(&str, String)>::new();
    let mut section = "";
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let content = line.trim_start();
        match (line.len() - content.len(), entries.last_mut()) {
            (0, _) => section = line,
            _ if section == "Examples:" => {}
            (7.., Some((_, entry))) => entry.push_str(line),
            _ => entries.push((section, content.to_owned())),
        }
    }
    entries
}

#[test]
fn command_line_is_compatible() {
    let help = |args: &[&str]| {
        // Pass `-h` twice, in case a flag takes the first one as its value.
        let output = binary()
            .args(args)
            .args(["-h", "-h"])
            .env("NO_COLOR", "1")
            .output()
            .unwrap();
        if output.status.success() {
            Ok(String::from_utf8(output.stdout).unwrap())
        } else {
            Err(String::from_utf8(output.stderr).unwrap())
        }
    };
    assert_compatible("cli", |released| describe(&help, &[], released).unwrap());
}

#[test]
fn detects_breaking_changes_only() {
    let flag = |name: &'static str| Arg::new(name).long(name);
    let make = || {
        Command::new("make")
            .arg(flag("role").required(true).value_parser(["read"]))
            .arg(flag("days").default_value("7"))
            .arg(flag("wide").action(ArgAction::SetTrue))
    };
    let surface = |subcommand: Command, released: &Item| {
        let program = Command::new("p").subcommand(subcommand);
        let help = |args: &[&str]| {
            let args = [&["p"], args, &["-h", "-h"]].concat();
            let error = program.clone().try_get_matches_from(args).unwrap_err();
            if error.use_stderr() {
                Err(error.to_string())
            } else {
                Ok(error.to_string())
            }
        };
        describe(&help, &[], released).unwrap()
    };
    let old = surface(make(), &Item::default());
    let edit = |name: &str, change: fn(Arg) -> Arg| make().mut_arg(name, change);
    #[rustfmt::skip]
    let cases = [
        (make().about("Reworded").arg(flag("new")), ""),
        (make().name("create").alias("make"), ""),
        (edit("role", |a| a.long("kind").alias("role")), ""),
        (edit("days", |a| a.long("ttl").visible_alias("days")), ""),
        (edit("wide", |a| a.long("full").alias("wide")), ""),
        (edit("role", |a| a.value_parser([PossibleValue::new("viewer").alias("read")])), ""),
        (edit("role", |a| a.required(false)), ""),
        (make().name("create"), "make was removed"),
        (edit("days", |a| a.long("ttl")), "make --days was removed"),
        (edit("wide", |a| a.long("full")), "make --wide was removed"),
        (edit("days", |a| a.default_value("8")), "make --days lost `default=7`"),
        (edit("wide", |a| a.action(ArgAction::Set)), "make --wide lost `switch`"),
        (edit("role", |a| a.value_parser(["viewer"])), "make --role lost `choice=read`"),
        (make().arg(flag("new").required(true)), "make --new is new and required"),
        (make().arg(Arg::new("file").required(true)), "make <1> is new and required"),
    ];
    for (n, (new, expected)) in cases.into_iter().enumerate() {
        assert_eq!(
            breaking_changes(&old, &surface(new, &old)).join("; "),
            expected,
            "case {n}"
        );
    }
}
