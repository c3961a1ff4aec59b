//! The databases of participants in a random run. They check each instruction against the transactions that the test has planned.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::commit::participant::{Notice, Request};
use quorate::commit::{Config, Outcome, Rejection, TxId, Vote};
use quorate::id::NodeId;
use quorate::testing::{Application, Cluster, Testable};
use quorate::time::Delay;

use crate::generated::dice::Dice;
use crate::generated::inputs::record;

/// The number of a branch in [`Databases::branches`].
type Work = u32;

/// Draws limits that a short run reaches.
pub(super) fn vary(config: &mut Config, dice: &mut Dice) {
    config.max_transactions = dice.pick(&[2, 4, 64]);
    config.max_bytes = size_of::<Work>() * dice.pick(&[3, 6, 99, 99]);
    config.max_tombstones = dice.pick(&[1, 2, 3, 5]);
    config.set_numbers_reserved(dice.pick(&[1, 2, 1024]));
    config.set_journal_slack(dice.pick(&[1, 2, 8]));
    config.resend_interval = Delay::between(Duration::from_secs(2), Duration::from_secs(3));
}

/// Sends the participant `node` a request that its database has no reason for, and requires a refusal. The
/// rest of the run shows that the request had no effect.
pub(super) fn misuse<M: Testable>(
    cluster: &mut Cluster<M, Databases>,
    node: NodeId,
    wrap: fn(Request) -> M::Request,
    dice: &mut Dice,
) where
    Databases: Application<M>,
{
    // Behind a slow disk, the participant may know more than it has told its database.
    if !cluster.node(node).disk_works {
        return;
    }
    let Some((tx, request)) = cluster.application.invalid_request(node, dice) else { return };
    record(&request);
    cluster.application.refused = None;
    cluster.application.note_report(node, request);
    cluster.request(node, wrap(request));
    let is_refused = cluster.application.refused == Some(tx);
    assert!(is_refused || !cluster.node(node).is_up(), "{node} refuses {request:?}");
}

#[derive(Debug)]
pub(super) struct Branch {
    /// The work of the first branch of its transaction.
    first: usize,
    pub(super) node: NodeId,
    /// `None` if the prepare fails half way.
    vote: Option<Vote>,
    waits_for_previous: bool,
    /// Set by the prepare.
    pub(super) tx: Option<TxId>,
    pub(super) holds_locks: bool,
    /// The outcome that was carried out, and the position of its instruction.
    ended: Option<(Outcome, u64)>,
    /// An operator's decision, which the participant may have refused or lost.
    pub(super) guess: Option<Outcome>,
    /// Whether the participant has told its database that `guess` was wrong.
    knows_damage: bool,
}

impl Branch {
    fn agrees(&self) -> bool {
        self.tx.is_some() && matches!(self.vote, Some(Vote::Yes | Vote::ReadOnly))
    }
}

#[derive(Default)]
pub(super) struct Databases {
    pub(super) branches: Vec<Branch>,
    /// Each outcome that any node has stated.
    pub(super) outcomes: BTreeMap<TxId, Outcome>,
    /// The last position that each database has carried out.
    pub(super) positions: BTreeMap<NodeId, u64>,
    /// Whether the databases ask about their prepared branches after a restart, which they need not do.
    pub(super) asks_after_crash: bool,
    /// For each branch, how many requests have reported work that it may no longer have. Each can bring one
    /// more abort.
    pub(super) reports: BTreeMap<(NodeId, TxId), usize>,
    /// The database whose confirmations, and a third of whose votes, go to `delayed`.
    pub(super) slow: Option<NodeId>,
    pub(super) delayed: Vec<(NodeId, Request)>,
    /// The transaction of the latest request that a participant has refused.
    pub(super) refused: Option<TxId>,
}

impl Databases {
    /// Plans a transaction over `nodes`, and returns its branches.
    pub(super) fn plan(
        &mut self,
        nodes: &[NodeId],
        is_ordered: bool,
        dice: &mut Dice,
    ) -> Vec<(NodeId, Work)> {
        let first = self.branches.len();
        for &node in nodes {
            let vote = match dice.roll(0..=15) {
                0 => None,
                1 => Some(Vote::No),
                2..5 => Some(Vote::ReadOnly),
                _ => Some(Vote::Yes),
            };
            let waits_for_previous = is_ordered && node != nodes[0];
            let branch = Branch {
                first,
                node,
                vote,
                waits_for_previous,
                tx: None,
                holds_locks: false,
                ended: None,
                guess: None,
                knows_damage: false,
            };
            self.branches.push(branch);
        }
        nodes.iter().copied().zip(Work::try_from(first).unwrap()..).collect()
    }

