//! One step of a replica: Raft first, then the machine on top of it.

use alloc::collections::VecDeque;

use super::api::{Message, Notice, Timer};
use super::config::{Member, ReplicaConfig};
use super::leadership::{Leadership, MachineContext, PendingStep};
use super::{ChangeOf, ConfigError, OnRaft, Replicated};
use crate::durable::{DurableState, Image, Recover, RecoverError};
use crate::id::{LogId, RequestId};
use crate::ledger::Output;
use crate::machine::{Context, Effect, EffectOf, InnerContext, Input, InputOf, Machine, Release};
use crate::raft::{self, Index, Raft};
use crate::shared::Shared;

/// The notices that Raft emitted in one step and that are not processed yet, in order.
type RaftNotices<M> = VecDeque<(raft::Notice<ChangeOf<M>>, Release)>;

impl<M: Replicated> Machine for OnRaft<M> {
    type Config = Member<M::Config>;
    type Message = super::MessageOf<M>;
    type Timer = Timer<M::Timer>;
    type Request = M::Request;
    type Cell = raft::Cell;
    type Entry = raft::Entry<ChangeOf<M>>;
    type Notice = Notice<M::Request, M::Notice>;

    fn is_urgent(message: &Self::Message) -> bool {
        match message {
            Message::Raft(message) => Raft::is_urgent(message),
            Message::Inner(message) => M::is_urgent(message),
        }
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let mut notices = RaftNotices::<M>::new();
        let below = match input {
            Input::Start => Input::Start,
            Input::Message { from, message: Message::Raft(message) } => Input::Message { from, message },
            Input::Timer(Timer::Raft(timer)) => Input::Timer(timer),
            Input::Loaded { log, from, entries } => Input::Loaded { log, from, entries },
            Input::Message { from, message: Message::Inner(message) } => {
                if !self.is_busy() {
                    self.step_machine(Input::Message { from, message }, &mut notices, cx);
                }
                return self.process_notices(notices, cx);
            }
            // Never refuse a timer, even when busy: it would not expire again.
            Input::Timer(Timer::Inner(timer)) => {
                self.step_machine(Input::Timer(timer), &mut notices, cx);
                return self.process_notices(notices, cx);
            }
            Input::Request(request) => {
                self.on_request(request, &mut notices, cx);
                return self.process_notices(notices, cx);
            }
        };
        self.raft.step(below, &mut raft_context(cx, &mut notices));
        self.process_notices(notices, cx);
    }
}

impl<M: Replicated> OnRaft<M> {
    /// A new replica with nothing durable.
    ///
    /// # Errors
    /// [`ConfigError`], if the configuration is invalid.
    pub fn new(member: Member<M::Config>) -> Result<Self, ConfigError> {
        member.validate()?;
        let Member { raft, machine_id, machine, max_pending_steps } = member;
        let raft = Raft::new(raft)?;
        Ok(Self::from_parts(raft, ReplicaConfig { machine_id, machine, max_pending_steps }))
    }

    fn from_parts(raft: Raft<ChangeOf<M>>, config: ReplicaConfig<M::Config>) -> Self {
        Self {
            raft,
            config: Shared(config.into()),
            image: Image::default(),
            corrupt: false,
            leadership: None,
        }
    }

    fn is_busy(&self) -> bool {
        self.leadership.as_ref().is_some_and(|life| life.pending.len() >= self.config.max_pending_steps)
    }

    fn on_request(&mut self, request: M::Request, told: &mut RaftNotices<M>, cx: &mut impl Context<Self>) {
        if self.leadership.is_none() {
            let leader = self.raft.leader().filter(|leader| *leader != self.raft.id());
            cx.notify_immediate(Notice::NotLeader { request, leader });
        } else if self.is_busy() {
            cx.notify_immediate(Notice::Full { request });
        } else {
            self.step_machine(Input::Request(request), told, cx);
        }
    }

