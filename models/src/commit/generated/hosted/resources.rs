//! The resources, which survive each crash. They check each call and each answer against the planned transactions.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate::Payload;
use quorate::commit::{Outcome, TxId, Vote};
use quorate::id::NodeId;
use quorate::internal::commit::{BranchEnded, Call, CallFailure, CallSuccess, Owner, Slot};
use serde::{Deserialize, Serialize};

use super::told::{BRANCH_ENDED, Told, shortened};
use crate::generated::dice::Dice;
use crate::generated::inputs::record;

/// The number of a branch in [`Resources::branches`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Work(pub(super) usize);

impl Payload for Work {
    /// Most work claims to be large, so that a few prepares are enough to congest a link.
    fn size_bytes(&self) -> usize {
        if self.0.is_multiple_of(5) { 4 } else { 12 << 10 }
    }
}

/// A transaction that only the branches of other owners name.
const STRANGER: TxId = TxId { coordinator: NodeId(100), number: u64::MAX };

#[derive(Debug, Default)]
pub(super) struct Branch {
    /// The work of the first branch of its transaction.
    pub(super) first: Work,
    pub(super) resource: &'static str,
    /// `None` if the prepare fails half way.
    pub(super) vote: Option<Vote>,
    pub(super) receipt: Option<String>,
    /// Set when the prepare begins.
    pub(super) tx: Option<TxId>,
    owner: Option<Owner>,
    pub(super) has_agreed: bool,
    pub(super) holds_locks: bool,
    /// An operator's decision, which the participant may have refused or lost.
    pub(super) guess: Option<Outcome>,
    /// Whether the operator was told that `guess` is durable.
    is_resolved: bool,
    /// Whether its prepare has failed with `BranchEnded`, so that its work is applied despite the abort.
    has_ended_itself: bool,
    /// Whether its caller was told that the transaction has not begun.
    is_barred: bool,
}

/// The prepared branches of a resource, at the time of a scan.
#[derive(Clone, Debug)]
pub(super) struct Listing {
    /// The branches of other stores, if the scan has asked for them.
    pub(super) foreign: Option<Vec<String>>,
    /// The ids of those and of the owner's, and some that belong to neither.
    pub(super) ids: Vec<String>,
}

#[derive(Default)]
pub(super) struct Resources {
    pub(super) branches: Vec<Branch>,
    pub(super) outcomes: BTreeMap<TxId, Outcome>,
    /// The numbers of the branches that another store has left at each resource.
    pub(super) foreign: Vec<u64>,
    /// The resources that an operator may have written off.
    pub(super) lost: Vec<&'static str>,
    pub(super) has_parallel_prepares: bool,
    pub(super) lacks_receipts: bool,
}

