//! The flags of `horolog notification set`, and how they change a rule's settings.

use anyhow::{Context as _, Result, bail};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::path::PathBuf;

use crate::cli::flags::clear::Clearing::{Entries, Headers, Remove, Required, Reset};
use crate::cli::flags::clear::{CLEAR_HELP, Clearable, Cleared};
use crate::cli::flags::time::normalize_time;
use crate::cli::input::{parse_pairs, read_input};
use horolog::api::RawObject;
use horolog::model::{Clock as _, Span, Time};
use horolog::node::SystemClock;

/// The value that removes a setting.
const NONE: &str = "none";

const CLEARABLE: Clearable = Clearable(&[
    ("failures", Remove(&["failures", "count_retries"])),
    ("count-by", Reset("count_by", r#""target""#)),
    ("count-retries", Remove(&["count_retries"])),
    ("no-success-for", Remove(&["no_success_for"])),
    ("backlog-age", Remove(&["backlog_age"])),
    ("schedule", Remove(&["schedule"])),
    ("label", Entries("labels")),
    ("cooldown", Remove(&["cooldown"])),
    ("remind-every", Remove(&["remind_every"])),
    ("mute", Remove(&["muted_until"])),
    ("url", Required("a rule needs a URL")),
    ("header", Headers(&["headers"])),
    ("body", Remove(&["body"])),
    ("rate", Reset("rate", r#""20/m""#)),
    ("signature", Remove(&["signature"])),
    ("signature-secret-file", Remove(&["signature"])),
    ("console-url", Remove(&["console_url"])),
]);

#[derive(Debug, clap::Args)]
pub struct NotificationFlags {
    #[arg(long, value_name = "FLAG,…", value_delimiter = ',', value_parser = CLEARABLE, help = CLEAR_HELP)]
    pub clear: Vec<Cleared>,

    /// Notify after this many dead tasks in a row.
    #[arg(long, value_name = "COUNT", help_heading = "Conditions")]
    failures: Option<String>,
    /// Count for each schedule and target, as a new rule does, or only for each schedule.
    #[arg(long, value_parser = ["target", "schedule"], help_heading = "Conditions")]
    count_by: Option<String>,
    /// Also count failed attempts that will be retried.
    #[arg(long, value_name = "BOOL", help_heading = "Conditions")]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    count_retries: Option<bool>,
    /// Notify if nothing has succeeded for this long, such as 25h.
    #[arg(long, value_name = "DURATION", help_heading = "Conditions")]
    no_success_for: Option<String>,
    /// Notify if a task has been due for this long without starting.
    #[arg(long, value_name = "DURATION", help_heading = "Conditions")]
    backlog_age: Option<String>,
    /// Watch only the runs of this schedule.
    #[arg(long, value_name = "ID", help_heading = "Conditions")]
    schedule: Option<String>,
    /// Watch only the tasks with this label. Repeatable; replaces all stored labels.
    #[arg(long, value_name = "KEY=VALUE", help_heading = "Conditions")]
    label: Vec<String>,
    /// The minimum time from an alert to its recovery.
    #[arg(long, value_name = "DURATION", help_heading = "Conditions")]
    cooldown: Option<String>,
    /// Repeat the notification of an alert at this interval while it fires.
    #[arg(long, value_name = "DURATION", help_heading = "Conditions")]
    remind_every: Option<String>,
    /// Fire no alert for this long, such as 2h, or until this timestamp.
    #[arg(long, value_name = "DURATION|TIME", value_parser = normalize_time, help_heading = "Conditions")]
    mute: Option<String>,

    /// The URL that receives the notifications.
    #[arg(long, help_heading = "Webhook")]
    url: Option<String>,
    /// A request header. Repeatable; replaces all stored headers.
    #[arg(long, value_name = "NAME: VALUE", help_heading = "Webhook")]
    header: Vec<String>,
    /// A JSON template for the body, such as '{"text": "{{text}}"}'.
    #[arg(long, value_name = "JSON", help_heading = "Webhook")]
    body: Option<String>,
    /// The most notifications that the URL gets; 20/m for a new rule.
    #[arg(long, help_heading = "Webhook")]
    rate: Option<String>,
    /// Sign requests as this chat bot requires.
    #[arg(long, value_name = "BOT", value_parser = ["dingtalk", "feishu", NONE], help_heading = "Webhook")]
    #[arg(requires_ifs = [("dingtalk", "signature_secret_file"), ("feishu", "signature_secret_file")])]
    signature: Option<String>,
    /// File with the bot's signing secret; `-` for standard input.
    #[arg(
        long,
        value_name = "FILE",
        requires = "signature",
        help_heading = "Webhook"
    )]
    signature_secret_file: Option<PathBuf>,
    /// The console's address, for links. A new rule defaults to --server.
    #[arg(long, value_name = "URL", help_heading = "Webhook")]
    console_url: Option<String>,
}

impl NotificationFlags {
    /// Changes `settings`, and returns the names of the fields that flags were given for.
    pub fn apply(&self, settings: &mut RawObject<'_>) -> Result<Vec<&'static str>> {
        let mut given = Vec::new();
        for (field, values) in [
            ("failures", self.failures.as_slice()),
            ("no_success_for", self.no_success_for.as_slice()),
            ("backlog_age", self.backlog_age.as_slice()),
            ("schedule", self.schedule.as_slice()),
            ("labels", &self.label),
            ("cooldown", self.cooldown.as_slice()),
            ("count_by", self.count_by.as_slice()),
            ("remind_every", self.remind_every.as_slice()),
            ("muted_until", self.mute.as_slice()),
            ("rate", self.rate.as_slice()),
            ("url", self.url.as_slice()),
            ("headers", &self.header),
            ("body", self.body.as_slice()),
            ("console_url", self.console_url.as_slice()),
        ] {
            match values {
                [] => continue,
                // A rule keeps a rate that is omitted, so `none` is left to the server to reject.
                [only] if only == NONE && field != "rate" => settings.remove(field),
                _ => settings.put(field, to_json(field, values)?),
            }
            given.push(field);
        }
        if let Some(count_retries) = self.count_retries {
            settings.put("count_retries", count_retries.to_string());
            given.push("count_retries");
        }
        if let Some(scheme) = &self.signature {
            match self
                .signature_secret_file
                .as_ref()
                .filter(|_| scheme != NONE)
            {
                Some(file) => {
                    let secret = String::from_utf8(read_input(file)?).ok();
                    let secret = secret.context("--signature-secret-file is not UTF-8 text")?;
                    let signature = json!({ "scheme": scheme, "secret": secret.trim() });
                    settings.put("signature", signature.to_string());
                }
                None => settings.remove("signature"),
            }
            given.push("signature");
        }
        Ok(given)
    }
}

/// `values` must not be empty.
fn to_json(field: &str, values: &[String]) -> Result<String> {
    let text = values[0].as_str();
    Ok(match field {
        "failures" => text
            .parse::<u32>()
            .context("--failures: expected a number or `none`")?
            .to_string(),
        // A bare number would be milliseconds.
        "muted_until" if text.contains(char::is_alphabetic) && Span::parse(text).is_ok() => {
            let now = SystemClock::default().wall();
            json!(now.plus(Span::parse(text).unwrap_or_default())).to_string()
        }
        "muted_until" if text.parse::<u64>().is_ok() && Time::parse(text).is_err() => bail!(
            "--mute {text} has no unit; write {text}s for seconds, or a time such as \
             2030-01-31T09:30:00Z"
        ),
        "labels" => json!(parse_pairs("--label", '=', values)?).to_string(),
        "headers" => json!(parse_pairs("--header", ':', values)?).to_string(),
        "body" => serde_json::from_str::<&RawValue>(text)
            .context("--body is not JSON")?
            .to_string(),
        _ => Value::from(text).to_string(),
    })
}