    /// Runs one step of the machine, if it runs here. Proposes the step's records, and holds back its outputs until
    /// they are committed. A step without records is proposed as well: a deposed leader must not send its outputs.
    fn step_machine(&mut self, input: InputOf<M>, told: &mut RaftNotices<M>, cx: &mut impl Context<Self>) {
        let Some(life) = &mut self.leadership else { return };
        let max_bytes = self.raft.config().max_command_bytes;
        let mut gather = MachineContext::new(cx, self.config.machine_id, max_bytes);
        life.machine.step(input, &mut gather);
        let Some((commands, outputs)) = gather.finish() else { return };
        let others = commands.len().saturating_sub(1) as u64;
        let propose = Input::Request(raft::Request::Propose { id: RequestId(0), commands });
        let index = Index(self.raft.next_proposed().0.saturating_add(others));
        let mut answers = RaftNotices::<M>::new();
        self.raft.step(propose, &mut raft_context(cx, &mut answers));
        let is_refused = answers.iter().any(|(notice, _)| matches!(notice, raft::Notice::Refused { .. }));
        told.append(&mut answers);
        if is_refused {
            // The machine has stepped, but its records are lost: the leadership ends as if by a crash.
            self.end_leadership(cx);
        } else {
            life.pending.push_back(PendingStep { index, outputs });
        }
    }

    /// Processes all notices of Raft, and the inputs of the machine that follow from them.
    fn process_notices(&mut self, mut told: RaftNotices<M>, cx: &mut impl Context<Self>) {
        let mut inputs = VecDeque::new();
        // Begin at most one leadership in a step. Otherwise one whose first proposal is refused would begin again for
        // ever.
        let mut may_begin = self.leadership.is_none();
        loop {
            // Before committed entries are processed: under another leader they are not this leadership's proposals.
            if self.leadership.as_ref().is_some_and(|life| !self.is_leader_in(life.term)) {
                self.end_leadership(cx);
                inputs.clear();
            }
            while let Some((notice, release)) = told.pop_front() {
                self.on_raft_notice(notice, release, &mut inputs, cx);
            }
            if may_begin && self.leadership.is_none() && self.can_begin_leadership() {
                may_begin = false;
                self.begin_leadership(&mut inputs, cx);
            }
            match inputs.pop_front() {
                Some(input) => self.step_machine(input, &mut told, cx),
                None if told.is_empty() => return,
                None => {}
            }
        }
    }

    fn on_raft_notice(
        &mut self,
        notice: raft::Notice<ChangeOf<M>>,
        release: Release,
        inputs: &mut VecDeque<InputOf<M>>,
        cx: &mut impl Context<Self>,
    ) {
        match notice {
            raft::Notice::Committed { first, entries } => {
                for (entry, index) in entries.iter().zip(first.0..) {
                    if let Some(change) = entry.command()
                        && let Err(corrupt) = self.apply_change(change)
                    {
                        self.mark_corrupt(corrupt, cx);
                    }
                    self.release_outputs(Index(index), inputs, cx);
                }
            }
            raft::Notice::LeaderChanged { term, leader } => {
                cx.emit(Effect::Notify { notice: Notice::LeaderChanged { term, leader }, release });
            }
            raft::Notice::Rejected { from, reason } => {
                cx.emit(Effect::Notify { notice: Notice::Rejected { from, reason }, release });
            }
            raft::Notice::NotRegistered { peer: by, reason } => {
                cx.emit(Effect::Notify { notice: Notice::NotRegistered { peer: by, reason }, release });
            }
            raft::Notice::LostEntries { peer, acknowledged, intact: left } => {
                let notice = Notice::LostEntries { peer, acknowledged, intact: left };
                cx.emit(Effect::Notify { notice, release });
            }
            // No replica saves a snapshot, so no correct leader sends one.
            raft::Notice::Restore { .. } => {
                let what = "a snapshot has replaced records of the machine, which it cannot restore";
                self.mark_corrupt(RecoverError::Inconsistent(what), cx);
            }
            // No replica requests reads or transfers.
            raft::Notice::ReadReady { .. } | raft::Notice::Transferred { .. } => {}
            // The replicas are fixed: no request changes them.
            raft::Notice::MembersChanged { .. } | raft::Notice::Joining { .. } => {}
            // Replies to proposals are handled in `step_machine`.
            raft::Notice::Accepted { .. }
            | raft::Notice::Refused { .. }
            | raft::Notice::SnapshotSaved { .. }
            | raft::Notice::SnapshotChunk { .. } => {}
        }
    }

    /// Applies a committed command to the image.
    fn apply_change(&mut self, change: &ChangeOf<M>) -> Result<(), RecoverError> {
        for record in change.records() {
            self.image
                .apply(record.clone())
                .map_err(|_| RecoverError::Inconsistent("a committed record does not fit those before it"))?;
        }
        Ok(())
    }

