//! The inputs that a node's own driver has yet to deliver, and the orders and forms in which they can arrive.
//!
//! A driver delivers the node's messages to itself right away, so no later input of the inbox overtakes one. The disk
//! and the application work in the background. Each answers in order, but any other input can overtake them.

use std::mem::discriminant;

use quorate::id::{LogId, NodeId, Permute};
use quorate::machine::{Input, InputOf};

use super::Node;
use crate::spec::{EntryOf, MessageOf, RequestOf, Spec};

/// An input that the node's own driver still has to deliver.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub enum PendingInput<M, E, R> {
    /// A message that the node sent to itself.
    Loopback(M),
    /// Entries that the machine asked to read back.
    Loaded {
        /// The log that was read.
        log: LogId,
        /// The first index.
        from: u64,
        /// The entries that were read.
        entries: Vec<E>,
        /// What the read returns instead if later records share an fsync with those that it waited for. Each result
        /// comes with the number of records that must still become durable before it is possible.
        rereads: Vec<(usize, Vec<E>)>,
    },
    /// The application's response to a notice: see [`Spec::response`].
    Request(R),
}

/// An input that a node of `S` still has to receive from its own driver.
pub type PendingInputOf<S> = PendingInput<MessageOf<S>, EntryOf<S>, RequestOf<S>>;

/// Which input of its inbox a node receives, and in which form.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct InboxPick {
    /// The position of the input in [`Node::inbox`].
    pub position: usize,
    /// For a load: the index of the [reread](PendingInput::Loaded::rereads) that it returns, if any.
    pub reread: Option<usize>,
    /// For a load that returns only its first entries: their number.
    pub entries: Option<usize>,
}

impl InboxPick {
    /// The oldest input, complete.
    pub const NEXT: Self = Self { position: 0, reread: None, entries: None };
}

impl<S: Spec> Node<S> {
    /// Calls `visit` with each way in which the node can receive an input from its inbox. [`InboxPick::NEXT`] is the first.
    pub(crate) fn for_each_pick(&self, visit: &mut dyn FnMut(InboxPick)) {
        for (position, input) in self.inbox.iter().enumerate() {
            if !self.can_overtake(position) {
                continue;
            }
            let PendingInput::Loaded { entries, rereads, .. } = input else {
                visit(InboxPick { position, ..InboxPick::NEXT });
                continue;
            };
            let durable = rereads.iter().enumerate().filter(|(_, (missing, _))| *missing == 0);
            let results = durable.map(|(at, (_, entries))| (Some(at), entries));
            for (reread, entries) in [(None, entries)].into_iter().chain(results) {
                visit(InboxPick { position, reread, entries: None });
                // A driver stops at its limit of bytes, which any entry but the first may exceed.
                (1..entries.len())
                    .for_each(|count| visit(InboxPick { position, reread, entries: Some(count) }));
            }
        }
    }

    /// Whether the input at `position` can arrive before all earlier ones.
    fn can_overtake(&self, position: usize) -> bool {
        let Some(input) = self.inbox.get(position) else { return false };
        self.inbox.iter().take(position).all(|earlier| {
            !matches!(earlier, PendingInput::Loopback(_)) && discriminant(earlier) != discriminant(input)
        })
    }

    /// The input that node `id` receives by `pick`; `None` if that is impossible.
    pub(crate) fn picked_input(&self, id: NodeId, pick: InboxPick) -> Option<InputOf<S::Machine>> {
        let input = self.inbox.get(pick.position).filter(|_| self.can_overtake(pick.position))?;
        match input {
            PendingInput::Loaded { log, from, entries, rereads } => {
                let read = match pick.reread {
                    Some(at) => &rereads.get(at).filter(|(missing, _)| *missing == 0)?.1,
                    None => entries,
                };
                let entries = match pick.entries {
                    Some(count) => read.get(..count).filter(|first| !first.is_empty())?,
                    None => read,
                };
                Some(Input::Loaded { log: *log, from: *from, entries: entries.to_vec() })
            }
            _ if pick.reread.is_some() || pick.entries.is_some() => None,
            PendingInput::Loopback(message) => Some(Input::Message { from: id, message: message.clone() }),
            PendingInput::Request(request) => Some(Input::Request(request.clone())),
        }
    }

    /// Reads entries for a load, and puts them into the inbox.
    ///
    /// If the load `has_waited` for an fsync, a real driver may have written any of the records that are still pending
    /// in the same batch. The read then sees them, although the machine emitted them after the load.
    pub(crate) fn load(&mut self, log: LogId, from: u64, upto: u64, has_waited: bool) {
        let entries: Vec<_> = self.disk().range(log, from..=upto).cloned().collect();
        let mut rereads: Vec<(usize, Vec<_>)> = Vec::new();
        if has_waited && self.ledger.has_pending() {
            let mut image = self.disk().clone();
            for (missing, record) in (1..).zip(self.pending_records()) {
                // The flush of a record that does not fit reports that.
                if image.apply(record.clone()).is_err() {
                    break;
                }
                let reread: Vec<_> = image.range(log, from..=upto).cloned().collect();
                if reread != entries && rereads.iter().all(|(_, known)| *known != reread) {
                    rereads.push((missing, reread));
                }
            }
        }
        self.inbox.push_back(PendingInput::Loaded { log, from, entries, rereads });
    }

    /// Tells the loads in the inbox that one more record is durable.
    pub(crate) fn count_flush(&mut self) {
        for input in &mut self.inbox {
            if let PendingInput::Loaded { rereads, .. } = input {
                rereads.iter_mut().for_each(|(missing, _)| *missing = missing.saturating_sub(1));
            }
        }
    }
}
