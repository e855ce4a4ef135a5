//! The isolation check: random workloads and receivers on simulated time.
//!
//! `ISOLATION_SEEDS=10000` sets the number of seeds for the isolation rule, and the other checks run
//! a fixed share of that. `ISOLATION_SEED=17` replays one seed and prints its requests per second.

// The models run on tokio's simulated clock, and the seeds come from the environment.
#![allow(clippy::disallowed_methods)]

mod broken_connections;
mod case;
mod cluster;
mod counted_places;
mod crowding;
mod event_loop;
mod failover;
mod floods;
mod full_queue;
mod handover;
mod host;
mod keyed_overload;
mod listen_queue;
mod long_jobs;
mod long_queue;
mod miscounted_places;
mod neighbours;
mod offloading;
mod ordered_keys;
mod own_limits;
mod protection;
mod quick_pool;
mod random_errors;
mod receiver;
mod second_mailing;
mod shared_class;
mod shared_limits;
mod slow_pool;
mod slow_rejections;
mod tenants;
mod turns;
mod unequal_backends;
mod workload;

use case::{Case, Urls, Verdict};
use horolog_test_support::number_from_env;

const SEEDS_DEFAULT: u64 = 200;

/// Runs `check` with `percent` of the seeds, and fails with all that break a rule.
fn check_seeds(percent: u64, check: fn(&mut Case) -> Verdict) {
    let is_replay = std::env::var_os("ISOLATION_SEED").is_some();
    let first = number_from_env("ISOLATION_SEED", 1);
    let count = if is_replay {
        1
    } else {
        (number_from_env("ISOLATION_SEEDS", SEEDS_DEFAULT) * percent).div_ceil(100)
    };

    let mut failed = Vec::new();
    for seed in first..first + count {
        let mut case = Case::new(seed, is_replay);
        if let Err(breach) = check(&mut case) {
            println!("seed {seed}: {breach}\n  {:?}", case.last_workload.unwrap());
            failed.push(seed);
        }
    }
    assert!(
        failed.is_empty(),
        "{} of {count} seeds failed: {failed:?}",
        failed.len()
    );
}

/// Runs `check` with seeds that reach a situation that is too rare for a short run.
fn replay_seeds(seeds: &[u64], check: fn(&mut Case) -> Verdict) {
    for seed in seeds {
        if let Err(breach) = check(&mut Case::new(*seed, false)) {
            panic!("seed {seed}: {breach}");
        }
    }
}

#[test]
fn neighbours_do_not_delay_healthy_tasks() {
    check_seeds(60, neighbours::check_other_scopes);
}

/// In these seeds, keys with quick and with slow jobs make their path seem to have a queue.
#[test]
fn key_that_is_on_time_is_not_limited_for_the_latency_of_others() {
    replay_seeds(
        &[1441, 2020, 2367, 5263, 5887],
        neighbours::check_other_scopes,
    );
    replay_seeds(&[103, 132, 490], neighbours::check_failing_majority);
}

#[test]
fn healthy_path_is_not_blamed_with_a_failing_majority() {
    check_seeds(5, neighbours::check_failing_majority);
}

#[test]
fn slow_path_leaves_slots_for_the_others() {
    check_seeds(5, neighbours::check_slow_neighbour);
}

#[test]
fn failing_tasks_do_not_stop_their_path() {
    check_seeds(30, neighbours::check_same_scope);
}

#[test]
fn tenants_of_one_path_class_do_not_delay_each_other() {
    check_seeds(20, neighbours::check_other_tenants);
}

/// In these seeds, a few tenants fail for long before a healthy one of their class sends anything.
#[test]
fn path_class_forgets_the_failures_of_tenants_that_have_left_it() {
    replay_seeds(
        &[142, 1013, 1225, 1317, 1401, 1537, 1697, 1909, 1957, 1982],
        neighbours::check_other_tenants,
    );
}

#[test]
fn tenants_that_are_down_do_not_throttle_their_path_class() {
    check_seeds(5, tenants::check_down_tenants);
}

#[test]
fn tenants_with_names_do_not_delay_those_that_share_their_path_class() {
    check_seeds(4, tenants::check_named_tenants);
}

#[test]
fn quiet_tenant_does_not_wait_for_a_mailing_to_several_others() {
    check_seeds(6, tenants::check_mailing_to_several_tenants);
}

#[test]
fn new_tenants_get_past_those_that_are_down() {
    check_seeds(3, tenants::check_new_tenants);
}

#[test]
fn later_tasks_do_not_keep_the_backlogs_of_tenants_together() {
    check_seeds(3, tenants::check_backlogs_beside_later_tasks);
}

#[test]
fn new_tenant_gets_past_a_few_that_are_down() {
    check_seeds(3, tenants::check_first_task_of_a_tenant);
}

#[test]
fn tenant_that_is_queued_among_failing_ones_gets_a_probe() {
    check_seeds(3, tenants::check_task_among_failing_tenants);
}

#[test]
fn tenants_recover_together_from_a_blocked_thread() {
    let check = |case: &mut Case| {
        case.urls = Urls::PerTenant(30);
        event_loop::check_blocked_thread(case)
    };
    check_seeds(4, check);
    replay_seeds(&[72], check);
}

#[test]
fn tenants_that_hang_are_still_suspect_when_they_are_set_apart() {
    check_seeds(1, |case| {
        case.urls = Urls::PerTenant(30);
        neighbours::check_many_hanging(case)
    });
}

#[test]
fn tenants_at_their_limit_do_not_slow_the_rest_of_their_class() {
    check_seeds(4, |case| {
        case.urls = Urls::PerTenant(30);
        neighbours::check_limited_tenant(case)
    });
}

