//! The specification Transaction Commit has its published size, and the refinement check refuses a participant that decides alone.

use std::collections::{HashSet, VecDeque};

use quorate::commit::participant::{Entry, Request};
use quorate::commit::{JOURNAL, Mode, Outcome, TxId, Vote};
use quorate::either::Either;
use quorate::id::NodeId;
use quorate_check::spec::{EntryOf, RequestOf, Spec};
use quorate_check::world::{Action, Limits, Rules, Script, Withheld, World};
use quorate_models::commit::CommitSpec;
use quorate_models::commit::properties::REFINES;
use quorate_models::commit_on_raft::CommitOnRaftSpec;
use quorate_models::paxos_commit::PaxosCommitSpec;

#[path = "../src/support/refinement/transaction_commit.rs"]
mod transaction_commit;

use transaction_commit::{Manager, State, leads_to, steps_of};

/// All states that steps lead to from `first`, including `first`.
fn reachable(first: State) -> Vec<State> {
    let mut found = vec![first];
    let mut expanded = 0;
    while let Some(state) = found.get(expanded).cloned() {
        for next in (0..state.len()).flat_map(|index| steps_of(&state, index)) {
            if !found.contains(&next) {
                found.push(next);
            }
        }
        expanded += 1;
    }
    found
}

#[test]
fn transaction_commit_of_three_has_34_states() {
    let states = reachable(State::from([Manager::Working; 3]));
    assert_eq!(states.len(), 34);
    assert!(
        !states.iter().any(|state| state.contains(&Manager::Committed) && state.contains(&Manager::Aborted))
    );
}

#[test]
fn exactly_the_sequences_of_steps_are_accepted() {
    let all = [Manager::Working, Manager::Prepared, Manager::Committed, Manager::Aborted];
    let states = || (0..64).map(|code| State::from([all[code % 4], all[code / 4 % 4], all[code / 16]]));
    for from in states() {
        let later = reachable(from.clone());
        for to in states() {
            assert_eq!(leads_to(&from, &to), later.contains(&to), "{from:?} to {to:?}");
        }
    }
}

#[test]
fn worlds_with_other_features_claim_no_refinement() {
    let plain = || CommitSpec::new(2).with_transaction(Mode::PresumedAbort);
    assert!(claims_refinement(&plain()));
    assert!(!claims_refinement(&CommitSpec { votes: vec![Vote::ReadOnly], ..plain() }));
    assert!(!claims_refinement(&CommitSpec { resolutions: 1, ..plain() }));
    assert!(!claims_refinement(&CommitSpec { writes_off: true, ..plain() }));
}

#[test]
fn a_lone_commit_does_not_refine_in_two_phase_commit() {
    let spec = CommitSpec::new(2).with_transaction(Mode::PresumedAbort);
    let world = assert_lone_commit_is_refused(spec, Either::Right, |entry| prepared(entry.right()?));
    // No other property of this world objects, so the verdict shows that a world calls the check.
    assert_eq!(world.violated_property(), Some(REFINES));
}

#[test]
fn a_lone_commit_does_not_refine_in_paxos_commit() {
    let request = |request| Either::Left(Either::Left(request));
    assert_lone_commit_is_refused(PaxosCommitSpec::new(1, 1, 2), request, |entry| {
        prepared(entry.left()?.left()?)
    });
}

#[test]
fn a_lone_commit_does_not_refine_on_raft() {
    let spec = CommitOnRaftSpec::new(1, 2, (1, 6), Mode::PresumedAbort);
    assert_lone_commit_is_refused(spec, Either::Right, |entry| prepared(entry.right()?));
}

fn claims_refinement(spec: &impl Spec) -> bool {
    spec.properties().iter().any(|property| property.name == REFINES)
}

fn prepared<W>(entry: &Entry<W>) -> Option<TxId> {
    matches!(entry, Entry::Prepared { .. }).then(|| entry.tx())
}

/// Plants a bug with a request that the world never makes: the first participant that is prepared decides alone, while the other one
/// is still working. Transaction Commit allows it to abort, but not to commit. Returns the world after the commit.
fn assert_lone_commit_is_refused<S: Spec>(
    spec: S,
    request: fn(Request) -> RequestOf<S>,
    prepared: fn(&EntryOf<S>) -> Option<TxId>,
) -> World<S> {
    assert!(claims_refinement(&spec));
    let rules = Rules::new(spec, Limits::faults(8, 0, 0));
    let (before, node, tx) = first_prepared(&rules, prepared);
    let decided = |outcome| {
        let resolve = Action::Request(node, request(Request::Resolve { tx, outcome }), Script::new());
        let pending = rules.apply_keeping_names(&before, &resolve).unwrap();
        rules.apply_keeping_names(&pending, &Action::Flush(node)).unwrap()
    };
    let committed = decided(Outcome::Commit);
    assert_eq!(rules.spec().check_transition(&before, &committed), Err(REFINES));
    assert_eq!(rules.spec().check_transition(&before, &decided(Outcome::Abort)), Ok(()));
    committed
}

/// The first world of a breadth-first search in which a yes vote is durable, with that participant and its transaction.
fn first_prepared<S: Spec>(
    rules: &Rules<S>,
    prepared: fn(&EntryOf<S>) -> Option<TxId>,
) -> (World<S>, NodeId, TxId) {
    let mut frontier = VecDeque::from(rules.initial_worlds());
    let mut visited = HashSet::new();
    while let Some(world) = frontier.pop_front() {
        assert_eq!(rules.violated(&world), None);
        let vote =
            |id| world.node(id)?.disk().log(JOURNAL).find_map(|(_, entry)| Some((id, prepared(entry)?)));
        if let Some((node, tx)) = world.ids().find_map(vote) {
            return (world, node, tx);
        }
        let mut successors = Vec::new();
        rules.successors(&world, &mut successors, &mut Withheld::default());
        let next = successors.into_iter().map(|successor| successor.next);
        frontier.extend(next.filter(|next| visited.insert(next.fingerprint())));
    }
    panic!("no participant is ever prepared");
}
