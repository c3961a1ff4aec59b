//! One step of a replica: Raft first, then the machine on top of it.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use super::api::{Message, Notice, Timer};
use super::config::{Member, ReplicaConfig, SPARE};
use super::leadership::{Leadership, MachineContext, Wait};
use super::level::{Levels, needs_levels, reported_level};
use super::managed::{ORDER, Order};
use super::retirement::Retirement;
use super::{ChangeOf, ConfigError, Disk, OnRaft, Replicated};
use crate::durable::{DurableState, Image, Recover, RecoverError};
use crate::id::{NodeId, RequestId};
use crate::ledger::{Output, OutputOf};
use crate::machine::{Capabilities, Context, Effect, Input, InputOf, Machine, Origin, Release};
use crate::raft::{self, Commands, Index, Position, Raft};
use crate::replicated::applier::{Applier, Event, Owner};
use crate::shared::Shared;
use crate::versions::LEVELS;
use crate::wire::Encoding;

/// The ids of this layer's requests to Raft.
const PROPOSAL: RequestId = RequestId(0);
const READ: RequestId = RequestId(1);
pub(super) const HANDOVER: RequestId = RequestId(2);

impl<M: Replicated> Machine for OnRaft<M> {
    type Config = Member<M::Config>;
    type Message = super::MessageOf<M>;
    type Timer = Timer<M::Timer>;
    type Request = M::Request;
    type Cell = raft::Cell;
    type Entry = raft::Entry<ChangeOf<M>>;
    type Notice = Notice<M::Request, M::Notice>;

    const CAPABILITIES: Capabilities = Raft::<ChangeOf<M>>::CAPABILITIES
        .union(M::CAPABILITIES)
        .union(if M::LEVEL > 0 { LEVELS } else { Capabilities::NONE });

    fn for_peer(message: Self::Message, peer: Capabilities) -> Option<Self::Message> {
        match message {
            Message::Raft(message) if !peer.contains(LEVELS) && needs_levels::<M>(&message) => None,
            Message::Raft(message) => Raft::for_peer(message, peer).map(Message::Raft),
            Message::Inner(message) => M::for_peer(message, peer).map(Message::Inner),
            Message::ChunkSaved => Some(message),
        }
    }

    fn configured_node(member: &Self::Config) -> Option<NodeId> {
        Some(member.raft.me)
    }

    fn seed_config(member: &mut Self::Config, seed: u64) {
        M::seed_config(&mut member.machine, seed);
    }

    fn fit_to_messages(member: &mut Self::Config, max_bytes: usize) -> Result<(), ConfigError> {
        Raft::<ChangeOf<M>>::fit_to_messages(&mut member.raft, max_bytes)?;
        M::fit_to_messages(&mut member.machine, max_bytes)
    }

    fn member_address(&self, node: NodeId) -> Option<&[u8]> {
        self.raft().member_address(node)
    }

    fn origin(&self) -> Option<Origin> {
        self.raft().origin()
    }

    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &Self::Message) -> bool {
        // Only Raft messages get the group's identity check. The machine's own peers, such as participants,
        // are not members of the group.
        let Message::Raft(message) = message else { return true };
        // Let level reports through unchecked, because they can arrive before the two replicas have
        // registered with each other.
        reported_level::<M>(message).is_some() || self.applier.raft.admit_message(from, origin, message)
    }

    fn is_urgent(message: &Self::Message) -> bool {
        match message {
            Message::Raft(message) => Raft::is_urgent(message),
            Message::Inner(message) => M::is_urgent(message),
            Message::ChunkSaved => false,
        }
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Start => self.applier.step(Input::Start, cx),
            Input::Message { from, message } => match message {
                // Decline a leadership transfer if we could not run the machine. We would only transfer it
                // again, and two such replicas would pass it back and forth.
                Message::Raft(raft::Message::TimeoutNow { .. }) if self.corrupt || self.is_retiring() => {}
                Message::Raft(message) => self.on_raft_message(from, message, cx),
                Message::Inner(_) if self.is_retiring() => {}
                Message::Inner(message) if self.has_room_for_messages() => {
                    self.step_machine(Input::Message { from, message }, cx);
                }
                Message::ChunkSaved if from == self.raft().id() => self.applier.save_chunk(cx),
                Message::Inner(_) | Message::ChunkSaved => {}
            },
            Input::Timer(Timer::Raft(timer)) => {
                self.applier.step(Input::Timer(timer), cx);
                if self.corrupt && timer == raft::Timer::Heartbeat {
                    self.hand_over(cx);
                }
            }
            Input::Timer(Timer::Inner(_)) if self.is_retiring() => {}
            // Deliver a timer even when we are over the limits, because a dropped timer would never fire
            // again.
            Input::Timer(Timer::Inner(timer)) => self.step_machine(Input::Timer(timer), cx),
            Input::Loaded { log, from, entries } => {
                self.applier.step(Input::Loaded { log, from, entries }, cx);
            }
            Input::Request(request) => self.on_request(request, cx),
        }
        self.process_events(cx);
    }
}

