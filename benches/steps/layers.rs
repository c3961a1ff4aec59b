//! The cost of the layers above Raft: 64 requests at a time among three nodes in memory, on one thread.

use criterion::Criterion;
use quorate::durable::{DurableState, Image, Record, Recover, RecoverError};
use quorate::id::{CellId, ClusterId, NodeId};
use quorate::machine::{Context, Input, InputOf, Machine, Never, RecordOf};
use quorate::on_raft::{self, OnRaft};
use quorate::raft::{self, Raft};
use quorate::replicated::{self, Replica};

use crate::bench;
use crate::counter::Counter;
use crate::nodes::{BATCH, ID, IDS, Nodes};

const ELECTION: raft::Timer = raft::Timer::Election;

pub(crate) fn all(criterion: &mut Criterion) {
    let mut nodes = Nodes::<Raft<u64>>::new(voter).elected(ELECTION);
    let propose = || raft::Request::Propose { id: ID, commands: [1].into() };
    bench(criterion, "layers", "Raft alone", BATCH, |bencher| {
        nodes.measure(bencher, 0, propose, |notice| matches!(notice, raft::Notice::Accepted { .. }));
    });
    state_machine(criterion);
    machine_on_raft(criterion);
}

fn voter(me: NodeId) -> raft::Member {
    raft::Member { me, config: raft::Config::new(ClusterId(1), IDS).into() }
}

fn state_machine(criterion: &mut Criterion) {
    use replicated::{Config, Member, Notice, Request, Timer};
    let member = |me| Member { me, config: Config::new(raft::Config::new(ClusterId(1), IDS)).into() };
    let is_answer = |notice: &_| matches!(notice, Notice::Applied { .. } | Notice::Answered { .. });
    let write = Request::Write { id: ID, command: 1, number: None };
    for (kind, request) in [("write", write), ("read", Request::Read { id: ID, query: () })] {
        for (node, role) in [(0, "leader"), (1, "follower")] {
            let mut nodes = Nodes::<Replica<Counter>>::new(member).elected(Timer::Raft(ELECTION));
            bench(criterion, "layers", &format!("replicated {kind} at the {role}"), BATCH, |bencher| {
                nodes.measure(bencher, node, || request.clone(), is_answer);
            });
        }
    }
}

fn machine_on_raft(criterion: &mut Criterion) {
    use on_raft::{Member, Notice};
    use quorate::internal::hidden::on_raft::Timer;
    let member = |me| Member::new(voter(me), NodeId(9), ());
    for (name, amount) in [("on_raft with a record", 1), ("on_raft without a record", 0)] {
        let mut nodes = Nodes::<OnRaft<Counter>>::new(member).elected(Timer::Raft(ELECTION));
        bench(criterion, "layers", name, BATCH, |bencher| {
            nodes.measure(bencher, 0, || amount, |notice| matches!(notice, Notice::Inner(_)));
        });
    }
}

impl Machine for Counter {
    type Config = ();
    type Message = Never;
    type Timer = Never;
    type Request = u64;
    type Cell = u64;
    type Entry = Never;
    type Notice = u64;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let Input::Request(amount) = input else { return };
        if amount > 0 {
            self.0 += amount;
            cx.persist(Record::Put { cell: CellId(0), value: self.0 });
        }
        cx.notify(self.0);
    }
}

impl Recover for Counter {
    fn recover(
        (): (),
        stored: &(impl DurableState<u64, Never> + ?Sized),
        _: u64,
    ) -> Result<Self, RecoverError> {
        Ok(Self(stored.cell(CellId(0))?.unwrap_or(0)))
    }

    fn check_durable_state(&self, _: &Image<u64, Never>) -> Result<(), &'static str> {
        Ok(())
    }
}

impl on_raft::Replicated for Counter {
    fn size_bytes(_: &RecordOf<Self>) -> usize {
        8
    }
}
