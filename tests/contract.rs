//! Contract tests for the external interface. Each test talks to the real binary over a socket, or
//! runs it as a command, and checks the result.
//!
//! Tests share one node where possible and are isolated by using different applications. A scripted
//! receiver in this process acts as the webhook target.
#![allow(clippy::disallowed_methods)] // reason: a black-box test lives in real time

mod support;

mod contract {
    pub mod task_helpers;

    mod alerts_and_helm_chart;
    mod api_model_round_trip;
    mod api_tls;
    mod app_restricted_tokens;
    mod archived_history;
    mod async_completion;
    mod auth_and_ssrf_guard;
    mod backpressure;
    mod batch_submit;
    mod bearer_token_client_helper;
    mod bulk_actions;
    mod calendar_files;
    mod calendars;
    mod cancel_and_update;
    mod chains_and_groups;
    mod cli_commands;
    mod cli_inspect_log;
    mod cli_output;
    mod cli_top_command;
    mod consumer_shard_sets;
    mod dead_letters;
    mod dev_cluster;
    mod doc_examples;
    mod endpoint_api;
    mod endpoint_delivery;
    mod endpoint_helpers;
    mod endpoint_oauth2;
    mod endpoint_secrets;
    mod error_and_lateness_reports;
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
    mod metadata_limits;
    mod notification_targets;
    mod notifications;
    mod openapi_constraints;
    #[cfg(feature = "otlp")]
    mod otlp_spans;
    mod package_scripts;
    mod queue_order;
    mod queues;
    mod release_script;
    mod resumable_task_import;
    mod schedule_definitions;
    mod schedule_files;
    mod schedule_import_fields;
    mod schedule_options;
    mod schedule_preview_and_placement;
    mod schedule_updates;
    mod secret_header_origin_binding;
    mod status_endpoints;
    mod submit_task;
    mod systemd_unit;
    mod task_history;
    mod token_revocation;
    mod tokens;
    mod trace_context;
    mod tutorial;
    mod upsert;
    mod web_console;
    mod web_console_actions;
    mod web_console_display;
    mod web_console_forms;
    mod web_console_helpers;
    mod webhook_delivery;
    mod webhook_signatures;
    mod work_items;
}
