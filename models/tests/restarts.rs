//! Our specs have `Waiver::WholeStarts`, so no crash interrupts a restart in their worlds. These small worlds have such crashes.
//!
//! Sagas need none. An orchestrator persists its epoch before any output of its start, and the start of a workflow engine emits
//! at most one notice.

use quorate::Run;
use quorate::commit::{Mode, Vote};
use quorate::id::NodeId;
use quorate::raft::{MemberChange, StoreId};
use quorate_check::check::{Progress, RunOptions};
use quorate_check::spec::Spec;
use quorate_check::world::{Limits, Rules};
use quorate_models::commit::CommitSpec;
use quorate_models::crdt::{CrdtSpec, Op};
use quorate_models::raft::{Call, RaftSpec};

/// Explores `spec` with two crashes, of which the second may interrupt the restart after the first. Returns how many transitions
/// that adds to the search.
fn added_by_interruptions<S: Spec>(spec: &S, in_flight: u64, requests: Option<u64>) -> u64 {
    let rules = || Rules::new(spec.clone(), Limits { requests, ..Limits::faults(in_flight, 2, 0) });
    let transitions = |rules| {
        let options = RunOptions { threads: 1, ..RunOptions::default() };
        let report = quorate_check::explore::run(rules, &options, &Progress::default());
        assert!(report.holds_as_far_as_judged(), "{report:?}");
        report.states
    };
    transitions(rules().with_interrupted_restarts()) - transitions(rules())
}

#[test]
fn a_participant_survives_a_crash_between_instructions() {
    let spec = CommitSpec::new(1).with_transaction(Mode::PresumedAbort).with_transaction(Mode::PresumedAbort);
    let spec = CommitSpec { votes: vec![Vote::Yes], minimal_applications: true, ..spec };
    assert!(added_by_interruptions(&spec, 1, None) > 0);
}

#[test]
fn a_replica_survives_a_crash_between_state_and_members() {
    let ops = [vec![Op::Delete(0)], vec![Op::Increment]];
    let past = vec![Op::Increment, Op::Increment, Op::Write(0, u8::MAX)];
    let spec = CrdtSpec { ops, past, retires: true, ..CrdtSpec::new(2) };
    let spec = spec.configured(|config| config.prune_after_epochs = 1);
    assert!(added_by_interruptions(&spec, 1, Some(1)) > 0);
}

/// A learner restarts with a snapshot to restore, and a later change of members. It reports the members immediately, but the notice
/// about the snapshot waits for a record, so an ordinary crash already separates the two.
#[test]
fn a_restart_of_raft_has_nothing_to_interrupt() {
    let add = MemberChange::Add { node: NodeId(1), store: StoreId(0), address: Run::EMPTY };
    let saves_snapshot = Vec::new();
    let spec = RaftSpec {
        joiners: 1,
        saves_snapshots: true,
        checks_reads: true,
        script: vec![saves_snapshot, vec![Call::Change(vec![add])]],
        starts_with_leader: true,
        has_heartbeats: false,
        has_probes: false,
        ..RaftSpec::new(1, 1).configured(|config| config.trailing_entries = 0)
    };
    assert_eq!(added_by_interruptions(&spec, 2, Some(2)), 0);
}
