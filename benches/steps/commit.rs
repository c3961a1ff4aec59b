//! Two-phase commit with three participants in one process, with disk images in memory. Effects are carried out
//! immediately, or batched by the ledger.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate::commit::{
    Config, Coordinator, Member, Message, Mode, Participant, Vote, coordinator, participant,
};
use quorate::durable::{Image, Recover};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::ledger::{LedgerOf, Output, OutputOf, PendingEffect, Timers};
use quorate::machine::{Context, Effect, EffectOf, Input, InputOf, RecordOf};
use quorate::time::{Delay, Time};

const COORDINATOR: NodeId = NodeId(1);

/// Counters of a run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) decided: u64,
    pub(crate) messages: u64,
    pub(crate) records: u64,
}

/// A node: its machine, and the state that a driver keeps for it.
struct Node<M: Recover> {
    machine: M,
    disk: Image<M::Cell, M::Entry>,
    timers: Timers<M::Timer>,
    /// With a ledger, records are written in batches, and effects that depend on them wait.
    ledger: Option<LedgerOf<M>>,
    me: NodeId,
}

/// Messages in flight: sender, receiver, message.
type Network = VecDeque<(NodeId, NodeId, Message<u64>)>;

/// Carries out the effects of one step. A record is durable as soon as it is in the image, so no later effect has to
/// wait.
struct DirectContext<'a, M: Recover> {
    me: NodeId,
    disk: &'a mut Image<M::Cell, M::Entry>,
    timers: &'a mut Timers<M::Timer>,
    network: &'a mut Network,
    told: &'a mut VecDeque<M::Notice>,
    counts: &'a mut Counts,
}

impl<M: Recover<Message = Message<u64>, Entry: Clone>> Context<M> for DirectContext<'_, M> {
    fn now(&self) -> Time {
        Time::ZERO
    }

    fn choose(&mut self, _upto: u32) -> u32 {
        0
    }

    fn emit(&mut self, effect: EffectOf<M>) {
        match effect {
            Effect::Persist(record) => self.persist(record),
            Effect::Send { to, message, .. } => self.send(to, message),
            Effect::SetTimer { timer, after } => self.set_timer(timer, after),
            Effect::CancelTimer(timer) => self.cancel_timer(timer),
            Effect::Notify { notice, .. } => self.notify(notice),
            Effect::Load { .. } => {}
        }
    }

    // Inlined, so that a record is built in place.
    #[inline(always)]
    fn persist(&mut self, record: RecordOf<M>) {
        self.counts.records += 1;
        self.disk.apply(record).expect("a valid record");
    }

    fn send(&mut self, to: NodeId, message: M::Message) {
        self.counts.messages += 1;
        self.network.push_back((self.me, to, message));
    }

    fn set_timer(&mut self, timer: M::Timer, after: Delay) {
        self.timers.set(timer, Time::ZERO.after(after.min));
    }

    fn cancel_timer(&mut self, timer: M::Timer) {
        self.timers.cancel(timer);
    }

    fn notify(&mut self, notice: M::Notice) {
        self.told.push_back(notice);
    }
}

impl<M: Recover<Message = Message<u64>, Entry: Clone>> Node<M> {
    fn new(me: NodeId, machine: M, batches: bool) -> Self {
        let ledger = batches.then(|| LedgerOf::<M>::new(me));
        Self { machine, disk: Image::default(), timers: Timers::new(), ledger, me }
    }

    /// One step: its records are written, its messages are sent, and its notices go to `told`.
    fn step(
        &mut self,
        input: InputOf<M>,
        network: &mut Network,
        counts: &mut Counts,
        told: &mut VecDeque<M::Notice>,
    ) {
        let Self { machine, disk, timers, ledger, me } = self;
        let mut port = DirectContext { me: *me, disk, timers, network, told, counts };
        match ledger {
            None => machine.step(input, &mut port),
            Some(ledger) => {
                machine.step(input, &mut ledger.context(Time::ZERO, || 0));
                carry_out(ledger, &mut port);
            }
        }
    }
}

