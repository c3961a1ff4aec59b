//! quorate without its ledger, on a store that persists within the step, as raft-io and OmniPaxos do. A record is durable as
//! soon as it is in the list, so no effect has to wait. The configuration is that of `quorate.rs`.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate::Run;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::ledger::Timers;
use quorate::machine::{Context, Effect, EffectOf, Input, InputOf, Machine, RecordOf};
use quorate::raft::{Commands, Config, Entry, Member, Message, Notice, Raft, Request, Timer};
use quorate::time::{Delay, Time};

use crate::pump::{Applied, Network, Peer, Spread};

type Command = Arc<[u8]>;
type Node = Raft<Command>;
type Net = Network<Message<Command>>;

/// A node, and everything that its effects change except for the network.
pub(crate) struct InStepNode {
    node: Node,
    host: Host,
    proposals: u64,
}

struct Host {
    me: NodeId,
    disk: Vec<RecordOf<Node>>,
    timers: Timers<Timer>,
    loopbacks: VecDeque<Message<Command>>,
    applied: Applied,
}

/// Carries out each effect of a step when it is emitted.
struct InStep<'a> {
    host: &'a mut Host,
    net: &'a mut Net,
}

impl Context<Node> for InStep<'_> {
    fn now(&self) -> Time {
        Time::ZERO
    }

    fn choose(&mut self, _: u32) -> u32 {
        0
    }

    fn emit(&mut self, effect: EffectOf<Node>) {
        match effect {
            Effect::Persist(record) => self.persist(record),
            Effect::Send { to, message, .. } => self.send(to, message),
            Effect::SetTimer { timer, after } => self.set_timer(timer, after),
            Effect::CancelTimer(timer) => self.host.timers.cancel(timer),
            Effect::Notify { notice, .. } => self.notify(notice),
            Effect::Load { .. } => panic!("all entries needed are in memory"),
        }
    }

    // Like the ledger's context, this one overrides the frequent methods, so that they construct no `Effect`.

    #[inline(always)]
    fn persist(&mut self, record: RecordOf<Node>) {
        self.host.disk.push(record);
    }

    #[inline(always)]
    fn send(&mut self, to: NodeId, message: Message<Command>) {
        if to == self.host.me {
            self.host.loopbacks.push_back(message);
        } else {
            self.net.send(self.host.me.0, to.0, message);
        }
    }

    #[inline(always)]
    fn send_immediate(&mut self, to: NodeId, message: Message<Command>) {
        self.send(to, message);
    }

    #[inline]
    fn set_timer(&mut self, timer: Timer, after: Delay) {
        self.host.timers.set(timer, Time::ZERO.after(after.min));
    }

    #[inline(always)]
    fn notify(&mut self, notice: Notice<Command>) {
        match notice {
            Notice::Committed { entries, .. } => {
                entries
                    .iter()
                    .filter_map(Entry::command)
                    .for_each(|command| self.host.applied.apply(command));
            }
            Notice::Refused { reason, .. } => panic!("a proposal was refused: {reason}"),
            Notice::Rejected { reason, .. } => panic!("a message was rejected: {reason}"),
            _ => {}
        }
    }
}

impl InStepNode {
    #[inline(always)]
    fn step(&mut self, input: InputOf<Node>, net: &mut Net) {
        self.node.step(input, &mut InStep { host: &mut self.host, net });
    }

    fn request(&mut self, commands: Commands<Command>, net: &mut Net) {
        let id = RequestId(self.proposals);
        self.proposals += 1;
        self.step(Input::Request(Request::Propose { id, commands }), net);
    }
}

impl Peer for InStepNode {
    type Message = Message<Command>;
    type Command = Command;

    const SPREADS_COMMITS: bool = true;

    fn new(me: u64, nodes: u64, spread: Spread) -> Self {
        let mut config = Config::new(ClusterId(1), (1..=nodes).map(NodeId));
        config.eager_commit = spread == Spread::AtOnce;
        config.trailing_entries = 0;
        let me = NodeId(me);
        let node = Raft::preregistered_for_tests(Member { me, config: Arc::new(config) })
            .expect("a valid configuration");
        let loopbacks = VecDeque::new();
        let host = Host { me, disk: Vec::new(), timers: Timers::new(), loopbacks, applied: Applied::new() };
        Self { node, host, proposals: 0 }
    }

    fn command(bytes: &[u8]) -> Command {
        bytes.into()
    }

    fn campaign(&mut self, net: &mut Net) {
        self.step(Input::Timer(Timer::Election), net);
    }

    fn is_leader(&self) -> bool {
        self.node.is_leader()
    }

    fn propose(&mut self, command: Command, net: &mut Net) {
        self.request([command].into(), net);
    }

    fn propose_all(&mut self, commands: impl Iterator<Item = Command>, net: &mut Net) {
        self.request(commands.collect(), net);
    }

    fn receive(&mut self, from: u64, message: Self::Message, net: &mut Net) {
        self.step(Input::Message { from: NodeId(from), message }, net);
    }

    fn settle(&mut self, net: &mut Net) {
        while let Some(message) = self.host.loopbacks.pop_front() {
            self.step(Input::Message { from: self.host.me, message }, net);
        }
    }

    fn heartbeat(&mut self, net: &mut Net) {
        self.step(Input::Timer(Timer::Heartbeat), net);
    }

    fn compact(&mut self, net: &mut Net) {
        let (id, index) = (RequestId(self.proposals), self.node.applying());
        let request = Request::SaveSnapshot { id, index, chunk: 0, data: Run::EMPTY, is_last: true };
        self.step(Input::Request(request), net);
        self.settle(net);
        assert!(self.node.cached().next().is_none(), "the log was not compacted");
        self.host.disk.clear();
    }

    fn applied(&mut self) -> &mut Applied {
        &mut self.host.applied
    }
}