    /// The latest transaction that holds locks.
    pub(super) fn open_transaction(&self) -> Option<TxId> {
        self.branches.iter().rfind(|it| it.holds_locks)?.tx
    }

    /// An operator decides the oldest branch that holds locks.
    pub(super) fn guess(&mut self, dice: &mut Dice) -> Option<(NodeId, Request)> {
        let branch = self.branches.iter_mut().find(|it| it.holds_locks && it.guess.is_none())?;
        let outcome = *branch.guess.insert(dice.pick(&[Outcome::Commit, Outcome::Abort]));
        let request = Request::Resolve { tx: branch.tx?, outcome };
        record(&outcome);
        record(&request);
        Some((branch.node, request))
    }

    /// A request about a recent branch of `node`, or about a transaction that cannot exist, which must be
    /// refused.
    fn invalid_request(&self, node: NodeId, dice: &mut Dice) -> Option<(TxId, Request)> {
        let own = Vec::from_iter(self.branches.iter().filter(|it| it.node == node && it.tx.is_some()));
        let branch = dice.recent(&own, 4)?;
        let real = branch.tx?;
        let is_real = !dice.one_in(4);
        let impossible = [TxId { number: 0, ..real }, TxId { coordinator: NodeId(99), ..real }];
        let tx = if is_real { real } else { dice.pick(&impossible) };
        let has_voted = self.delayed.iter().all(|(other, _)| *other != node);
        let outcome = dice.pick(&[Outcome::Commit, Outcome::Abort]);
        let vote = dice.pick(&[Vote::Yes, Vote::No, Vote::ReadOnly]);
        let (request, is_invalid) = dice.pick(&[
            (Request::Vote { tx, vote }, has_voted),
            (Request::Fail { tx }, has_voted),
            (Request::Done { tx }, branch.ended.is_none()),
            (Request::Resolve { tx, outcome }, !branch.holds_locks),
            (Request::Forget { tx }, branch.guess.is_none() || branch.ended.is_none()),
            (Request::QueryOutcome { tx }, false),
        ]);
        (is_invalid || !is_real).then_some((tx, request))
    }

    pub(super) fn on_notice(&mut self, node: NodeId, notice: &Notice<Work>) -> Option<Request> {
        if let Notice::Refused { tx, .. } = *notice {
            self.refused = Some(tx);
        }
        let reply = match *notice {
            Notice::Prepare { tx, work } => self.prepare(node, tx, work as usize),
            Notice::Commit { tx, position, work, .. } => {
                let branch = &self.branches[work as usize];
                assert_eq!((branch.node, branch.tx), (node, Some(tx)), "the work of another branch");
                assert!(branch.holds_locks || branch.ended.is_some(), "nothing is prepared: {branch:?}");
                self.end(node, tx, Outcome::Commit, position)
            }
            Notice::Abort { tx, position, .. } => self.end(node, tx, Outcome::Abort, position),
            Notice::HeuristicDamage { tx, heuristic_outcome, outcome } => {
                self.learn(tx, outcome);
                self.damaged(node, tx, heuristic_outcome);
                self.find(node, tx)?.knows_damage = true;
                Request::Done { tx }
            }
            Notice::Rejected { reason, .. } if reason != Rejection::TooLate => panic!("{node}: {notice:?}"),
            _ => return None,
        };
        record(&reply);
        let is_prompt = matches!(notice, Notice::Prepare { work, .. } if work % 3 > 0);
        if self.slow == Some(node) && !is_prompt {
            self.note_report(node, reply);
            self.delayed.push((node, reply));
            return None;
        }
        // Behind a slow disk, the participant may have aborted before this vote.
        self.note_report(node, reply);
        Some(reply)
    }

    /// The votes of the database are lost, and it asks about its prepared branches.
    pub(super) fn on_restart(&mut self, node: NodeId) -> Vec<Request> {
        self.delayed.retain(|(other, reply)| *other != node || matches!(reply, Request::Done { .. }));
        let found =
            self.branches.iter().filter(|it| it.node == node && it.holds_locks && self.asks_after_crash);
        let queries: Vec<_> =
            found.map(|it| Request::QueryOutcome { tx: it.tx.unwrap() }).inspect(record).collect();
        queries.iter().for_each(|query| self.note_report(node, *query));
        queries
    }

    fn note_report(&mut self, node: NodeId, request: Request) {
        if let Request::Vote { tx, vote: Vote::Yes } | Request::Fail { tx } | Request::QueryOutcome { tx } =
            request
        {
            *self.reports.entry((node, tx)).or_default() += 1;
        }
    }

