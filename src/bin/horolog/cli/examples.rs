//! Usage examples for each command's `--help`. They work against a cluster started by `horolog
//! dev`.

use clap::Command;

/// Each example is shown in the help of the command that it starts with, and of its parent
/// commands.
const EXAMPLES: &[&str] = &[
    "horolog dev",
    "horolog dev --demo",
    "horolog dev --dir data --nodes 1",
    "horolog serve --id 1 --dir data/1 --http 127.0.0.1:7400 --peer 127.0.0.1:7500",
    "horolog receiver",
    "horolog receiver --status 503 --every 2",
    "horolog bench baselines",
    "horolog task submit --app shop --id order-17 --delay 1h --url http://127.0.0.1:7450/hook",
    "horolog task submit --app shop --delay 5s --url http://127.0.0.1:7450/hook --body-json '{\"order\": 17}'",
    "horolog task submit --file task.json",
    "horolog task get shop order-17",
    "horolog task cancel shop order-17",
    "horolog task list --app shop --stage dead",
    "horolog task events shop order-17",
    "horolog task attempts shop order-17",
    "horolog task tail",
    "horolog task tail --app shop --kinds done,dead",
    "horolog task explain shop order-17",
    "horolog task explain --label order=17",
    "horolog task run shop order-17 --wait 10s",
    "horolog task done shop order-17",
    "horolog task done shop order-17 --failed --error 'out of stock'",
    "horolog task update shop order-17 --delay 3h",
    "horolog task update shop order-17 --set '{\"retry\": {\"attempts\": 5}}'",
    "horolog task retry shop order-17 --url https://shop.example/hook --wait 10s",
    "horolog task purge shop order-17",
    "horolog task bulk cancel --app shop --label order=17",
    "horolog task bulk run --app shop --stage dead --yes",
    "horolog task bulk purge --stage dead --label customer=7 --yes",
    "horolog task stats --app shop",
    "horolog shards list",
    "horolog shards create eu 12",
    "horolog shards delete eu",
    "horolog shards fill eu --window 5m",
    "horolog shards pop eu",
    "horolog shards locate eu shop order-17",
    "horolog schedule next '0 30 9 ? * MON-FRI' --zone Europe/Berlin",
    "horolog schedule next shop.report",
    "horolog schedule create shop.report --cron @daily --url http://127.0.0.1:7450/report",
    "horolog schedule get shop.report",
    "horolog schedule list --group shop",
    "horolog schedule update shop.report --every 5m --dry-run",
    "horolog schedule update shop.report --cron '0 3 * * *' --clear every,label.team",
    "horolog schedule export --group shop",
    "horolog schedule apply schedules.json --prune --dry-run",
    "horolog schedule apply schedules/ extra.json --expand-env",
    "horolog schedule pause shop.report --reason holidays",
    "horolog schedule resume shop.report",
    "horolog schedule delete shop.report",
    "horolog schedule run shop.report",
    "horolog schedule backfill shop.report --from 2026-01-01T00:00:00Z --to 2026-01-08T00:00:00Z",
    "horolog schedule history shop.report",
    "horolog schedule revert shop.report 1",
    "horolog schedule fires shop.report --outcome missed",
    "horolog schedule runs --schedule shop.report",
    "horolog schedule forecast --span 1h",
    "horolog schedule tz-diff",
    "horolog schedule bulk pause --group shop --dry-run",
    "horolog calendar create holidays --date 12-25,12-26 --weekday SUN --zone Europe/Berlin",
    "horolog calendar create deploys --freeze 2027-06-01T12:00:00Z/2027-06-03T06:00:00Z",
    "horolog calendar list",
    "horolog calendar get holidays",
    "horolog calendar update holidays --date 01-01,12-25,12-26 --zone Europe/Berlin",
    "horolog calendar add holidays --date 2027-10-01..2027-10-07 --working-day 2027-10-09",
    "horolog calendar import holidays holidays.ics --dry-run",
    "horolog calendar remove-dates holidays 2020-01-01..2025-12-31",
    "horolog calendar put holidays --date 12-25,12-26",
    "horolog calendar delete deploys",
    "horolog calendar history holidays",
    "horolog calendar revert holidays 1",
    "horolog audit",
    "horolog audit --schedule shop.report --from 2026-01-01T00:00:00Z",
    "horolog top",
    "horolog top --once --server http://127.0.0.1:7401",
    "horolog cluster status",
    "horolog cluster targets",
    "horolog cluster add 4 127.0.0.1:7503",
    "horolog cluster remove 4",
    "horolog cluster replace 3 4 127.0.0.1:7503",
    "horolog cluster transfer-leader 2",
    "horolog cluster certs --dir certs --nodes 3",
    "horolog cluster drain 2",
    "horolog cluster drain 2 --undo",
    "horolog cluster timing balanced",
    "horolog cluster schedule-limits --per-app 50000 --app reminders=1500000",
    "horolog cluster check",
    "horolog cluster run checkpoint",
    "horolog backup save /backups/today",
    "horolog backup save /backups/today --dir data/1",
    "horolog backup check /backups/today --deep",
    "horolog backup restore /backups/today --dir data/1",
    "horolog backup resume shop --pace 100/s",
    "horolog app pause shop --reason maintenance",
    "horolog app resume shop",
    "horolog app list",
    "horolog app settings shop --done-on-202 true",
    "horolog app key create shop --retire 1d",
    "horolog app key list shop",
    "horolog app key delete shop 8d7c2e95f1a0",
    "horolog endpoint set shop hooks --url http://127.0.0.1:7450/ --rate 50/s --concurrency 4",
    "horolog endpoint get shop hooks",
    "horolog endpoint list shop",
    "horolog endpoint set shop hooks --key-label order --key-ordered --success 202",
    "horolog endpoint set shop hooks --header-env x-api-key=API_KEY",
    "horolog endpoint pause shop hooks --reason maintenance",
    "horolog endpoint resume shop hooks",
    "horolog endpoint delete shop hooks",
    "horolog notification set shop on-call --failures 3 --backlog-age 10m --url http://127.0.0.1:7450/alerts",
    "horolog notification get shop on-call",
    "horolog notification list",
    "horolog notification test shop on-call",
    "horolog notification delete shop on-call",
    "horolog sign --secret-file secret body.json > headers",
    "horolog verify --secret-file secret --headers headers body.json",
    "horolog bridge list",
    "horolog bridge pause orders --reason maintenance",
    "horolog bridge resume orders",
    "horolog queue list",
    "horolog queue workers",
    "horolog queue get mail",
    "horolog queue update mail --concurrency 200 --rate 500/s --key-concurrency 2",
    "horolog queue pause mail --key customer-7 --reason migration",
    "horolog queue resume mail --key customer-7",
    "horolog token create ci --role manage --apps shop",
    "horolog token list",
    "horolog token delete ci",
    "horolog bridge seek outcomes oldest",
    "horolog bridge delete-offset orders",
    "horolog bridge check horolog.toml",
    "horolog bridge create horolog.toml --print",
    "horolog import tasks.ndjson --state done.txt --rejects rejected.ndjson",
    "horolog import --quartz mysql://reader@db/quartz --jobs sys_job --zone Asia/Shanghai --dry-run",
    "horolog log get data/1",
    "horolog log export data/1 --from 1 --to 1000",
    "horolog log verify data/1",
    "horolog log convert data/1",
    "horolog recover data/1",
    "horolog completions bash > ~/.local/share/bash-completion/completions/horolog",
    "horolog completions zsh",
    "horolog manual man",
];