impl<M: Replicated> OnRaft<M> {
    /// A new replica with an empty disk. It takes part once every other replica has recorded its store, so a replica whose
    /// disk was emptied stays out.
    ///
    /// # Errors
    /// [`ConfigError`], if the configuration is invalid.
    pub fn new(member: Member<M::Config>) -> Result<Self, ConfigError> {
        member.validate()?;
        Ok(Self::from_parts(Raft::create(member.unlimited_raft())?, member))
    }

    fn from_parts(raft: Raft<ChangeOf<M>>, member: Member<M::Config>) -> Self {
        let Member { machine_id, mut machine, max_pending_steps, compact_after_bytes, .. } = member;
        M::fit_to_records(&mut machine, member.raft.config.max_command_bytes);
        let config = ReplicaConfig {
            machine_id,
            machine,
            max_pending_steps,
            max_uncommitted_bytes: member.raft.config.max_uncommitted_bytes,
            max_level: member.max_level.min(M::LEVEL),
        };
        Self {
            applier: Applier::new(raft, Disk::default(), compact_after_bytes),
            config: Shared(config.into()),
            corrupt: false,
            handovers: 0,
            is_reading: false,
            leadership: None,
            order: None,
            levels: Levels::default(),
            retirement: Retirement::NotRequested,
            next_repair: crate::time::Time::ZERO,
        }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.pending_steps() >= self.config.max_pending_steps
    }

    /// Whether Raft's uncommitted entries have reached `max_bytes`, or nearly the limit on their number. The
    /// number needs its own check, because one step can produce several entries.
    fn is_log_full(&self, max_bytes: usize) -> bool {
        let (entries, bytes) = self.raft().unfinished();
        let max_entries = self.raft().config().max_uncommitted_entries.saturating_sub(SPARE);
        bytes >= max_bytes || entries >= max_entries.max(1) as u64
    }

    /// Whether the machine may handle another message. Messages mostly finish work that was already accepted,
    /// so they get about twice the limits of requests. Otherwise a long burst of requests would crowd them
    /// out, and that work would time out.
    fn has_room_for_messages(&self) -> bool {
        let spare_bytes = self.config.max_uncommitted_bytes.max(self.raft().config().max_command_bytes);
        let max_bytes = self.config.max_uncommitted_bytes.saturating_add(spare_bytes);
        let max_steps = self.config.max_pending_steps.saturating_mul(2);
        self.pending_steps() < max_steps && !self.is_log_full(max_bytes)
    }

    fn on_request(&mut self, request: M::Request, cx: &mut impl Context<Self>) {
        // Both refusals only say that nothing changed, so they need not wait for an fsync.
        if self.leadership.is_none() || self.is_retiring() {
            let leader = self.raft().leader().filter(|leader| *leader != self.raft().id());
            cx.notify_immediate(Notice::NotLeader { request, leader });
        } else if self.is_busy()
            || (M::adds_work(&request) && self.is_log_full(self.config.max_uncommitted_bytes))
        {
            cx.notify_immediate(Notice::Full { request });
        } else {
            self.step_machine(Input::Request(request), cx);
        }
    }