    /// The entry at `index` is committed: releases the outputs that waited for it.
    fn release_outputs(
        &mut self,
        index: Index,
        inputs: &mut VecDeque<InputOf<M>>,
        cx: &mut impl Context<Self>,
    ) {
        let Some(life) = &mut self.leadership else { return };
        let machine_id = self.config.machine_id;
        while life.pending.front().is_some_and(|waiting| waiting.index <= index)
            && let Some(waiting) = life.pending.pop_front()
        {
            for output in waiting.outputs {
                match output {
                    Output::Send { to, message } => cx.send(to, Message::Inner(message)),
                    Output::Notify(notice) => cx.notify(Notice::Inner(notice)),
                    Output::Loopback(message) => {
                        inputs.push_back(Input::Message { from: machine_id, message });
                    }
                    Output::Load { log, from, upto } => {
                        inputs.push_back(load_entries::<M>(&self.image, log, from, upto));
                    }
                }
            }
        }
    }

    fn is_leader_in(&self, term: raft::Term) -> bool {
        self.raft.is_leader() && self.raft.term() == term
    }

    /// Whether this replica leads and has applied its whole log. Then an entry of its own term is committed, and no
    /// earlier proposal can still be committed later.
    fn can_begin_leadership(&self) -> bool {
        let last = self.raft.last();
        !self.corrupt
            && self.raft.is_leader()
            && last.term == self.raft.term()
            && self.raft.applying() == last.index
    }

    fn begin_leadership(&mut self, inputs: &mut VecDeque<InputOf<M>>, cx: &mut impl Context<Self>) {
        let term = self.raft.term();
        match M::recover(self.config.machine.clone(), &self.image, 0) {
            Ok(machine) => {
                self.leadership = Some(Leadership { term, machine, pending: VecDeque::new() });
                cx.notify(Notice::LeadershipGained { term });
                inputs.push_back(Input::Start);
            }
            Err(corrupt) => self.mark_corrupt(corrupt, cx),
        }
    }

    /// The machine cannot recover from what is committed, so it never runs here again. The application is notified
    /// once.
    fn mark_corrupt(&mut self, corrupt: RecoverError, cx: &mut impl Context<Self>) {
        if !self.corrupt {
            self.corrupt = true;
            cx.notify(Notice::RecoveryFailed(corrupt));
        }
        self.end_leadership(cx);
    }

    fn end_leadership(&mut self, cx: &mut impl Context<Self>) {
        if let Some(life) = self.leadership.take() {
            cx.notify_immediate(Notice::LeadershipLost { term: life.term });
        }
    }
}

/// The entries that the machine asked to read.
fn load_entries<M: Replicated>(
    image: &Image<M::Cell, M::Entry>,
    log: LogId,
    from: u64,
    upto: u64,
) -> InputOf<M> {
    Input::Loaded { log, from, entries: image.range(log, from..=upto).cloned().collect() }
}

/// The context of Raft. Its effects become effects of the replica, except for notices, which are collected.
fn raft_context<'a, M: Replicated>(
    cx: &'a mut impl Context<OnRaft<M>>,
    notices: &'a mut RaftNotices<M>,
) -> impl Context<Raft<ChangeOf<M>>> {
    InnerContext::new(cx, |effect: EffectOf<Raft<ChangeOf<M>>>, cx| {
        cx.emit(match effect {
            Effect::Persist(record) => Effect::Persist(record),
            Effect::Send { to, message, release } => {
                Effect::Send { to, message: Message::Raft(message), release }
            }
            Effect::SetTimer { timer, after } => Effect::SetTimer { timer: Timer::Raft(timer), after },
            Effect::CancelTimer(timer) => Effect::CancelTimer(Timer::Raft(timer)),
            Effect::Load { log, from, upto } => Effect::Load { log, from, upto },
            Effect::Notify { notice, release } => return notices.push_back((notice, release)),
        });
    })
}

/// This layer ignores the applied index: the log is replayed from its beginning, and each new leader's machine emits
/// the notices that it emits after a crash.
impl<M: Replicated> Recover for OnRaft<M> {
    fn recover(
        member: Member<M::Config>,
        stored: &(impl DurableState<Self::Cell, Self::Entry> + ?Sized),
        _applied: u64,
    ) -> Result<Self, RecoverError> {
        member.validate().map_err(RecoverError::config)?;
        let Member { raft, machine_id, machine, max_pending_steps } = member;
        Ok(Self::from_parts(
            Raft::recover(raft, stored, 0)?,
            ReplicaConfig { machine_id, machine, max_pending_steps },
        ))
    }

    fn check_durable_state(&self, image: &Image<Self::Cell, Self::Entry>) -> Result<(), &'static str> {
        self.raft.check_durable_state(image)
    }
}