#[test]
fn mailing_to_many_tenants_with_broken_backends_stays_together() {
    replay_seeds(&[2], |case| {
        case.urls = Urls::PerTenant(30);
        slow_rejections::check_broken_backends(case)
    });
}

/// In these seeds, a tenant is rejected for long because the others have filled the queue.
#[test]
fn tenants_that_keep_each_other_out_lose_no_tasks() {
    replay_seeds(
        &[40, 90, 96, 111],
        shared_class::check_mailing_from_one_node,
    );
}

/// A node that takes attempts from a busy one must not treat each order as a new path either.
#[test]
fn urls_that_are_used_once_share_the_slots_of_their_class() {
    check_seeds(3, |case| {
        case.urls = Urls::PerTask;
        long_jobs::check_unexpected_jobs(case)
    });
}

#[test]
fn outage_of_one_tenant_kills_few_of_its_tasks() {
    check_seeds(3, tenants::check_outage_of_one_tenant);
}

#[test]
fn tenant_does_not_wait_behind_a_backlog_on_disk() {
    check_seeds(2, tenants::check_large_backlog);
}

#[test]
fn tenants_take_turns_at_the_rate_of_their_endpoint() {
    check_seeds(2, tenants::check_endpoint_rate);
}

#[test]
fn backlog_of_different_urls_leaves_credit_for_other_paths() {
    check_seeds(1, tenants::check_backlog_of_different_urls);
}

#[test]
fn retries_get_past_those_of_a_tenant_that_is_down() {
    check_seeds(2, shared_class::check_retries_beside_a_down_tenant);
}

#[test]
fn quick_tasks_do_not_hide_the_overload_of_their_path_class() {
    check_seeds(4, shared_class::check_mailing_from_one_node);
}

#[test]
fn slow_retries_are_throttled_beside_quick_tasks() {
    check_seeds(2, shared_class::check_retries_beside_many_quick_tasks);
}

#[test]
fn tenants_that_other_nodes_keep_busy_lose_no_tasks() {
    check_seeds(3, shared_class::check_mailing_from_three_nodes);
}

#[test]
fn paths_that_are_down_take_turns_to_probe() {
    check_seeds(4, neighbours::check_recovery_of_one_path);
}

#[test]
fn recovered_path_leaves_its_failing_neighbours_behind() {
    check_seeds(5, neighbours::check_recovery);
}

#[test]
fn overloaded_receiver_works_at_its_capacity() {
    check_seeds(10, protection::check_overload);
}

/// These seeds reach a rate limit that looks like a queue, mistaken releases and a standing queue, which
/// are too rare for a short run.
#[test]
fn rare_overloads_are_handled() {
    replay_seeds(&[36, 315, 541], protection::check_overload);
}

/// In this seed, the nodes take a shared queue of over half the timeout for slow tasks most easily.
#[test]
fn standing_queue_is_not_taken_for_slow_tasks() {
    assert_eq!(
        event_loop::check_blocked_thread(&mut Case::new(86, false)),
        Ok(())
    );
}

#[test]
fn brief_spike_does_not_hold_the_retries_of_a_batch() {
    check_seeds(4, random_errors::check_batch_after_spike);
}

#[test]
fn throttle_ends_if_it_does_not_help() {
    check_seeds(5, protection::check_random_rejections);
}

#[test]
fn outage_spares_the_receiver_and_its_tasks() {
    check_seeds(10, protection::check_outage);
}

#[test]
fn tasks_end_if_their_receiver_is_gone() {
    check_seeds(5, protection::check_gone);
}

#[test]
fn refused_node_kills_no_task() {
    check_seeds(5, protection::check_refused_node);
}

#[test]
fn busy_neighbours_do_not_keep_tasks_on_a_refused_node() {
    check_seeds(2, protection::check_refused_node_among_busy_ones);
}

#[test]
fn retries_do_not_multiply_a_mild_overload() {
    check_seeds(2, protection::check_mild_overload);
}

#[test]
fn restart_delays_tasks_only_briefly() {
    check_seeds(2, protection::check_restart);
}

#[test]
fn nodes_do_not_all_take_themselves_for_refused() {
    check_seeds(2, protection::check_failing_first_attempts);
}

#[test]
fn low_rate_limit_is_followed() {
    check_seeds(2, protection::check_low_rate_limit);
}

#[test]
fn healthy_tasks_get_past_a_failing_burst() {
    check_seeds(3, neighbours::check_failing_burst);
}

#[test]
fn held_retries_never_crowd_out_untried_tasks() {
    check_seeds(2, neighbours::check_lasting_failures);
}

#[test]
fn limited_tenant_does_not_slow_the_majority() {
    check_seeds(4, neighbours::check_limited_tenant);
}

#[test]
fn broken_backends_are_not_taken_for_overload() {
    check_seeds(1, protection::check_broken_backends);
}

#[test]
fn quota_per_minute_is_used_up() {
    check_seeds(2, protection::check_quota_per_minute);
}

#[test]
fn path_recovers_beside_failing_retries() {
    check_seeds(4, neighbours::check_aftermath);
}

#[test]
fn high_rate_limit_is_not_taken_for_chance() {
    check_seeds(2, protection::check_high_rate_limit);
}

#[test]
fn hanging_retries_yield_to_first_attempts() {
    check_seeds(1, neighbours::check_many_hanging);
}

#[test]
fn mailing_uses_a_rate_limit_with_few_rejections() {
    check_seeds(2, protection::check_mailing);
}

#[test]
fn slow_receiver_gets_its_full_rate_after_hanging() {
    check_seeds(4, protection::check_slow_receiver_hanging);
}

#[test]
fn receiver_that_slows_down_works_at_its_new_capacity() {
    check_seeds(2, protection::check_slowdown);
}

