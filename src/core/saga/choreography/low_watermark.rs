//! Forgets finished sagas and recognizes late events about them, with one low watermark for each initiator.
//!
//! The *initiator* of a saga is the participant that began it. It forgets its sagas in the order of their
//! ids, each once the saga has ended, the application has processed the end, and all other participants have
//! confirmed that they know the end. It then raises its *low watermark* above the saga. No participant joins
//! a saga below the low watermark that it knows, however late an event about that saga arrives. So one id for
//! each initiator covers all sagas that were ever forgotten.

use alloc::vec::Vec;

use super::progress::Saga;
use super::{Cell, GlobalSagaId, LOW_WATERMARKS, Message, Notice, Participant, Timer};
use crate::Payload;
use crate::durable::Record;
use crate::id::NodeId;
use crate::machine::Context;
use crate::saga::SagaId;

impl<D: Payload> Participant<D> {
    /// The low watermark of `initiator`: all of its sagas below this one are forgotten.
    pub(super) fn low_watermark(&self, initiator: NodeId) -> SagaId {
        self.low_watermarks.get(&initiator).copied().unwrap_or_default()
    }

    /// The retained sagas of one initiator, by id.
    pub(super) fn sagas_of(
        &self,
        initiator: NodeId,
    ) -> impl DoubleEndedIterator<Item = (&GlobalSagaId, &Saga<D>)> {
        let name = |saga| GlobalSagaId { initiator, saga };
        self.sagas.range(name(SagaId(0))..=name(SagaId(u64::MAX)))
    }

    /// The number of retained sagas of one initiator.
    pub(super) fn saga_count(&self, initiator: NodeId) -> usize {
        self.sagas_of(initiator).count()
    }

    /// Forgets the oldest sagas that we have initiated, for as long as the application has acknowledged their
    /// end and all participants know it. Then announces the new low watermark.
    pub(super) fn forget_finished(&mut self, cx: &mut impl Context<Self>) {
        let me = self.me;
        let is_finished = |(name, saga): &(&GlobalSagaId, &Saga<D>)| {
            saga.state.end_acknowledged && self.is_end_known_by_all(**name)
        };
        let Some(last) = self.sagas_of(me).take_while(is_finished).last().map(|(name, _)| name.saga) else {
            return;
        };
        let low_watermark = SagaId(last.0.saturating_add(1));
        let finished = self.sagas_of(me).take_while(|(name, _)| name.saga < low_watermark);
        let mut told: Vec<NodeId> =
            finished.flat_map(|(_, saga)| saga.peers.iter().map(|peer| peer.node)).collect();
        told.sort_unstable();
        told.dedup();
        self.raise_low_watermark(me, low_watermark, cx);
        // We do not retransmit this message. A node that misses it learns the low watermark from the events
        // of our next saga, or from the reply when it publishes an event about a forgotten saga.
        for node in told {
            cx.send(node, Message::Forgotten { initiator: me, low_watermark });
        }
    }

    pub(super) fn raise_low_watermark(
        &mut self,
        initiator: NodeId,
        low_watermark: SagaId,
        cx: &mut impl Context<Self>,
    ) {
        // Persist the low watermark before we remove the sagas. Otherwise, after a crash, we could take a
        // late event for a new saga and run its steps again.
        self.low_watermarks.insert(initiator, low_watermark);
        let value = Cell::LowWatermarks(
            self.low_watermarks.iter().map(|(node, low_watermark)| (*node, *low_watermark)).collect(),
        );
        cx.persist(Record::Put { cell: LOW_WATERMARKS, value });
        loop {
            let first = self.sagas_of(initiator).next().map(|(name, _)| *name);
            let Some(name) = first.filter(|name| name.saga < low_watermark) else { break };
            self.journal.release(self.sagas.remove(&name).map(|saga| saga.log_index));
            cx.cancel_timer(Timer::Resend { saga: name });
        }
        cx.notify(Notice::Forgotten { initiator, low_watermark });
    }
}