    /// Runs one step of the machine, if it runs here. Proposes the step's records, and holds back its outputs.
    fn step_machine(&mut self, input: InputOf<M>, cx: &mut impl Context<Self>) {
        let Some(leadership) = &mut self.leadership else { return };
        let max_bytes = self.applier.raft.config().max_command_bytes;
        let mut gather = MachineContext::new(cx, self.config.machine_id, max_bytes);
        leadership.machine.step(input, &mut gather);
        let (commands, outputs) = gather.finish();
        if commands.is_empty() {
            // Timers keep firing even if we cannot reach a majority, so held-back outputs could pile up
            // without limit. At about three times `max_pending_steps`, drop them by restarting the machine.
            if leadership.pending.len() / 3 > self.config.max_pending_steps {
                self.end_leadership(cx);
            } else if !outputs.is_empty() {
                leadership.push(Wait::NextRead, outputs);
            }
            return;
        }
        if commands.iter().any(|change| Encoding::Postcard.encode(change).is_err()) {
            // The step is dropped, so the notice claims nothing durable and need not wait for an fsync.
            cx.notify_immediate(Notice::UnreadableRecord);
            return self.end_leadership(cx);
        }
        if !self.propose(commands, outputs, cx) {
            // The machine has already changed its state, but Raft refused the records. Discard the machine,
            // as a crash would. It is recovered from the committed log later.
            self.end_leadership(cx);
        }
    }

    /// Proposes `commands`, and holds `outputs` back until they are committed. Returns whether Raft has accepted them.
    pub(super) fn propose(
        &mut self,
        commands: Commands<ChangeOf<M>>,
        outputs: Vec<OutputOf<M>>,
        cx: &mut impl Context<Self>,
    ) -> bool {
        let first = self.applier.raft.next_proposed();
        self.applier.request(raft::Request::Propose { id: PROPOSAL, commands }, cx);
        let last = Index(self.applier.raft.next_proposed().0.saturating_sub(1));
        let Some(leadership) = self.leadership.as_mut().filter(|_| last >= first) else { return false };
        leadership.push(Wait::Commit(last), outputs);
        true
    }

    /// Processes all events of Raft, and the inputs of the machine that follow from them.
    pub(super) fn process_events(&mut self, cx: &mut impl Context<Self>) {
        let mut inputs = VecDeque::new();
        // Start the machine at most once per call. Otherwise, if Raft refuses its first proposal, we would
        // stop and restart it in an endless loop.
        let mut may_begin = self.leadership.is_none();
        loop {
            // Check this before releasing outputs. Once another node leads, the entries committed at the
            // indices that we wait for may be that leader's and not ours.
            if self.leadership.as_ref().is_some_and(|leadership| !self.is_leader_in(leadership.term)) {
                self.end_leadership(cx);
            }
            // Handle Raft's events before `raise_level`. Removing the last old replica can allow a higher
            // level in the same step. If we proposed that level first, the `MembersChanged` event would
            // wrongly shift the index that it waits for (see `shift_commits`), and all later outputs would
            // stall until the next write.
            self.take_events(cx);
            self.raise_level(cx);
            self.take_events(cx);
            self.continue_repair(cx);
            self.notify_level(cx);
            self.release_outputs(&mut inputs, cx);
            if may_begin && self.can_begin_leadership() {
                may_begin = false;
                self.begin_leadership(&mut inputs, cx);
            }
            if let Some(input) = inputs.pop_front() {
                self.step_machine(input, cx);
            } else if !self.is_reading && self.change_waits(Wait::NextRead, Wait::Read) {
                self.is_reading = true;
                self.applier.request(raft::Request::Read { id: READ }, cx);
            } else {
                self.continue_retirement(cx);
                return self.continue_order(cx);
            }
        }
    }

    pub(super) fn take_events(&mut self, cx: &mut impl Context<Self>) {
        while let Some(event) = self.applier.next_event(true, cx) {
            // An entry or a snapshot may have raised the level.
            self.applier.state.has_parts = M::PARTS_LEVEL.is_some_and(|level| self.level() >= level);
            self.on_event(event, cx);
        }
    }