/// Writes the pending records of a ledger in one batch, then carries out the effects that waited for them. Not inlined:
/// a step without a ledger need not save the registers that this function uses.
#[inline(never)]
fn carry_out<M>(ledger: &mut LedgerOf<M>, port: &mut DirectContext<'_, M>)
where
    M: Recover<Message = Message<u64>, Entry: Clone>,
{
    match ledger.begin_batch(usize::MAX) {
        // Outputs keep their order: a record is in the image before the effects that waited for it are carried out.
        Some(batch) => ledger.complete_into(batch, |held| match held {
            PendingEffect::Record(record) => port.persist(record),
            PendingEffect::Output(output) => put_out(output, port),
        }),
        None => {
            while let Some(output) = ledger.next_output() {
                put_out(output, port);
            }
        }
    }
}

/// Sends a message, or notifies the application.
#[inline(always)]
fn put_out<M: Recover<Message = Message<u64>, Entry: Clone>>(
    output: OutputOf<M>,
    port: &mut DirectContext<'_, M>,
) {
    match output {
        Output::Send { to, message } => port.send(to, message),
        Output::Notify(notice) => port.notify(notice),
        Output::Loopback(_) | Output::Load { .. } => {}
    }
}

pub(crate) struct Commit {
    coordinator: Node<Coordinator<u64>>,
    participants: Vec<Node<Participant<u64>>>,
    network: Network,
    to_coordinator: VecDeque<coordinator::Notice>,
    to_participant: VecDeque<participant::Notice<u64>>,
    mode: Mode,
    begun: u64,
    pub(crate) counts: Counts,
}

impl Commit {
    pub(crate) fn new(
        participants: u64,
        mode: Mode,
        batches: bool,
    ) -> Result<Self, Box<dyn std::error::Error>> {
        let config = Arc::new(Config::new(ClusterId(1), (1..=participants + 1).map(NodeId)));
        let member = |me| Member { me, config: Arc::clone(&config) };
        let of = |id| Ok(Node::new(NodeId(id), Participant::new(member(NodeId(id)))?, batches));
        let others = (2..=participants + 1).map(of);
        Ok(Self {
            coordinator: Node::new(COORDINATOR, Coordinator::new(member(COORDINATOR))?, batches),
            participants: others.collect::<Result<_, quorate::commit::ConfigError>>()?,
            network: VecDeque::new(),
            to_coordinator: VecDeque::new(),
            to_participant: VecDeque::new(),
            mode,
            begun: 0,
            counts: Counts::default(),
        })
    }

    /// Runs `transactions` to their ends, `at_once` at a time.
    pub(crate) fn run(&mut self, transactions: u64, at_once: u64) {
        let upto = self.begun + transactions;
        while self.begun < upto {
            for _ in 0..at_once.min(upto - self.begun) {
                self.begin();
            }
            while let Some((from, to, message)) = self.network.pop_front() {
                self.deliver(from, to, message);
            }
        }
    }

    fn begin(&mut self) {
        self.begun += 1;
        let branches = self.participants.iter().map(|node| (node.me, 7)).collect();
        let id = RequestId(self.begun);
        let begin = Input::Request(coordinator::Request::Begin { id, mode: self.mode, branches });
        self.coordinator.step(begin, &mut self.network, &mut self.counts, &mut self.to_coordinator);
    }

    fn deliver(&mut self, from: NodeId, to: NodeId, message: Message<u64>) {
        let Self { coordinator, participants, network, to_coordinator, to_participant, counts, .. } = self;
        if to == COORDINATOR {
            coordinator.step(Input::Message { from, message }, network, counts, to_coordinator);
            while let Some(notice) = to_coordinator.pop_front() {
                counts.decided += u64::from(matches!(notice, coordinator::Notice::Decided { .. }));
            }
            return;
        }
        let at = usize::try_from(to.0 - 2).unwrap_or(usize::MAX);
        let Some(node) = participants.get_mut(at) else { return };
        node.step(Input::Message { from, message }, network, counts, to_participant);
        while let Some(notice) = to_participant.pop_front() {
            let request = match notice {
                participant::Notice::Prepare { tx, .. } => participant::Request::Vote { tx, vote: Vote::Yes },
                participant::Notice::Commit { tx, .. } | participant::Notice::Abort { tx, .. } => {
                    participant::Request::Done { tx }
                }
                _ => continue,
            };
            node.step(Input::Request(request), network, counts, to_participant);
        }
    }
}
