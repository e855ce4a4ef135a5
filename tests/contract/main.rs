//! Contract tests for the external interface. Each test talks to the real binary over a socket, or
//! runs it as a command, and checks the result.
//!
//! Tests share one node where possible and are isolated by using different applications. A scripted
//! receiver in this process acts as the webhook target.
#![allow(clippy::disallowed_methods)] // reason: a black-box test lives in real time

use horolog_test_support as support;

mod cli_helpers;
mod task_helpers;

mod api_tls;
mod archived_history;
mod async_completion;
mod backpressure;
mod batch_submit;
mod bulk_actions;
mod calendar_files;
mod calendars;
mod cli_commands;
mod cli_log;
mod cli_output;
mod cli_time_input;
mod cli_top;
mod cli_updates;
mod consumer_shard_sets;
mod dead_letters;
mod dev_cluster;
mod doc_examples;
mod endpoint_api;
mod endpoint_delivery;
mod endpoint_oauth2;
mod endpoint_secrets;
mod follow_ups;
mod guards;
mod helm_helpers;
mod helm_recovery;
mod helm_upgrade_loop;
mod helm_values;
mod input_formats;
mod isolated_tokens;
mod legacy_routes;
mod list_tasks;
mod maintenance_jobs;
mod malformed_requests;
mod many_flows;
mod memo_limits;
mod monitoring;
mod notification_targets;
mod notifications;
mod openapi_constraints;
#[cfg(feature = "otlp")]
mod otlp_spans;
mod package_scripts;
mod preconditions;
mod queue_order;
mod queues;
mod recovery;
mod release_script;
mod reports;
mod round_trip;
mod schedule_apply_inputs;
mod schedule_definitions;
mod schedule_files;
mod schedule_health;
mod schedule_import_fields;
mod schedule_options;
mod schedule_previews;
mod schedule_updates;
mod scoped_tokens;
mod secret_headers;
mod shared_submits;
mod status_endpoints;
mod submit_task;
mod systemd_unit;
mod task_changes;
mod task_history;
mod task_import;
mod token_client;
mod token_revocation;
mod tokens;
mod trace_context;
mod tutorial;
mod upsert;
mod watchdog;
mod web_console;
mod web_console_actions;
mod web_console_calendars;
mod web_console_display;
mod web_console_forms;
mod web_console_health;
mod web_console_helpers;
mod webhook_delivery;
mod webhook_signatures;
mod work_items;