    fn on_event(&mut self, event: Event<ChangeOf<M>, ()>, cx: &mut impl Context<Self>) {
        let problem = match event {
            Event::Notice(notice, release) => return self.on_raft_notice(notice, release, cx),
            Event::Applied(_) | Event::Restored if self.applier.state.is_consistent => return,
            Event::Applied(_) | Event::Restored => "a committed record does not fit those before it",
            // The notice only reports a failure, so it need not wait for an fsync.
            Event::SaveFailed => return cx.notify_immediate(Notice::SnapshotFailed),
            Event::RestoreFailed(_) => "a snapshot of the records cannot be decoded",
        };
        self.mark_corrupt(RecoverError::Inconsistent(problem), cx);
    }

    fn on_raft_notice(
        &mut self,
        notice: raft::Notice<ChangeOf<M>>,
        release: Release,
        cx: &mut impl Context<Self>,
    ) {
        let notice = match notice {
            raft::Notice::ReadReady { .. } => return self.end_read(Wait::Nothing),
            raft::Notice::Refused { id: READ, .. } => return self.end_read(Wait::NextRead),
            raft::Notice::LeaderChanged { term, leader } => Notice::LeaderChanged { term, leader },
            raft::Notice::Rejected { from, reason } => Notice::Rejected { from, reason },
            raft::Notice::NotRegistered { peer, reason } => Notice::NotRegistered { peer, reason },
            raft::Notice::LostEntries { peer, acknowledged, intact } => {
                Notice::LostEntries { peer, acknowledged, intact }
            }
            raft::Notice::LongMessagesLost { peer } => Notice::LongMessagesLost { peer },
            raft::Notice::Joining { store } => Notice::Joining { store },
            raft::Notice::MembersChanged { members } => {
                let index = self.raft().members_index();
                self.leadership.iter_mut().for_each(|leadership| leadership.shift_commits(index));
                Notice::MembersChanged { members }
            }
            raft::Notice::Accepted { id: ORDER, index, term } => {
                self.order = self.order.map(|order| Order { entry: Some(Position { term, index }), ..order });
                return;
            }
            raft::Notice::Transferred { id: ORDER } => {
                let Some(Order { id, .. }) = self.order.take() else { return };
                Notice::Done { id }
            }
            raft::Notice::Refused { id: ORDER, reason } => {
                let Some(Order { id, .. }) = self.order.take() else { return };
                Notice::Refused { id, reason }
            }
            // Ignore the rest, including the answers to our proposals: `propose` has already seen whether
            // Raft accepted them.
            _ => return,
        };
        cx.emit(Effect::Notify { notice, release });
    }

    fn end_read(&mut self, next: Wait) {
        self.is_reading = false;
        self.change_waits(Wait::Read, next);
    }

    /// Changes the wait of every pending step that waits for `from` to `to`, and returns whether there was
    /// any.
    fn change_waits(&mut self, from: Wait, to: Wait) -> bool {
        self.leadership.as_mut().is_some_and(|leadership| leadership.change_waits(from, to))
    }

    /// Releases the outputs of the pending steps, oldest first, up to the first one that still waits for a
    /// commit or a read.
    fn release_outputs(&mut self, inputs: &mut VecDeque<InputOf<M>>, cx: &mut impl Context<Self>) {
        let Some(leadership) = &mut self.leadership else { return };
        while let Some(outputs) = leadership.pop_released(self.applier.applied.index) {
            for output in outputs {
                match output {
                    Output::Send { to, message } => cx.send(to, Message::Inner(message)),
                    Output::Notify(notice) => cx.notify(Notice::Inner(notice)),
                    Output::Loopback(message) => {
                        inputs.push_back(Input::Message { from: self.config.machine_id, message });
                    }
                    Output::Load { log, from, upto } => {
                        let entries = self.applier.state.image.range(log, from..=upto).cloned().collect();
                        inputs.push_back(Input::Loaded { log, from, entries });
                    }
                }
            }
        }
    }

    pub(super) fn is_leader_in(&self, term: raft::Term) -> bool {
        self.raft().is_leader() && self.raft().term() == term
    }