#[test]
fn slow_tasks_are_not_taken_for_a_queue() {
    check_seeds(1, protection::check_slower_tasks_after_hang);
}

#[test]
fn applications_do_not_share_a_rate_limit() {
    check_seeds(1, neighbours::check_limited_applications);
}

#[test]
fn dispersed_overload_is_throttled() {
    check_seeds(1, protection::check_dispersed_overload);
}

#[test]
fn nodes_settle_near_a_shared_rate_limit() {
    check_seeds(1, protection::check_rate_limit_settles);
}

#[test]
fn blocked_event_loop_keeps_working() {
    check_seeds(2, event_loop::check_blocking_backlog);
}

#[test]
fn blocked_event_loop_serves_every_node() {
    check_seeds(2, event_loop::check_shared_accept_queue);
}

#[test]
fn blocked_thread_is_not_flooded_again() {
    check_seeds(4, event_loop::check_blocked_thread);
}

#[test]
fn hanging_burst_does_not_limit_the_connections_of_others() {
    check_seeds(10, event_loop::check_hanging_burst);
}

#[test]
fn limit_on_connections_ends_with_its_cause() {
    check_seeds(2, event_loop::check_aftermath);
}

#[test]
fn several_slow_paths_leave_slots_for_a_quicker_one() {
    check_seeds(5, long_jobs::check_several_slow_paths);
}

#[test]
fn quick_path_costs_long_jobs_no_slots() {
    check_seeds(1, long_jobs::check_second_wave);
}

#[test]
fn long_job_does_not_block_a_path_that_has_hung() {
    check_seeds(5, long_jobs::check_job_after_hang);
}

#[test]
fn long_jobs_do_not_fill_a_limit_on_connections() {
    check_seeds(1, long_jobs::check_jobs_on_blocked_loop);
}

#[test]
fn outage_is_rarely_probed_with_last_attempts() {
    check_seeds(1, protection::check_outage_with_two_attempts);
}

#[test]
fn paths_that_turn_slow_leave_a_slot_for_a_quick_one() {
    check_seeds(3, long_jobs::check_unexpected_jobs);
}

#[test]
fn queue_of_a_blocked_thread_stays_short() {
    check_seeds(1, event_loop::check_queue_stays_short);
}

#[test]
fn many_paths_do_not_take_the_share_of_a_single_one() {
    check_seeds(3, long_jobs::check_share_beside_many_paths);
}

#[test]
fn new_path_gets_a_slot_in_a_busy_application() {
    check_seeds(3, long_jobs::check_new_path);
}

#[test]
fn paths_do_not_reserve_slots_against_themselves() {
    check_seeds(2, long_jobs::check_varying_latency);
}

#[test]
fn random_errors_do_not_wear_the_rate_down() {
    check_seeds(2, random_errors::check_busy_path);
}

#[test]
fn random_errors_do_not_hold_first_attempts_or_retries() {
    check_seeds(2, random_errors::check_many_paths);
}

#[test]
fn failover_during_an_outage_spares_last_retries() {
    check_seeds(4, failover::check_inherited_last_retries);
}

#[test]
fn long_jobs_on_many_paths_leave_a_busy_path_its_slots() {
    check_seeds(3, long_jobs::check_long_jobs_on_many_paths);
}

#[test]
fn long_jobs_of_many_applications_leave_a_quick_path_a_slot() {
    check_seeds(3, long_jobs::check_long_jobs_of_many_applications);
}

#[test]
fn partial_recovery_releases_first_attempts() {
    check_seeds(2, random_errors::check_partial_recovery);
}

#[test]
fn inherited_long_jobs_start_soon_after_an_outage() {
    check_seeds(3, failover::check_inherited_long_jobs);
}

#[test]
fn inherited_last_retries_let_other_attempts_probe() {
    check_seeds(2, failover::check_cheaper_probes);
}

#[test]
fn failover_kills_no_task_if_others_have_attempts_to_spare() {
    check_seeds(2, failover::check_inherited_cheaper_probes);
}

#[test]
fn tasks_near_their_timeout_are_not_taken_for_a_queue() {
    check_seeds(1, protection::check_tasks_near_timeout_after_hang);
}

#[test]
fn new_long_jobs_start_on_time_after_an_outage() {
    check_seeds(3, long_jobs::check_long_jobs_after_outage);
}

#[test]
fn inherited_last_retries_are_not_all_spent_on_a_hang() {
    check_seeds(2, failover::check_hang_after_failover);
}

#[test]
fn slow_pool_works_near_its_capacity() {
    check_seeds(6, slow_pool::check_capacity);
}

#[test]
fn random_hangs_are_not_taken_for_a_full_pool() {
    check_seeds(4, slow_pool::check_random_hangs);
}

#[test]
fn slow_jobs_of_different_lengths_regain_their_concurrency() {
    check_seeds(2, slow_pool::check_second_hang);
}

#[test]
fn long_jobs_catch_up_after_a_deploy_has_killed_them() {
    check_seeds(6, broken_connections::check_killed_jobs);
}

#[test]
fn receiver_that_drops_its_queue_is_throttled() {
    check_seeds(4, broken_connections::check_dropped_queue);
}

#[test]
fn full_queue_is_throttled_before_tasks_die() {
    check_seeds(4, full_queue::check_mild_overload);
}

#[test]
fn broken_backends_are_not_taken_for_a_full_queue() {
    check_seeds(4, full_queue::check_broken_backends);
}

#[test]
fn rare_errors_after_a_slowdown_are_not_taken_for_a_full_queue() {
    check_seeds(2, full_queue::check_slowdown_with_rare_errors);
}

#[test]
fn limit_for_a_full_queue_ends_if_it_does_not_help() {
    check_seeds(2, full_queue::check_slowdown_with_many_errors);
}

