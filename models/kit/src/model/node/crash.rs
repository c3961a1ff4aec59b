//! What a crash does to the effects that wait for a node's disk.

use quorate::ledger::{Output, PendingEffect};

use super::Node;
use crate::spec::{CellOf, EntryOf, MessageOf, NoticeOf, Spec};

/// A record that is not durable yet, or an output that waits for one.
pub(crate) type PendingOf<S> = PendingEffect<MessageOf<S>, CellOf<S>, EntryOf<S>, NoticeOf<S>>;

/// Which pending effects of a node happen before it crashes. Both fields count *changes*: one for each output, and
/// one for each entry of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CrashCut {
    /// The changes from this position on are lost.
    pub kept: usize,
    /// The outputs from this earlier position on are lost too. That happens if one fsync covers the records on both
    /// sides of an output, and the node crashes before the output leaves.
    pub lost_from: Option<usize>,
}

impl CrashCut {
    /// The cut after the first `kept` changes.
    #[must_use]
    pub const fn after(kept: usize) -> Self {
        Self { kept, lost_from: None }
    }

    /// Whether `effect`, which is the change at `position`, happens.
    pub(crate) fn keeps<M, V, E, N>(self, position: usize, effect: &PendingEffect<M, V, E, N>) -> bool {
        let is_output = matches!(effect, PendingEffect::Output(_));
        position < self.kept && !(is_output && self.lost_from.is_some_and(|first| position >= first))
    }
}

impl<S: Spec> Node<S> {
    /// The cuts at which a crash is worth exploring.
    ///
    /// A crash between two sends is equivalent to a crash after both in which the network loses the second,
    /// and message loss is not limited by a budget. Loopbacks and loaded entries are lost in any crash. So we
    /// only need to crash before a record, between the entries of a record, before a notice, and at the end.
    /// If the network never loses messages, we also need to crash before each send. Each output before which we crash
    /// can also be lost while any number of the later records become durable.
    #[must_use]
    pub fn crash_points(&self) -> Vec<CrashCut> {
        let mut cuts = Vec::new();
        self.for_each_crash_point(&mut |cut| cuts.push(cut));
        cuts
    }

    pub(crate) fn for_each_crash_point(&self, visit: &mut dyn FnMut(CrashCut)) {
        if !self.ledger.has_pending() {
            return visit(CrashCut::after(0));
        }
        let mut outputs = Vec::new();
        let mut batches = Vec::new();
        let mut position = 0;
        for held in self.ledger.pending() {
            let end = position + held.changes();
            match held {
                PendingEffect::Record(_) => {
                    for kept in position..end {
                        visit(CrashCut::after(kept));
                        batches.extend(
                            outputs.iter().map(|at| CrashCut { kept: kept + 1, lost_from: Some(*at) }),
                        );
                    }
                }
                PendingEffect::Output(output) if self.is_lost_only_by_crash(output) => {
                    visit(CrashCut::after(position));
                    outputs.push(position);
                }
                PendingEffect::Output(_) => {}
            }
            position = end;
        }
        visit(CrashCut::after(position));
        batches.into_iter().for_each(visit);
    }

    /// Whether a crash just before `output` leads to a state that no crash after it leads to.
    pub(crate) const fn is_lost_only_by_crash<M, N>(&self, output: &Output<M, N>) -> bool {
        match output {
            Output::Notify(_) => true,
            Output::Send { .. } => self.is_lossless,
            Output::Loopback(_) | Output::Load { .. } => false,
        }
    }

    /// The pending effects that happen before a crash at `cut`, with one record for each entry.
    pub(crate) fn kept_by_crash(&self, cut: CrashCut) -> Vec<PendingOf<S>> {
        let changes = self.ledger.kept_by_crash(cut.kept).enumerate();
        changes.filter(|(position, effect)| cut.keeps(*position, effect)).map(|(_, effect)| effect).collect()
    }
}
