//! Fuzzing of the renaming of nodes. The model checker's symmetry reduction skips states, and is sound only if every machine and
//! message renames all of its node ids. Exhaustive tests show that for small worlds; a walk reaches deeper states.

use quorate::commit::{Mode, Vote};
use quorate_check::fuzz::{Outcome, one_of};
use quorate_check::spec::Spec;
use quorate_check::walk::walk;
use quorate_check::world::{Limits, Rules};

use crate::commit::CommitSpec;
use crate::commit::paxos::PaxosCommitSpec;
use crate::raft::RaftSpec;

/// The first byte selects the protocol, and the others the actions of a walk.
///
/// # Errors
/// The violated property.
#[inline]
pub fn symmetry(bytes: &[u8]) -> Outcome {
    one_of(bytes, &[raft, commit, paxos])
}

#[inline]
fn raft(bytes: &[u8]) -> Outcome {
    check(RaftSpec::new(3, 5), bytes)
}

#[inline]
fn commit(bytes: &[u8]) -> Outcome {
    let mut spec =
        CommitSpec::new(2).with_transaction(Mode::PresumedAbort).with_transaction(Mode::PresumedCommit);
    spec.votes = vec![Vote::Yes, Vote::No, Vote::ReadOnly];
    check(spec, bytes)
}

#[inline]
fn paxos(bytes: &[u8]) -> Outcome {
    check(PaxosCommitSpec { forgets: true, ..PaxosCommitSpec::new(1, 3, 2) }, bytes)
}

/// Every renaming of the last world must have the same actions and successors.
fn check<S: Spec>(spec: S, bytes: &[u8]) -> Outcome {
    let rules = Rules::new(spec, Limits::faults(6, 1, 1));
    let walk = walk(&rules, bytes);
    if let Some(report) = walk.report(&rules) {
        return Err(report);
    }
    rules.check_symmetry(&walk.world)?;
    Ok(walk.steps() as u64)
}