#[test]
fn sudden_slowdown_is_not_taken_for_a_full_queue() {
    check_seeds(2, full_queue::check_sudden_slowdown);
}

#[test]
fn sudden_overload_kills_few_tasks() {
    check_seeds(2, full_queue::check_sudden_overload);
}

#[test]
fn lasting_errors_do_not_wear_down_the_limit_for_a_full_queue() {
    check_seeds(2, full_queue::check_slowdown_with_lasting_errors);
}

#[test]
fn pool_stays_busy_in_a_lasting_overload() {
    check_seeds(1, slow_pool::check_lasting_overload);
}

#[test]
fn queue_that_is_full_from_the_start_is_throttled() {
    check_seeds(4, full_queue::check_overload_from_the_start);
}

#[test]
fn mailing_to_a_pool_with_a_queue_is_delivered() {
    check_seeds(2, full_queue::check_mailing);
}

#[test]
fn lower_concurrency_is_tried_only_if_it_may_save_tasks() {
    check_seeds(4, full_queue::check_errors_without_a_trial);
}

#[test]
fn futile_trials_of_a_lower_concurrency_become_rare() {
    check_seeds(1, full_queue::check_futile_trials);
}

#[test]
fn quick_tasks_beside_long_jobs_are_not_taken_for_a_full_queue() {
    check_seeds(2, full_queue::check_errors_among_mixed_jobs);
}

#[test]
fn bad_deploy_kills_few_tasks() {
    check_seeds(3, full_queue::check_bad_deploy);
}

#[test]
fn mailing_of_slow_jobs_does_not_spend_its_attempts_on_a_full_queue() {
    check_seeds(4, full_queue::check_slow_mailing);
}

#[test]
fn small_mailing_of_slow_jobs_is_delivered() {
    check_seeds(2, full_queue::check_small_mailing);
}

#[test]
fn repeated_flood_reveals_a_full_queue() {
    check_seeds(2, floods::check_mailing_from_three_nodes);
}

#[test]
fn limit_for_a_full_queue_leaves_out_rejected_requests() {
    check_seeds(2, floods::check_interleaved_mailing);
}

#[test]
fn mailing_of_uneven_jobs_is_delivered() {
    check_seeds(1, floods::check_mailing_of_uneven_jobs);
}

#[test]
fn retries_keep_the_limit_for_a_full_queue_from_growing() {
    check_seeds(1, floods::check_mailing_of_retries);
}

#[test]
fn pool_with_a_short_queue_stays_busy() {
    check_seeds(2, floods::check_mailing_to_a_short_queue);
}

#[test]
fn chance_runs_of_rejections_are_not_taken_for_floods() {
    check_seeds(2, floods::check_single_attempts_to_broken_backends);
}

#[test]
fn broken_backends_do_not_hold_the_last_retries_of_a_mailing() {
    check_seeds(2, floods::check_mailing_to_broken_backends);
}

#[test]
fn bad_tasks_do_not_keep_the_last_retries_of_a_busy_path_waiting() {
    check_seeds(3, floods::check_last_retries_among_bad_tasks);
}

#[test]
fn brief_errors_at_a_cold_start_are_not_taken_for_a_full_queue() {
    check_seeds(2, full_queue::check_errors_at_a_cold_start);
}

#[test]
fn backlog_of_an_outage_does_not_die_in_a_full_queue() {
    check_seeds(4, floods::check_restart_of_a_pool);
}

#[test]
fn batches_to_broken_backends_are_not_taken_for_floods() {
    check_seeds(2, floods::check_batches_to_broken_backends);
}

#[test]
fn outage_is_no_reason_to_try_a_lower_concurrency() {
    check_seeds(5, floods::check_broken_backends_after_an_outage);
}

#[test]
fn crowded_receiver_costs_no_attempts() {
    check_seeds(2, crowding::check_long_mailing_beside_orders);
}

#[test]
fn ordered_keys_do_not_overrun_a_small_pool() {
    check_seeds(3, floods::check_ordered_keys_to_a_small_pool);
}

#[test]
fn node_with_little_of_a_rate_limit_does_not_flood_it_again() {
    check_seeds(3, floods::check_slow_mailing_to_a_low_rate_limit);
}

#[test]
fn restart_does_not_stall_a_burst_to_broken_backends() {
    check_seeds(3, floods::check_burst_to_broken_backends);
}

#[test]
fn restart_kills_few_tasks_with_a_single_attempt() {
    check_seeds(2, floods::check_restart_during_a_mailing_without_retries);
}

#[test]
fn mailing_to_one_tenant_loses_no_tasks() {
    check_seeds(2, floods::check_mailing_to_one_tenant);
}

#[test]
fn slow_jobs_do_not_keep_flooding_a_rate_limit() {
    check_seeds(2, floods::check_slow_mailing_to_a_rate_limit);
}

#[test]
fn burst_kills_no_tasks_of_other_paths() {
    check_seeds(3, crowding::check_orders_at_the_start_of_a_mailing);
}

#[test]
fn limit_for_a_full_queue_does_not_outgrow_other_paths() {
    check_seeds(4, crowding::check_orders_beside_mailings);
}

/// This check makes many runs, so one seed is enough.
#[test]
fn mailing_leaves_room_in_a_small_pool() {
    assert_eq!(
        crowding::check_orders_in_a_small_pool(&mut Case::new(1, false)),
        Ok(())
    );
}

#[test]
fn mailing_does_not_shut_out_a_repaired_path() {
    check_seeds(4, crowding::check_recovery_during_a_mailing);
}

#[test]
fn bad_tasks_of_another_path_do_not_slow_a_mailing() {
    check_seeds(4, crowding::check_mailing_beside_bad_tasks);
}