/// Maximum number of examples in the help of a command that has subcommands.
const GROUP_EXAMPLES_MAX: usize = 3;

/// Shown at the end of the top-level help.
const FIRST_STEPS: &str = "\
First steps:
  horolog dev --demo
  horolog dev
  horolog task submit --app shop --delay 5s --url http://127.0.0.1:7450/
  horolog task list --app shop";

/// Adds the examples to the help of the program and all its subcommands.
pub fn add_to_help(program: Command) -> Command {
    let name = program.get_name().to_owned();
    with_examples(program, &name).after_help(FIRST_STEPS)
}

fn with_examples(command: Command, path: &str) -> Command {
    let command = command.mut_subcommands(|inner| {
        let path = format!("{path} {}", inner.get_name());
        with_examples(inner, &path)
    });
    let limit = if command.has_subcommands() {
        GROUP_EXAMPLES_MAX
    } else {
        EXAMPLES.len()
    };
    let examples: Vec<&str> = examples_for(path).take(limit).collect();
    command.after_help(format!("Examples:\n  {}", examples.join("\n  ")))
}

fn examples_for(path: &str) -> impl Iterator<Item = &'static str> {
    let matches_path = move |line: &&'static str| {
        let rest = line.strip_prefix(path);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    EXAMPLES.iter().copied().filter(matches_path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    /// Splits a command line into words, with just enough shell syntax for the examples.
    fn words(line: &str) -> Vec<String> {
        let line = line.split(" > ").next().unwrap();
        let mut words = Vec::new();
        for (n, part) in line.split('\'').enumerate() {
            match n % 2 {
                0 => words.extend(part.split_whitespace().map(str::to_owned)),
                _ => words.push(part.to_owned()),
            }
        }
        words
    }

    fn collect_missing_examples(command: &Command, path: &str, missing: &mut Vec<String>) {
        if !command.has_subcommands() && examples_for(path).next().is_none() {
            missing.push(path.to_owned());
        }
        for inner in command.get_subcommands() {
            collect_missing_examples(inner, &format!("{path} {}", inner.get_name()), missing);
        }
    }

    #[test]
    fn every_command_has_a_valid_example() {
        let program = super::super::Cli::command();
        let mut missing = Vec::new();
        collect_missing_examples(&program, "horolog", &mut missing);
        assert_eq!(missing, [""; 0], "these commands need a line in EXAMPLES");
        let first = FIRST_STEPS.lines().skip(1).map(str::trim);
        for line in EXAMPLES.iter().copied().chain(first) {
            let parsed = add_to_help(program.clone()).try_get_matches_from(words(line));
            assert!(parsed.is_ok(), "{line}: {}", parsed.unwrap_err());
        }
        let mut program = add_to_help(program);
        let task = program.find_subcommand_mut("task").unwrap();
        let help = task.find_subcommand_mut("get").unwrap().render_help();
        assert!(
            help.to_string()
                .contains("\n  horolog task get shop order-17")
        );
    }
}
