//! Outcomes are carried out durably, or reported. All cases share one primary and its synchronous standby, because
//! creating them is slow.
#![cfg(unix)]

mod connections;
mod failover;
mod fixture;
mod interruptions;
mod receipts;
mod roles;
mod sessions;
mod silence;
mod standby;
mod waits;

use std::panic::{AssertUnwindSafe, catch_unwind};

use fixture::Fixture;
use quorate_postgres::testing::Installation;

/// Runs every case, also after a failure, and returns the names of those that failed.
macro_rules! failures {
    ($fixture:expr, $($case:path),+ $(,)?) => {{
        let mut failed = Vec::new();
        $(
            $fixture.reset();
            if catch_unwind(AssertUnwindSafe(|| $case(&mut $fixture))).is_err() {
                failed.push(stringify!($case));
            }
        )+
        failed
    }};
}

#[test]
fn outcomes_are_durable_or_reported() {
    let Some(installation) = Installation::for_test() else { return };
    let mut fixture = Fixture::new(&installation);
    let failed = failures!(
        fixture,
        connections::the_primary_is_used_once_it_is_back,
        connections::the_limit_of_branches_follows_the_server,
        connections::another_replica_may_commit_a_shared_branch,
        connections::pgbouncer_works_only_in_session_mode,
        connections::a_refusal_of_pgbouncer_is_no_outage,
        connections::timeouts_leave_no_session_behind_pgbouncer,
        connections::the_relay_works_in_transaction_mode,
        interruptions::a_failed_begin_leaves_no_open_transaction,
        interruptions::a_refused_end_is_an_error,
        silence::a_frozen_coordinator_loses_its_locks,
        silence::a_silent_host_does_not_hide_the_primary,
        receipts::a_new_store_reports_the_branch_of_a_lost_one,
        silence::an_idle_pool_closes_its_connections,
        waits::a_branch_that_meets_a_lock_runs_once_and_whole,
        waits::a_branch_has_the_lock_timeout_of_its_user,
        waits::a_stalled_class_leaves_connections_to_others,
        waits::a_migration_of_two_seconds_aborts_nothing,
        waits::ordinary_transactions_leave_room_for_branches,
        waits::commits_have_a_session_on_a_full_server,
        waits::work_uses_the_only_session_between_branches,
        waits::a_call_that_times_out_leaves_no_session,
        roles::a_branch_that_changes_its_role_ends,
        roles::deferred_triggers_run_in_the_role_of_the_branch,
        roles::a_deferred_trigger_that_fails_ends_nothing,
        roles::a_deferred_trigger_can_use_a_deferred_constraint,
        roles::a_hidden_setting_reaches_no_later_call,
        roles::a_branch_that_another_role_owns_ends,
        sessions::nothing_outlasts_its_call,
        sessions::a_reload_lowers_no_level,
        sessions::a_reload_can_raise_the_level,
        standby::a_cancelled_wait_is_no_commit,
        standby::a_hidden_setting_hides_no_cancelled_wait,
        standby::a_wait_that_a_restart_ends_is_no_commit,
        standby::a_cancelled_wait_is_no_vote,
        standby::a_cancelled_wait_is_no_rollback,
        standby::a_cancelled_wait_fails_an_ordinary_transaction,
        standby::a_retry_leaves_no_session_waiting,
        standby::the_relay_reads_only_replicated_rows,
        standby::a_new_message_waits_for_the_standby,
        standby::a_duplicate_waits_for_the_standby,
        standby::a_duplicate_in_a_savepoint_delays_the_outer_commit,
        receipts::a_reloaded_receipt_counts_as_sent,
        receipts::a_loss_is_reported_until_it_is_repaired,
        receipts::another_server_is_refused_while_a_commit_is_due,
        receipts::a_server_may_deny_its_identifier,
        receipts::each_branch_of_a_session_has_a_receipt,
        receipts::a_server_may_deny_its_position,
        failover::a_second_promoted_standby_reports_the_loss,
        failover::the_scan_reports_a_branch_that_it_aborts,
        // This case is last, because it promotes the standby.
        failover::each_branch_commits_or_is_reported,
    );
    assert!(failed.is_empty(), "{failed:#?}");
}
