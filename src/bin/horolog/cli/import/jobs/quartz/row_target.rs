//! Reads from a row of an application's job table what the job calls.

use anyhow::{Result, bail};
use serde_json::json;

use super::{CONTEXT_FIELD, QuartzTrigger, job_data};
use crate::cli::import::jobs::invoke::convert_invoke;
use crate::cli::import::jobs::job::{ImportedSchedule, JobOptions};
use horolog::bridge::sql::SqlRow;
use horolog::model::Argument;

/// The key under which JeecgBoot puts a row's parameter into the job data.
const PARAMETER_KEY: &str = "parameter";

pub enum RowTarget<'a> {
    /// A whole call, as in RuoYi.
    Call(&'a str),
    /// A method that takes the row's parameter if there is one, as in early RuoYi and renren.
    Method { receiver: &'a str, method: &'a str },
    /// A bean with a method `run(String)`, as in renren.
    Bean(&'a str),
    /// A Quartz job class, as in JeecgBoot.
    JobClass(&'a str),
}

impl<'a> RowTarget<'a> {
    pub fn of(row: &'a SqlRow) -> Option<RowTarget<'a>> {
        if let Some(call) = row.get("invoke_target") {
            return Some(RowTarget::Call(call));
        }
        let bean = row.get("bean_name");
        let class = row.get("job_class_name").map(str::trim);
        match row.get("method_name") {
            Some(method) => Some(RowTarget::Method {
                // Early RuoYi uses the job's name as the bean's.
                receiver: bean.or(class).or(row.get("job_name"))?,
                method,
            }),
            None => bean.map(RowTarget::Bean).or(class.map(RowTarget::JobClass)),
        }
    }
}

/// Sets the schedule's target and its `params`.
pub fn convert(
    row: &SqlRow,
    group: &str,
    trigger: Option<&QuartzTrigger>,
    schedule: &mut ImportedSchedule,
    options: &JobOptions,
) -> Result<()> {
    let parameter = row.get("method_params");
    let method_call = |receiver: &str, method: &str, argument: Option<&str>| {
        let call = convert_invoke(&format!("{}.{}", receiver.trim(), method.trim()))?;
        anyhow::Ok(match argument {
            Some(argument) => format!("{call}({})", Argument::Text(argument.to_owned())),
            None => call,
        })
    };
    let invoke = match RowTarget::of(row) {
        None => bail!("the row names nothing to call; see --column"),
        Some(RowTarget::Call(call)) => {
            if parameter.is_some() {
                schedule.differs(
                    "data",
                    "its parameter is dropped, because invoke_target is a whole call; see --column",
                );
            }
            convert_invoke(call)?
        }
        Some(RowTarget::Method { receiver, method }) => method_call(receiver, method, parameter)?,
        Some(RowTarget::Bean(bean)) => {
            if row.bytes("method_params").is_none() {
                schedule.differs("data", "its parameter is an empty string instead of null");
            }
            method_call(bean, "run", Some(row.text("method_params")))?
        }
        Some(RowTarget::JobClass(class)) => {
            set_job_data(row, group, trigger, schedule);
            method_call(class, "execute", None)?
        }
    };
    schedule.set_target(&invoke, None, options);
    Ok(())
}

/// Keeps the keys and data that Quartz has stored, except that the row's parameter takes precedence.
fn set_job_data(
    row: &SqlRow,
    group: &str,
    trigger: Option<&QuartzTrigger>,
    schedule: &mut ImportedSchedule,
) {
    match trigger.and_then(|trigger| Some((trigger.job?, trigger.row))) {
        Some((job, trigger)) => job_data::convert(job, trigger, schedule),
        None => {
            let name = row.get("trigger_name").unwrap_or(row.text("job_id"));
            let key = json!({ "group": group, "name": name });
            schedule.definition["params"] =
                json!({ CONTEXT_FIELD: { "job": key, "trigger": key } });
        }
    }
    if row.0.contains_key("method_params") {
        let parameter = row
            .bytes("method_params")
            .map(|_| row.text("method_params"));
        schedule.definition["params"][PARAMETER_KEY] = json!(parameter);
    }
}