#[test]
fn crowded_receiver_does_not_lengthen_the_backoff() {
    check_seeds(2, crowding::check_mailing_with_a_steep_backoff);
}

#[test]
fn rejections_under_a_throttle_cost_no_attempts() {
    check_seeds(1, crowding::check_long_mailing_without_retries);
}

#[test]
fn full_listen_queue_costs_no_attempts() {
    check_seeds(4, listen_queue::check_attempts);
}

#[test]
fn burst_leaves_room_in_a_short_listen_queue() {
    check_seeds(2, listen_queue::check_room_for_other_paths);
}

#[test]
fn silent_host_is_not_taken_for_a_full_listen_queue() {
    check_seeds(4, listen_queue::check_silent_host);
}

#[test]
fn dead_backend_is_not_taken_for_a_full_listen_queue() {
    check_seeds(4, listen_queue::check_dead_backend);
}

#[test]
fn small_burst_does_not_die_in_a_full_queue() {
    check_seeds(4, crowding::check_small_burst);
}

#[test]
fn stray_successes_do_not_excuse_bad_tasks() {
    check_seeds(1, crowding::check_bad_tasks_among_stray_errors);
}

#[test]
fn crowding_ends_soon_after_an_outage() {
    check_seeds(2, crowding::check_bad_task_after_an_outage);
}

#[test]
fn inherited_retries_do_not_die_in_a_crowd() {
    check_seeds(6, crowding::check_failover_during_a_mailing);

    // In these seeds, first attempts are rejected while the last retries wait for them to probe.
    replay_seeds(&[32, 56], crowding::check_failover_during_a_mailing);
}

#[test]
fn few_single_attempts_die_in_a_full_queue() {
    check_seeds(3, crowding::check_quick_mailing_without_retries);
}

#[test]
fn rejections_cost_no_attempts_while_retries_succeed() {
    check_seeds(1, crowding::check_mild_rejections);
}

#[test]
fn bad_tasks_get_only_their_attempts() {
    check_seeds(3, crowding::check_bad_tasks);
}

#[test]
fn bad_tasks_end_although_their_receiver_is_crowded() {
    check_seeds(1, crowding::check_bad_tasks_in_a_crowd);
}

#[test]
fn crowd_does_not_excuse_a_path_that_is_down() {
    check_seeds(1, crowding::check_dead_path_beside_a_crowd);
}

#[test]
fn mailing_hands_places_to_tasks_with_a_single_attempt() {
    check_seeds(4, handover::check_single_attempts);
}

#[test]
fn batch_gets_through_a_pool_that_a_mailing_fills() {
    check_seeds(4, handover::check_batch);
}

#[test]
fn mailing_within_its_endpoints_limit_hands_over_places() {
    check_seeds(3, handover::check_mailing_within_its_limit);
}

#[test]
fn quick_jobs_keep_a_pool_without_a_queue_busy() {
    check_seeds(3, quick_pool::check_quick_jobs);
}

#[test]
fn repaired_path_catches_up_during_a_mailing() {
    check_seeds(10, handover::check_catching_up);
}

#[test]
fn places_cost_nothing_if_the_paths_share_no_pool() {
    check_seeds(6, handover::check_separate_pools);
}

#[test]
fn ordered_key_does_not_keep_waiting_for_places() {
    check_seeds(3, handover::check_ordered_key);
}

#[test]
fn orders_take_turns_under_a_rate_limit_without_burst() {
    check_seeds(4, turns::check_limit_without_burst);
}

#[test]
fn ordered_keys_take_turns_under_a_rate_limit() {
    check_seeds(4, turns::check_ordered_keys);
}

#[test]
fn busy_path_gets_turns_that_have_a_token() {
    check_seeds(3, turns::check_busy_orders);
}

#[test]
fn slow_jobs_do_not_keep_exceeding_a_rate_limit() {
    check_seeds(3, turns::check_slow_jobs);
}

#[test]
fn orders_take_turns_at_an_endpoints_rate() {
    check_seeds(3, turns::check_endpoint_rate);
}

#[test]
fn healthy_endpoint_keeps_all_its_turns() {
    check_seeds(2, turns::check_healthy_endpoint);
}

#[test]
fn errors_by_chance_cost_an_endpoint_few_turns() {
    check_seeds(1, turns::check_errors_by_chance);
}

#[test]
fn busy_path_does_not_wait_for_the_turns_of_a_slower_one() {
    check_seeds(2, turns::check_busy_path_with_its_own_limit);
}

#[test]
fn batches_with_their_own_limit_take_no_turns() {
    check_seeds(2, turns::check_batches_with_their_own_limit);
}

#[test]
fn orders_do_not_wait_for_rare_turns() {
    check_seeds(2, turns::check_rare_turns);
}

#[test]
fn tenants_do_not_wait_for_each_others_turns() {
    check_seeds(2, turns::check_tenant_with_quota);
}

#[test]
fn quick_jobs_keep_a_pool_busy_beside_orders() {
    check_seeds(2, quick_pool::check_quick_jobs_beside_orders);
}

#[test]
fn pool_that_shrinks_is_not_flooded() {
    check_seeds(3, quick_pool::check_shrinking_pool);
}

#[test]
fn pool_with_broken_backends_is_not_flooded() {
    check_seeds(3, quick_pool::check_pool_with_errors);
}

#[test]
fn strict_rate_limit_is_not_taken_for_a_pool() {
    check_seeds(4, quick_pool::check_rate_limit_is_no_pool);
}

#[test]
fn rate_soon_reaches_the_capacity_of_a_pool() {
    check_seeds(4, quick_pool::check_time_to_capacity);
}

#[test]
fn batches_of_orders_are_handed_places() {
    check_seeds(3, handover::check_orders_in_batches);
}

