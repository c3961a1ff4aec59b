//! Handles events from other participants, which may arrive late, repeated or out of order.

use alloc::boxed::Box;

use super::execution::StateBefore;
use super::progress::{Event, Saga, SagaState, steps_of};
use super::{Entry, Facts, GlobalSagaId, Message, Notice, Participant, Publication, Rejection};
use crate::Payload;
use crate::id::NodeId;
use crate::machine::Context;
use crate::saga::config::find_unchanged;
use crate::saga::{Definition, SagaId, StepSet};

impl<D: Payload> Participant<D> {
    pub(super) fn on_message(&mut self, from: NodeId, message: Message<D>, cx: &mut impl Context<Self>) {
        if from == self.me || !self.config.is_participant(from) {
            return reject(from, Rejection::NotAParticipant, cx);
        }
        let taken = match message {
            Message::Event(event) => self.on_event(from, event, cx),
            Message::Ack { saga, facts } => self.on_ack(from, saga, &facts, cx),
            Message::Forgotten { initiator, low_watermark } => {
                self.on_forgotten(initiator, low_watermark, cx)
            }
        };
        if let Err(reason) = taken {
            reject(from, reason, cx);
        }
    }

    fn on_event(
        &mut self,
        from: NodeId,
        event: Publication<D>,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Rejection> {
        let Publication { saga: name, low_watermark, definition, version, fingerprint, input, facts } = event;
        if !self.config.is_participant(name.initiator) {
            return Err(Rejection::NotAParticipant);
        }
        self.on_forgotten(name.initiator, low_watermark, cx)?;
        // A late event for a forgotten saga must not make us join the saga again and rerun its steps. Reply
        // with the low watermark, so that the sender stops retransmitting.
        if name.saga < self.low_watermark(name.initiator) {
            cx.send(
                from,
                Message::Forgotten {
                    initiator: name.initiator,
                    low_watermark: self.low_watermark(name.initiator),
                },
            );
            return Ok(());
        }
        if let Some(saga) = self.sagas.get(&name) {
            let known = &saga.state;
            let same = (known.definition, known.version, known.fingerprint)
                == (definition, version, fingerprint)
                && known.input == input;
            if !same {
                return Err(Rejection::Contradiction);
            }
            return self.learn(from, name, &facts, true, cx);
        }
        if name.initiator == self.me {
            return Err(Rejection::UnknownSaga);
        }
        let known = find_unchanged(&self.config.definitions, (definition, version, fingerprint));
        let (place, _) = known.ok_or(Rejection::UnknownDefinition)?;
        if self.saga_count(name.initiator) >= self.config.max_sagas
            || input.size_bytes() > self.config.max_input_bytes
        {
            return Err(Rejection::BeyondLimit);
        }
        self.join_saga(from, name, place, input, &facts, cx)
    }

    /// Joins a saga that is new to this participant.
    fn join_saga(
        &mut self,
        from: NodeId,
        name: GlobalSagaId,
        place: usize,
        input: D,
        facts: &Facts,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Rejection> {
        let plan = self.config.definitions.get(place).ok_or(Rejection::UnknownDefinition)?;
        let own_steps = steps_of(plan, self.me);
        let has_part = from == name.initiator || !steps_of(plan, from).is_empty();
        if own_steps.is_empty() || !has_part {
            return Err(Rejection::NotAParticipant);
        }
        let nothing = Facts::default();
        check_received_facts(&nothing, facts, own_steps, name.initiator == self.me, plan)?;
        let state = SagaState::new(plan, input, *facts);
        let entry = Entry::Saga { saga: name, state: Box::new(state.clone()) };
        let log_index = self.journal.append(name, None, entry, cx);
        let mut saga = Saga::new((self.me, name), state, Some((place, plan)), log_index);
        saga.update_peer(from, facts);
        self.sagas.insert(name, saga);
        self.react(name, StateBefore { reply_to: Some(from), ..StateBefore::default() }, cx);
        Ok(())
    }

    fn on_ack(
        &mut self,
        from: NodeId,
        name: GlobalSagaId,
        facts: &Facts,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Rejection> {
        if self.sagas.contains_key(&name) {
            return self.learn(from, name, facts, false, cx);
        }
        // The network may deliver an acknowledgement after its saga was forgotten. That is no error.
        if name.saga < self.low_watermark(name.initiator) { Ok(()) } else { Err(Rejection::UnknownSaga) }
    }

    /// Merges the facts that the participant `from` has sent into ours, and reacts to them. `asks` is set if
    /// they came in an event, which needs a reply, and not in an `Ack`.
    fn learn(
        &mut self,
        from: NodeId,
        name: GlobalSagaId,
        facts: &Facts,
        asks: bool,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Rejection> {
        let plan = self.definition(name).ok_or(Rejection::UnknownDefinition)?;
        let Some(saga) = self.sagas.get(&name) else { return Ok(()) };
        if !saga.peers.iter().any(|peer| peer.node == from) {
            return Err(Rejection::NotAParticipant);
        }
        let known = saga.state.facts;
        check_received_facts(&known, facts, saga.own_steps, name.initiator == self.me, plan)?;
        let before = StateBefore { reply_to: asks.then_some(from), ..self.state_before(name) };
        if let Some(saga) = self.sagas.get_mut(&name) {
            saga.update_peer(from, facts);
        }
        if !known.includes(facts) {
            self.record(name, Event::Learned(*facts), cx);
        }
        self.react(name, before, cx);
        self.forget_finished(cx);
        Ok(())
    }

    /// Raises the low watermark of `initiator` and forgets the sagas below it. The news need not come from
    /// the initiator itself, because every participant relays the low watermarks that it knows.
    fn on_forgotten(
        &mut self,
        initiator: NodeId,
        low_watermark: SagaId,
        cx: &mut impl Context<Self>,
    ) -> Result<(), Rejection> {
        if !self.config.is_participant(initiator) {
            return Err(Rejection::NotAParticipant);
        }
        if low_watermark <= self.low_watermark(initiator) {
            return Ok(());
        }
        // Reject a watermark that no correct peer can send. Only we raise our own low watermark, so no peer
        // can know a higher one. And an initiator forgets a saga only after all participants have confirmed
        // its end, so the watermark cannot cover a saga that is still running here.
        let running =
            self.sagas_of(initiator).any(|(name, _)| name.saga < low_watermark && self.end(*name).is_none());
        if initiator == self.me || running {
            return Err(Rejection::Contradiction);
        }
        self.raise_low_watermark(initiator, low_watermark, cx);
        Ok(())
    }
}

/// Checks that received `facts` are consistent with the `known` ones. We are the only source of facts about
/// our own steps and, if we are the initiator, about a cancellation. So a sender that claims to know more
/// about these than we do is faulty.
fn check_received_facts(
    known: &Facts,
    facts: &Facts,
    own_steps: StepSet,
    initiates: bool,
    plan: &Definition,
) -> Result<(), Rejection> {
    let cancel_is_known =
        !initiates || facts.cancel_requested.is_none() || facts.cancel_requested == known.cancel_requested;
    let mut both = *known;
    both.join(facts);
    let is_valid = known.includes(&facts.of_steps(own_steps))
        && cancel_is_known
        && facts.check(plan).is_ok()
        && both.check(plan).is_ok();
    if is_valid { Ok(()) } else { Err(Rejection::Contradiction) }
}

/// Tells the application that we have dropped an invalid message. The notice says nothing about durable
/// state, so it need not wait for an fsync.
pub(super) fn reject<D: Payload>(from: NodeId, reason: Rejection, cx: &mut impl Context<Participant<D>>) {
    cx.notify_immediate(Notice::Rejected { from, reason });
}