    pub(super) fn learn(&mut self, tx: TxId, outcome: Outcome) {
        assert_eq!(*self.outcomes.entry(tx).or_insert(outcome), outcome, "{tx} has two outcomes");
        if outcome == Outcome::Commit {
            let first = self.branches.iter().find(|it| it.tx == Some(tx)).expect("a prepare").first;
            let mut all = self.branches.iter().filter(|it| it.first == first);
            assert!(all.all(|it| it.tx == Some(tx) && it.agrees()), "{tx} commits without all votes");
        }
    }

    /// A node reports heuristic damage.
    pub(super) fn damaged(&mut self, node: NodeId, tx: TxId, guess: Outcome) {
        assert_eq!(self.find(node, tx).unwrap().guess, Some(guess), "false damage in {tx}");
        self.learn(tx, guess.opposite());
    }

    /// Requires that `node` has carried out all outcomes. Returns the transactions in which its operator was wrong.
    pub(super) fn judge(&self, node: NodeId) -> Vec<TxId> {
        let mut damaged = Vec::new();
        for branch in self.branches.iter().filter(|it| it.node == node) {
            assert!(!branch.holds_locks, "{branch:?}");
            let Some((tx, outcome)) = branch.tx.and_then(|tx| self.outcomes.get_key_value(&tx)) else {
                continue;
            };
            let done = branch.ended.map_or(Outcome::Abort, |(outcome, _)| outcome);
            if branch.vote == Some(Vote::Yes) && done != *outcome {
                assert_eq!(branch.guess, Some(done), "{branch:?}");
                assert!(branch.knows_damage, "the damage of {branch:?} is reported");
                damaged.push(*tx);
            }
        }
        damaged
    }

    pub(super) fn commits(&self) -> usize {
        self.outcomes.values().filter(|outcome| **outcome == Outcome::Commit).count()
    }

    fn find(&mut self, node: NodeId, tx: TxId) -> Option<&mut Branch> {
        self.branches.iter_mut().find(|it| (it.node, it.tx) == (node, Some(tx)))
    }

    fn prepare(&mut self, node: NodeId, tx: TxId, work: usize) -> Request {
        let Branch { first, waits_for_previous, .. } = self.branches[work];
        assert!(!waits_for_previous || self.branches[work - 1].agrees(), "{tx} prepares out of turn");
        assert!(self.branches.iter().all(|it| it.tx != Some(tx) || it.first == first), "{tx} is reused");
        let branch = &mut self.branches[work];
        assert_eq!((branch.node, branch.ended), (node, None), "{branch:?}");
        assert!(branch.tx.is_none(), "a second prepare: {branch:?}");
        branch.tx = Some(tx);
        branch.holds_locks = matches!(branch.vote, None | Some(Vote::Yes));
        branch.vote.map_or(Request::Fail { tx }, |vote| Request::Vote { tx, vote })
    }

    fn end(&mut self, node: NodeId, tx: TxId, outcome: Outcome, position: u64) -> Request {
        let last = self.positions.get(&node).copied().unwrap_or(0);
        self.positions.insert(node, last.max(position));
        // A further abort for a branch that has ended finds nothing to undo, and says nothing about the outcome.
        let has_ended = |it: &mut Branch| it.ended.is_some_and(|(_, at)| at != position);
        if outcome == Outcome::Abort && self.find(node, tx).is_some_and(has_ended) {
            let reports = self.reports.entry((node, tx)).or_default();
            if position > last {
                *reports = reports.checked_sub(1).expect("a second abort needs a report of work");
            }
            return Request::Done { tx };
        }
        // A crash may have lost the notice of a prepare.
        if let Some(branch) = self.find(node, tx) {
            match branch.ended.replace((outcome, position)) {
                Some(earlier) => assert_eq!(earlier, (outcome, position), "{branch:?}"),
                None => assert!(position > last, "a new instruction looks like a repetition: {branch:?}"),
            }
            branch.holds_locks = false;
        }
        // `misuse` may report work for a read-only branch. A participant that has forgotten the transaction
        // then aborts that work, even if the transaction has committed.
        let is_stray = outcome == Outcome::Abort
            && self.reports.contains_key(&(node, tx))
            && self.find(node, tx).is_some_and(|it| it.vote == Some(Vote::ReadOnly));
        if !is_stray && self.find(node, tx).is_none_or(|it| it.guess != Some(outcome)) {
            self.learn(tx, outcome);
        }
        Request::Done { tx }
    }
}