#[test]
fn cluster_keeps_a_large_pool_busy_beside_orders() {
    check_seeds(1, handover::check_large_pool_in_a_cluster);
}

#[test]
fn cluster_makes_no_room_for_bad_tasks() {
    check_seeds(1, handover::check_bad_tasks_in_a_cluster);
}

#[test]
fn short_timeouts_get_through_a_full_listen_queue() {
    check_seeds(3, listen_queue::check_short_timeout);
}

#[test]
fn nodes_share_a_full_listen_queue() {
    assert_eq!(
        listen_queue::check_three_nodes(&mut Case::new(1, false)),
        Ok(())
    );
}

#[test]
fn batches_get_the_counted_places_of_a_pool() {
    check_seeds(1, counted_places::check_batches);
}

#[test]
fn batches_get_places_beside_an_endpoint() {
    check_seeds(1, counted_places::check_batches_beside_an_endpoint);
}

#[test]
fn endpoint_leaves_places_for_other_nodes() {
    check_seeds(1, counted_places::check_endpoint_in_a_cluster);
}

#[test]
fn batches_with_their_own_workers_await_no_places() {
    check_seeds(1, counted_places::check_batches_with_their_own_workers);
}

#[test]
fn failing_path_does_not_delay_the_tenants_of_an_endpoint() {
    check_seeds(4, miscounted_places::check_tenants_beside_a_failing_path);
}

#[test]
fn failing_path_takes_no_places_from_a_healthy_endpoint() {
    check_seeds(4, miscounted_places::check_mailing_beside_a_failing_path);
}

#[test]
fn broken_path_takes_no_places_from_an_endpoint_with_stray_errors() {
    check_seeds(
        2,
        miscounted_places::check_stray_errors_beside_a_broken_path,
    );
}

#[test]
fn flaky_path_takes_no_places_from_an_endpoint_with_stray_errors() {
    check_seeds(2, miscounted_places::check_stray_errors_beside_a_flaky_path);
}

#[test]
fn backlog_resumes_when_an_order_frees_the_only_worker() {
    check_seeds(2, miscounted_places::check_single_worker);
}

#[test]
fn outage_does_not_make_a_backlog_wait_for_long_jobs() {
    check_seeds(4, miscounted_places::check_outage_during_long_jobs);
}

#[test]
fn outage_takes_no_turns_from_an_endpoint() {
    check_seeds(4, miscounted_places::check_outage_at_an_endpoint_rate);
}

#[test]
fn pool_that_answers_429_is_kept_busy() {
    check_seeds(1, counted_places::check_pool_that_answers_429);
}

#[test]
fn tenants_reach_their_unequal_rate_limits() {
    check_seeds(1, own_limits::check_unequal_limits);
}

#[test]
fn many_tenants_reach_their_low_rate_limits() {
    check_seeds(1, own_limits::check_low_limits);
}

#[test]
fn tenants_use_their_own_limits_on_concurrency() {
    check_seeds(2, own_limits::check_limits_on_concurrency);
}

#[test]
fn empty_quotas_do_not_hold_other_tenants() {
    check_seeds(4, own_limits::check_empty_quotas);
}

#[test]
fn empty_quotas_do_not_slow_a_new_tenant() {
    check_seeds(2, own_limits::check_new_tenant_beside_empty_quotas);
}

#[test]
fn stray_429s_do_not_limit_a_busy_tenant() {
    check_seeds(2, own_limits::check_stray_rejections);
}

#[test]
fn tenants_that_share_a_rate_limit_do_not_flood_it() {
    check_seeds(1, own_limits::check_shared_limit);
}

#[test]
fn shared_rate_limit_is_seldom_exceeded() {
    check_seeds(2, own_limits::check_light_tenant);
}

#[test]
fn tenants_with_one_request_a_second_do_not_hold_a_faster_one() {
    check_seeds(2, own_limits::check_slow_tenants);
}

#[test]
fn pool_behind_a_busy_thread_is_throttled() {
    check_seeds(3, slow_rejections::check_busy_thread);
}

#[test]
fn nodes_try_a_lower_rate_together() {
    check_seeds(1, slow_rejections::check_busy_thread_in_a_cluster);
}

#[test]
fn distant_pool_is_throttled() {
    check_seeds(2, slow_rejections::check_distant_pool);
}

#[test]
fn trials_cost_a_mailing_to_broken_backends_little() {
    check_seeds(1, slow_rejections::check_broken_backends);
}

#[test]
fn short_bursts_get_no_trial() {
    check_seeds(1, slow_rejections::check_bursts_to_broken_backends);
}

#[test]
fn light_tenant_with_its_own_limit_hardly_slows_a_faster_one() {
    check_seeds(2, own_limits::check_limited_light_tenant);
}

#[test]
fn tenants_get_similar_shares_of_one_rate_limit() {
    check_seeds(2, own_limits::check_shares_of_a_limit);
}

#[test]
fn light_tenant_goes_first_at_a_shared_throttle() {
    check_seeds(2, own_limits::check_turns_of_a_light_tenant);
}

#[test]
fn tenants_with_less_than_one_request_a_second_do_not_starve_each_other() {
    check_seeds(2, own_limits::check_long_intervals);
}

#[test]
fn joint_rate_does_not_hold_a_later_backlog() {
    check_seeds(2, own_limits::check_later_backlog);
}

#[test]
fn healthy_tasks_do_not_take_the_turns_of_their_tenants_retries() {
    check_seeds(3, own_limits::check_retries_of_a_busy_tenant);
}

#[test]
fn busy_tenants_give_turns_to_a_light_one() {
    check_seeds(2, shared_limits::check_light_tenant);
}