impl Resources {
    /// Plans a transaction in which each resource votes yes.
    pub(super) fn plan(&mut self, names: &[&'static str]) -> Vec<(&'static str, Work)> {
        let first = Work(self.branches.len());
        for (&resource, work) in names.iter().zip(first.0..) {
            let receipt = (work % 8 > 0).then(|| format!("receipt {work}"));
            self.branches.push(Branch {
                first,
                resource,
                vote: Some(Vote::Yes),
                receipt,
                ..Branch::default()
            });
        }
        names.iter().copied().zip((first.0..).map(Work)).collect()
    }

    pub(super) fn plan_any_votes(
        &mut self,
        names: &[&'static str],
        dice: &mut Dice,
    ) -> Vec<(&'static str, Work)> {
        let branches = self.plan(names);
        for (_, work) in &branches {
            if dice.one_in(4) {
                self.branches[work.0].vote = dice.pick(&[None, Some(Vote::No), Some(Vote::ReadOnly)]);
            }
        }
        branches
    }

    /// All branches of the transaction that has `work`.
    pub(super) fn siblings(&self, work: Work) -> impl Iterator<Item = &Branch> {
        let first = self.branches[work.0].first;
        self.branches[first.0..].iter().take_while(move |it| it.first == first)
    }

    pub(super) fn find(&self, resource: &str, tx: TxId) -> Option<&Branch> {
        self.branches.iter().rfind(|it| it.tx == Some(tx) && it.resource == resource)
    }

    /// A node begins a call. The resource carries it out later, or never.
    pub(super) fn begin(
        &mut self,
        resource: &str,
        owner: Owner,
        tx: TxId,
        call: &Call<Work>,
        receipt: Option<&str>,
    ) {
        record(call);
        assert_ne!(tx, STRANGER, "a scan leaves the branches of other owners alone");
        let outcome = match call {
            Call::Prepare(work) => return self.begin_prepare(resource, owner, tx, **work),
            Call::Commit(work) => {
                let branch = &self.branches[work.0];
                assert_eq!((branch.resource, branch.tx), (resource, Some(tx)), "a commit has its own work");
                if branch.holds_locks && !self.lacks_receipts {
                    assert_eq!(receipt, branch.receipt.as_deref(), "a commit has the receipt of {branch:?}");
                }
                Outcome::Commit
            }
            Call::Abort => Outcome::Abort,
        };
        let branch = self.find(resource, tx);
        assert!(branch.is_none_or(|it| it.owner == Some(owner)), "the id of {branch:?} never changes");
        assert!(receipt.is_none() || receipt == branch.and_then(|it| it.receipt.as_deref()), "{receipt:?}");
        if let Some(resolved) = branch.filter(|it| it.is_resolved && it.holds_locks) {
            assert_eq!(resolved.guess, Some(outcome), "an accepted decision holds: {resolved:?}");
        }
        if branch.is_none_or(|it| it.guess != Some(outcome)) {
            self.learn(tx, outcome);
        }
    }

    fn begin_prepare(&mut self, resource: &str, owner: Owner, tx: TxId, work: Work) {
        for other in self.siblings(work) {
            assert!(other.tx.is_none_or(|it| it == tx), "a request runs at most once: {other:?}");
            let is_awaited = !self.has_parallel_prepares && other.resource < resource && !other.has_agreed;
            assert!(!is_awaited, "{tx} prepares in the order of the names: {other:?}");
        }
        let branch = &mut self.branches[work.0];
        assert_eq!((branch.resource, branch.tx), (resource, None), "one prepare, at its own resource");
        assert!(!branch.is_barred, "a refused transaction never runs: {branch:?}");
        let branch_id = owner.branch(tx);
        assert_eq!(branch_id.to_string(), id(owner, tx), "the text of a branch id");
        assert_eq!((branch_id.tx(), branch_id.is_shared()), (tx, owner.is_shared));
        branch.tx = Some(tx);
        branch.owner = Some(owner);
    }

    /// Carries out a call that has begun.
    pub(super) fn perform(
        &mut self,
        resource: &str,
        tx: TxId,
        call: &Call<Work>,
    ) -> Result<CallSuccess, CallFailure> {
        let branch = self.branches.iter_mut().rfind(|it| it.tx == Some(tx) && it.resource == resource);
        let Call::Prepare(work) = call else {
            branch.into_iter().for_each(|branch| branch.holds_locks = false);
            return Ok(CallSuccess { vote: Vote::Yes, receipt: None });
        };
        let branch = branch.expect("the prepare has begun");
        branch.holds_locks = matches!(branch.vote, None | Some(Vote::Yes));
        branch.has_agreed = matches!(branch.vote, Some(Vote::Yes | Vote::ReadOnly));
        if let Some(vote) = branch.vote {
            record(&vote);
            return Ok(CallSuccess { vote, receipt: branch.receipt.clone() });
        }
        let cause = cause_of(**work);
        branch.has_ended_itself = cause.contains(BRANCH_ENDED);
        Err(if cause == BRANCH_ENDED { CallFailure(Arc::new(BranchEnded)) } else { failure(cause) })
    }

    pub(super) fn list(&self, resource: &str, owner: Owner, is_survey: bool) -> Listing {
        let prepared = self.branches.iter().filter(|it| it.holds_locks && it.resource == resource);
        let own = Vec::from_iter(prepared.filter_map(|it| it.tx));
        let other_store = Owner { store: owner.store ^ 1, ..owner };
        let foreign = self.foreign.iter().filter(|_| is_survey);
        let foreign = Vec::from_iter(foreign.map(|&number| id(other_store, TxId { number, ..STRANGER })));
        let unrelated = [
            id(Owner { slot: Slot(owner.slot.0 + 1), ..owner }, STRANGER),
            id(Owner { is_shared: !owner.is_shared, ..owner }, STRANGER),
            id(owner, STRANGER).replace("-100-", "-0100-"),
        ];
        let ids = own.iter().map(|tx| id(owner, *tx)).chain(foreign.clone()).chain(unrelated).collect();
        Listing { foreign: is_survey.then_some(foreign), ids }
    }

    pub(super) fn learn(&mut self, tx: TxId, outcome: Outcome) {
        let earlier = self.outcomes.insert(tx, outcome);
        assert!(earlier.is_none_or(|it| it == outcome), "{tx} has one outcome");
        if earlier.is_none() && outcome == Outcome::Commit {
            let first = self.branches.iter().rfind(|it| it.tx == Some(tx)).expect("a prepare").first;
            assert!(self.siblings(first).all(|it| it.has_agreed), "{tx} commits only with all votes");
        }
    }

    /// The caller of the transaction that has `work` gets its answer.
    pub(super) fn answered(&mut self, work: Work, told: &Told) {
        let (tx, outcome) = match *told {
            Told::Committed(tx) => (tx, Outcome::Commit),
            Told::Aborted { tx, ref resource, ref cause, .. } => {
                resource.iter().for_each(|name| self.judge_blame(work, name, cause.clone()));
                (tx, Outcome::Abort)
            }
            Told::Unknown(_) => return,
            _ => {
                assert!(self.siblings(work).all(|it| it.tx.is_none()), "{told:?} means that nothing has run");
                let first = self.branches[work.0].first;
                return self
                    .branches
                    .iter_mut()
                    .filter(|it| it.first == first)
                    .for_each(|it| it.is_barred = true);
            }
        };
        assert!(
            self.siblings(work).all(|it| it.tx.is_none_or(|it| it == tx)),
            "{told:?} is the caller's own"
        );
        self.learn(tx, outcome);
    }

    /// A retry would apply the work of a branch that has ended itself a second time. So if that has happened
    /// at one of the `local` resources by the time of the answer, the answer must say so. Returns whether it
    /// has.
    pub(super) fn judge_retry(&self, work: Work, told: &Told, local: &[&str]) -> bool {
        let ended = self.siblings(work).find(|it| it.has_ended_itself && local.contains(&it.resource));
        assert!(ended.is_none() || told.may_have_run(), "{told:?} hides that {ended:?} has ended itself");
        ended.is_some()
    }

    /// A status agrees with the outcome. A resource may abort before its coordinator knows, but never commit.
    pub(super) fn judge_status(&mut self, tx: TxId, told: &Told) {
        match told {
            Told::Decided(outcome, _) => self.learn(tx, *outcome),
            Told::Undecided => assert_ne!(self.outcomes.get(&tx), Some(&Outcome::Commit), "{tx} is decided"),
            _ => {}
        }
    }

    fn judge_blame(&self, work: Work, name: &str, cause: Option<String>) {
        let mut branches = self.siblings(work).zip((self.branches[work.0].first.0..).map(Work));
        let (branch, work) = branches.find(|(it, _)| it.resource == name).expect("a resource of the caller");
        assert!(matches!(branch.vote, None | Some(Vote::No)), "an abort blames {branch:?}");
        let expected = branch.vote.is_none().then(|| shortened(cause_of(work)));
        assert_eq!(cause.map(shortened), expected, "the error of {branch:?}");
    }

    /// An operator decides the latest branch of `resource` that holds locks.
    pub(super) fn guess(&mut self, resource: &str, outcome: Outcome) -> Option<TxId> {
        let branch = self
            .branches
            .iter_mut()
            .rfind(|it| it.resource == resource && it.holds_locks && it.guess.is_none())?;
        branch.guess = Some(outcome);
        branch.tx
    }

    /// The operator gets the answer to a [`guess`](Self::guess). A refused decision must have no effect.
    pub(super) fn guess_answered(&mut self, resource: &str, tx: TxId, told: &Told) {
        let branch = self.branches.iter_mut().rfind(|it| it.tx == Some(tx) && it.resource == resource);
        let branch = branch.expect("the branch of the guess");
        match told {
            Told::Handled => branch.is_resolved = true,
            Told::NotResolved(_) => branch.guess = None,
            _ => panic!("{told:?} is no answer to an operator's decision"),
        }
    }

    /// A branch that holds locks at a resource that is not lost.
    pub(super) fn unfinished(&self) -> Option<&Branch> {
        self.branches.iter().find(|it| it.holds_locks && !self.lost.contains(&it.resource))
    }
}

/// The error of a prepare. Some are too long for a message, and their limit falls inside a letter or between two.
/// Some are `BranchEnded`, alone or inside the text of another error.
pub(super) fn cause_of(Work(number): Work) -> String {
    let padding = "é".repeat(if number.is_multiple_of(2) { 300 } else { 0 });
    match number % 6 {
        0 => format!("{number}: {BRANCH_ENDED}{padding}"),
        3 => BRANCH_ENDED.to_owned(),
        _ => format!("{number}{padding}"),
    }
}

pub(super) fn failure(text: String) -> CallFailure {
    CallFailure(Arc::new(std::io::Error::other(text)))
}

fn id(owner: Owner, tx: TxId) -> String {
    let mark = if owner.is_shared { "s" } else { "" };
    format!("quorate-{:016x}-{mark}{}-{}-{}", owner.store, owner.slot.0, tx.coordinator.0, tx.number)
}