    /// Whether we may recover and start the machine: we lead, and have applied the whole log, which ends with
    /// an entry of our own term. The image is then complete, because no earlier proposal can still be
    /// committed later.
    fn can_begin_leadership(&self) -> bool {
        // During a leadership transfer Raft refuses proposals, so the machine would lose its first records.
        if self.is_retiring() || self.raft().transfer_target().is_some() {
            return false;
        }
        let is_applied = self.applier.applied.index.0.saturating_add(1) == self.raft().next_proposed().0;
        !self.corrupt && self.is_leader_in(self.raft().last().term) && is_applied
    }

    fn begin_leadership(&mut self, inputs: &mut VecDeque<InputOf<M>>, cx: &mut impl Context<Self>) {
        if self.level() > M::LEVEL {
            let problem = "the group is at the level of a later release: upgrade this replica";
            return self.mark_corrupt(RecoverError::Inconsistent(problem), cx);
        }
        let term = self.raft().term();
        match M::recover(self.config.machine.clone(), self.committed(), 0) {
            Ok(mut machine) => {
                machine.set_level(self.level());
                self.leadership = Some(Leadership::new(term, machine, self.level()));
                cx.notify(Notice::LeadershipGained { term });
                self.raise_level(cx);
                inputs.push_back(Input::Start);
            }
            Err(corrupt) => self.mark_corrupt(corrupt, cx),
        }
    }

    /// Gives up on running the machine, because it cannot be recovered from the committed records. The
    /// replica keeps voting and storing entries. The application is notified only the first time.
    pub(super) fn mark_corrupt(&mut self, corrupt: RecoverError, cx: &mut impl Context<Self>) {
        if !self.corrupt {
            (self.corrupt, self.applier.hides_priority) = (true, true);
            cx.notify(Notice::RecoveryFailed(corrupt));
        }
        self.end_leadership(cx);
    }

    /// Transfers the leadership away from a replica that cannot run the machine, trying the other voters in
    /// turn. Just stepping down is not enough: we may have the longest log, and then nobody else can be
    /// elected until we have replicated it.
    fn hand_over(&mut self, cx: &mut impl Context<Self>) {
        let raft = self.raft();
        if !raft.is_leader() || raft.transfer_target().is_some() {
            return;
        }
        let members = raft.membership().members().iter();
        let mut others =
            members.filter(|member| member.status == raft::Status::Voter && member.node != raft.id());
        let Some(turn) = self.handovers.checked_rem(others.clone().count()) else { return };
        let Some(to) = others.nth(turn).map(|member| member.node) else { return };
        self.handovers = turn.saturating_add(1);
        self.applier.request(raft::Request::TransferLeadership { id: HANDOVER, to }, cx);
    }

    pub(super) fn end_leadership(&mut self, cx: &mut impl Context<Self>) {
        if let Some(leadership) = self.leadership.take() {
            // The notice only says that the machine has stopped, so it need not wait for an fsync.
            cx.notify_immediate(Notice::LeadershipLost { term: leadership.term });
        }
    }
}

impl<M: Replicated> Owner<ChangeOf<M>> for OnRaft<M> {
    const CHUNK_SAVED: Self::Message = Message::ChunkSaved;

    fn message(message: raft::Message<ChangeOf<M>>) -> Self::Message {
        Message::Raft(message)
    }

    fn timer(timer: raft::Timer) -> Self::Timer {
        Timer::Raft(timer)
    }
}

/// `_applied` is ignored. A replica replays its latest snapshot and its log, and each new leader's machine
/// repeats the notices that it would repeat after a crash.
impl<M: Replicated> Recover for OnRaft<M> {
    fn recover(
        member: Member<M::Config>,
        stored: &(impl DurableState<Self::Cell, Self::Entry> + ?Sized),
        _applied: u64,
    ) -> Result<Self, RecoverError> {
        member.validate().map_err(RecoverError::config)?;
        Ok(Self::from_parts(Raft::recover(member.unlimited_raft(), stored, 0)?, member))
    }

    fn check_durable_state(&self, image: &Image<Self::Cell, Self::Entry>) -> Result<(), &'static str> {
        self.raft().check_durable_state(image)
    }
}
