//! quorate with its ledger and default configuration, except for the number of appends in flight to a follower, and that a
//! snapshot replaces the whole log.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate::Run;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::ledger::{Ledger, LedgerOf, Output, OutputOf, PendingEffect};
use quorate::machine::{Input, InputOf, Machine, RecordOf};
use quorate::raft::{Commands, Config, Entry, Member, Message, Notice, Raft, Request, Timer};
use quorate::time::Time;

use crate::pump::{Applied, Network, Peer, Spread};

type Command = Arc<[u8]>;
type Node = Raft<Command>;

/// A node with its ledger, and a list of records as its disk. At most `WINDOW` appends are in flight to a follower.
/// Proposals that arrive meanwhile are sent together as one append.
pub(crate) struct QuorateNode<const WINDOW: usize> {
    node: Node,
    ledger: LedgerOf<Node>,
    disk: Vec<RecordOf<Node>>,
    loopbacks: VecDeque<Message<Command>>,
    proposals: u64,
    applied: Applied,
}

impl<const WINDOW: usize> QuorateNode<WINDOW> {
    #[inline]
    fn step(&mut self, input: InputOf<Node>) {
        self.node.step(input, &mut self.ledger.context(Time::ZERO, || 0));
    }

    fn request(&mut self, commands: Commands<Command>) {
        let id = RequestId(self.proposals);
        self.proposals += 1;
        self.step(Input::Request(Request::Propose { id, commands }));
    }
}

/// Carries out an output of node `me`.
#[inline(always)]
fn carry_out(
    output: OutputOf<Node>,
    me: NodeId,
    applied: &mut Applied,
    loopbacks: &mut VecDeque<Message<Command>>,
    net: &mut Network<Message<Command>>,
) {
    match output {
        Output::Send { to, message } => net.send(me.0, to.0, message),
        Output::Loopback(message) => loopbacks.push_back(message),
        Output::Notify(Notice::Committed { entries, .. }) => {
            entries.iter().filter_map(Entry::command).for_each(|command| applied.apply(command));
        }
        Output::Notify(Notice::Refused { reason, .. }) => panic!("a proposal was refused: {reason}"),
        Output::Notify(Notice::Rejected { reason, .. }) => panic!("a message was rejected: {reason}"),
        Output::Notify(_) => {}
        Output::Load { .. } => panic!("all entries needed are in memory"),
    }
}

impl<const WINDOW: usize> Peer for QuorateNode<WINDOW> {
    type Message = Message<Command>;
    type Command = Command;

    const SPREADS_COMMITS: bool = true;

    fn new(me: u64, nodes: u64, spread: Spread) -> Self {
        let mut config = Config::new(ClusterId(1), (1..=nodes).map(NodeId));
        config.eager_commit = spread == Spread::AtOnce;
        config.trailing_entries = 0;
        config.max_inflight_messages = WINDOW;
        let me = NodeId(me);
        let node = Raft::preregistered_for_tests(Member { me, config: Arc::new(config) })
            .expect("a valid configuration");
        let (ledger, disk) = (Ledger::new(me), Vec::new());
        let loopbacks = VecDeque::new();
        let mut node = Self { node, ledger, disk, loopbacks, proposals: 0, applied: Applied::new() };
        node.step(Input::Start);
        node
    }

    fn command(bytes: &[u8]) -> Command {
        bytes.into()
    }

    fn campaign(&mut self, _: &mut Network<Self::Message>) {
        self.step(Input::Timer(Timer::Election));
    }

    fn is_leader(&self) -> bool {
        self.node.is_leader()
    }

    fn propose(&mut self, command: Command, _: &mut Network<Self::Message>) {
        self.request([command].into());
    }

    fn propose_all(&mut self, commands: impl Iterator<Item = Command>, _: &mut Network<Self::Message>) {
        self.request(commands.collect());
    }

    fn receive(&mut self, from: u64, message: Self::Message, _: &mut Network<Self::Message>) {
        self.step(Input::Message { from: NodeId(from), message });
    }

    fn settle(&mut self, net: &mut Network<Self::Message>) {
        let me = self.node.id();
        loop {
            while let Some(output) = self.ledger.next_output() {
                carry_out(output, me, &mut self.applied, &mut self.loopbacks, net);
            }
            if self.loopbacks.is_empty() {
                let Some(batch) = self.ledger.begin_batch(usize::MAX) else { break };
                self.ledger.complete_into(batch, |effect| match effect {
                    PendingEffect::Record(record) => self.disk.push(record),
                    PendingEffect::Output(output) => {
                        carry_out(output, me, &mut self.applied, &mut self.loopbacks, net);
                    }
                });
            }
            while let Some(message) = self.loopbacks.pop_front() {
                self.step(Input::Message { from: me, message });
            }
        }
    }

    fn heartbeat(&mut self, _: &mut Network<Self::Message>) {
        self.step(Input::Timer(Timer::Heartbeat));
    }

    /// Saves a snapshot, so that the log is discarded here, as in the other libraries, and not while time is measured.
    fn compact(&mut self, net: &mut Network<Self::Message>) {
        let (id, index) = (RequestId(self.proposals), self.node.applying());
        let request = Request::SaveSnapshot { id, index, chunk: 0, data: Run::EMPTY, is_last: true };
        self.step(Input::Request(request));
        self.settle(net);
        assert!(self.node.cached().next().is_none(), "the log was not compacted");
        self.disk.clear();
    }

    fn applied(&mut self) -> &mut Applied {
        &mut self.applied
    }
}