#[test]
fn light_tenant_with_slow_jobs_keeps_up() {
    check_seeds(1, shared_limits::check_slow_jobs);
}

#[test]
fn tenants_without_quota_do_not_drain_a_shared_rate() {
    check_seeds(1, shared_limits::check_later_tenants_without_quota);
}

#[test]
fn stray_429s_do_not_put_a_tenant_under_a_shared_limit() {
    check_seeds(1, shared_limits::check_exempt_tenant);
}

#[test]
fn shared_limit_does_not_hold_a_tenant_with_a_higher_one() {
    check_seeds(1, shared_limits::check_later_tenant_with_a_high_limit);
}

#[test]
fn tenants_do_not_collide_at_a_strict_limit() {
    check_seeds(2, shared_limits::check_strict_limit);
}

#[test]
fn single_backlog_uses_most_of_a_limit_without_a_burst() {
    check_seeds(2, shared_limits::check_single_backlog_at_strict_limit);
}

#[test]
fn joint_rate_ends_if_the_limits_are_separate() {
    check_seeds(2, own_limits::check_few_unequal_limits);
}

#[test]
fn joint_rate_leaves_faster_tenants_their_lead() {
    check_seeds(2, own_limits::check_small_leads);
}

#[test]
fn rate_limit_of_a_cold_receiver_is_not_flooded() {
    check_seeds(2, shared_limits::check_cold_receiver);
}

#[test]
fn gain_of_the_others_does_not_hide_that_a_tenant_is_held() {
    check_seeds(2, own_limits::check_lead_beside_strict_limits);
}

#[test]
fn long_jobs_get_no_joint_rate() {
    check_seeds(1, own_limits::check_unequal_limits_with_long_jobs);
}

/// In this seed, the slow 429s of one key look like those of a full pool.
#[test]
fn failing_key_does_not_make_its_path_wait_for_places() {
    assert_eq!(
        neighbours::check_other_scopes(&mut Case::new(434, false)),
        Ok(())
    );
}

#[test]
fn ordered_backlogs_share_a_rate_limit_with_a_light_key() {
    check_seeds(2, ordered_keys::check_shared_limit);
}

#[test]
fn ordered_backlogs_follow_their_own_rate_limits() {
    check_seeds(2, ordered_keys::check_own_limits);
}

#[test]
fn stray_429s_do_not_throttle_ordered_backlogs() {
    check_seeds(2, ordered_keys::check_stray_rejections);
}

#[test]
fn orders_do_not_wait_behind_a_mailing_in_the_receivers_queue() {
    check_seeds(5, long_queue::check_shared_workers);
}

#[test]
fn node_that_finds_the_receivers_queue_full_shortens_it_too() {
    check_seeds(2, long_queue::check_late_nodes);
}

#[test]
fn backlog_takes_over_the_workers_of_one_that_has_ended() {
    check_seeds(2, long_queue::check_mailing_that_outlasts_another);
}

#[test]
fn receiver_that_only_gets_slower_keeps_its_concurrency() {
    check_seeds(2, long_queue::check_slower_receiver);
}

#[test]
fn single_orders_are_not_rejected_beside_a_mailing() {
    check_seeds(2, counted_places::check_single_orders);
}

/// In these seeds, the quick path is slow enough for a cut while new connections still time out.
#[test]
fn blocked_event_loop_keeps_its_connections_in_use() {
    replay_seeds(&[40, 195], event_loop::check_blocking_backlog);
}

#[test]
fn nodes_seldom_overflow_a_pool_that_other_paths_use() {
    check_seeds(1, counted_places::check_overflows_in_a_cluster);
}

#[test]
fn limit_for_a_long_queue_ends_when_the_receiver_only_gets_slower() {
    check_seeds(4, long_queue::check_receiver_that_gets_slower_later);
}

#[test]
fn mailing_with_many_keys_keeps_the_receivers_queue_short() {
    check_seeds(2, long_queue::check_mailing_with_many_keys);
    replay_seeds(&[5], long_queue::check_mailing_with_many_keys);
}

#[test]
fn key_that_hangs_does_not_fill_the_limit_for_a_long_queue() {
    check_seeds(2, long_queue::check_key_that_hangs);
}

#[test]
fn keys_that_are_on_time_are_limited_if_they_overload_their_receiver() {
    check_seeds(4, keyed_overload::check_steady_overload);
}

#[test]
fn stream_of_new_keys_does_not_escape_the_limit() {
    check_seeds(3, keyed_overload::check_mailing_sorted_by_key);
}

#[test]
fn mailing_that_speeds_up_gradually_does_not_time_out() {
    check_seeds(3, unequal_backends::check_gradual_growth);
}

#[test]
fn known_tenants_do_not_flood_a_rate_limit_that_they_share() {
    check_seeds(1, tenants::check_known_tenants_at_a_shared_limit);
}

#[test]
fn one_quick_reply_does_not_leave_workers_idle() {
    check_seeds(2, long_queue::check_misleading_quick_reply);
}

#[test]
fn burst_is_not_topped_up_while_the_queue_is_longer_than_the_timeout() {
    check_seeds(3, long_queue::check_queue_longer_than_timeout);
    replay_seeds(&[21], long_queue::check_queue_longer_than_timeout);
}

#[test]
fn orders_do_not_wait_in_the_queue_of_the_weakest_backend() {
    check_seeds(3, unequal_backends::check_orders);
    replay_seeds(&[10, 12, 20], unequal_backends::check_orders);
}

#[test]
fn timeouts_at_the_weakest_backend_come_to_an_end() {
    check_seeds(4, unequal_backends::check_timeouts);
    replay_seeds(&[26, 38], unequal_backends::check_timeouts);
}

#[test]
fn varied_jobs_and_hanging_tasks_are_not_taken_for_a_weak_backend() {
    check_seeds(6, unequal_backends::check_varied_jobs);
    replay_seeds(&[58], unequal_backends::check_varied_jobs);
}

#[test]
fn backlog_soon_regains_its_speed_after_a_brief_hang() {
    check_seeds(2, unequal_backends::check_brief_hang);
}

#[test]
fn jobs_near_their_timeout_keep_most_of_their_concurrency() {
    check_seeds(3, unequal_backends::check_jobs_near_timeout);
}

#[test]
fn mailing_with_a_quick_reply_keeps_the_receivers_queue_short() {
    check_seeds(2, long_queue::check_mailing_with_quick_replies);
}

#[test]
fn orders_that_are_slow_by_themselves_do_not_slow_a_mailing() {
    check_seeds(3, long_queue::check_slow_orders);
}

#[test]
fn weak_backend_that_gets_fewer_requests_has_a_short_queue_too() {
    check_seeds(2, unequal_backends::check_least_connections);
}

#[test]
fn cluster_is_cut_before_the_weakest_backend_times_out() {
    check_seeds(3, unequal_backends::check_first_timeouts);
}

#[test]
fn backlog_that_grows_slowly_is_kept_from_timing_out_at_the_weakest_backend() {
    check_seeds(3, unequal_backends::check_growing_backlog);
    replay_seeds(&[20, 22, 27], unequal_backends::check_growing_backlog);
}

#[test]
fn long_queue_is_noticed_on_a_path_that_has_been_used_before() {
    check_seeds(2, long_queue::check_second_mailing);
}

#[test]
fn quick_tasks_before_slow_ones_are_not_taken_for_a_long_queue() {
    check_seeds(3, long_queue::check_quick_tasks_before_slow_ones);
}

#[test]
fn orders_that_are_sometimes_slow_do_not_leave_workers_idle() {
    check_seeds(3, long_queue::check_orders_that_are_sometimes_slow);
}

#[test]
fn nodes_shorten_a_long_queue_together() {
    check_seeds(2, long_queue::check_cluster_with_new_orders);
}

#[test]
fn nodes_shorten_the_queue_of_the_weakest_backend_together() {
    check_seeds(2, unequal_backends::check_orders_in_a_cluster);
}

#[test]
fn long_queue_at_one_sidecar_does_not_limit_the_other_nodes() {
    check_seeds(1, long_queue::check_sidecars);
}

#[test]
fn queue_of_the_weakest_backend_stays_short_during_a_long_mailing() {
    check_seeds(1, unequal_backends::check_long_mailing);
}

#[test]
fn timeouts_of_one_node_do_not_limit_the_others() {
    check_seeds(2, long_queue::check_node_whose_requests_hang);
}

#[test]
fn slower_mailing_does_not_flood_a_long_queue() {
    check_seeds(3, second_mailing::check_slower_mailing);
}

#[test]
fn slowly_submitted_mailing_does_not_flood_a_long_queue() {
    let check = second_mailing::check_mailing_that_is_submitted_slowly;
    check_seeds(2, check);
    replay_seeds(&[14], check);
}

#[test]
fn mailing_with_workers_of_its_own_is_not_held_for_a_long_queue() {
    check_seeds(2, second_mailing::check_mailing_with_workers_of_its_own);
}

#[test]
fn batch_with_workers_of_its_own_is_on_time_beside_a_long_queue() {
    check_seeds(3, second_mailing::check_batch_with_workers_of_its_own);
}

#[test]
fn node_outgrows_the_limit_for_the_long_queue_at_a_weaker_sidecar() {
    check_seeds(1, long_queue::check_unequal_sidecars);
}

#[test]
fn idle_nodes_help_one_whose_sidecar_has_a_long_queue() {
    check_seeds(2, offloading::check_idle_nodes_help);
}

#[test]
fn node_without_shards_does_not_fill_a_long_queue() {
    check_seeds(2, offloading::check_spare_node);
}

#[test]
fn busy_nodes_offer_each_other_few_attempts() {
    check_seeds(2, offloading::check_busy_nodes);
}

#[test]
fn slow_jobs_keep_their_workers_busy_once_the_first_timeouts_are_over() {
    check_seeds(2, long_queue::check_slow_jobs_after_timeouts);
    replay_seeds(&[11, 57], long_queue::check_slow_jobs_after_timeouts);
}

#[test]
fn slow_jobs_keep_their_concurrency_although_the_longest_time_out() {
    check_seeds(4, long_queue::check_slow_jobs_of_which_a_few_time_out);
}

#[test]
fn small_mailing_does_not_flood_a_long_queue() {
    check_seeds(2, second_mailing::check_small_mailing);
}

#[test]
fn stream_with_workers_of_its_own_is_on_time_beside_a_long_queue() {
    check_seeds(2, second_mailing::check_stream_with_workers_of_its_own);
}

#[test]
fn key_that_hangs_is_not_taken_for_a_long_queue() {
    replay_seeds(&[1_125, 5_776], neighbours::check_other_scopes);
}

#[test]
fn trickle_of_slow_tasks_does_not_flood_a_long_queue() {
    check_seeds(3, second_mailing::check_trickle_of_slow_tasks);
}

#[test]
fn trickle_with_workers_of_its_own_is_on_time_beside_a_long_queue() {
    check_seeds(3, second_mailing::check_trickle_with_workers_of_its_own);
}

#[test]
fn keys_with_workers_of_their_own_are_on_time_beside_a_long_queue() {
    check_seeds(3, second_mailing::check_keys_with_workers_of_their_own);
}

#[test]
fn new_path_is_not_blamed_for_a_later_slowdown_of_a_mailing() {
    check_seeds(2, second_mailing::check_batch_after_slowdown_of_mailing);
}
