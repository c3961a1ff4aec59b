//! The cost of the layers above Raft: 64 requests at a time among three nodes in memory, on one thread.
//!
//! Run it with `cargo bench --manifest-path benches/steps/Cargo.toml --bench layers`.

use std::sync::Arc;

use divan::Bencher;
use quorate::durable::{DurableState, Image, Record, Recover, RecoverError};
use quorate::id::{CellId, ClusterId, NodeId, RequestId};
use quorate::ledger::{LedgerOf, Output};
use quorate::machine::{Context, Input, InputOf, Machine, Never, RecordOf};
use quorate::on_raft::{self, OnRaft};
use quorate::raft::{self, Index, Raft};
use quorate::replicated::{self, Replica, StateMachine};
use quorate::time::Time;

const BATCH: usize = 64;
const ID: RequestId = RequestId(0);
const ELECTION: raft::Timer = raft::Timer::Election;

fn main() {
    divan::main();
}

#[divan::bench]
fn raft_alone(bencher: Bencher<'_, '_>) {
    let propose = || raft::Request::Propose { id: ID, commands: [1].into() };
    Nodes::<Raft<u64>>::new(|member| member, ELECTION)
        .measure(bencher, 0, propose, |notice| matches!(notice, raft::Notice::Accepted { .. }));
}

#[divan::bench(args = ["write at leader", "write at follower", "read at leader", "read at follower"])]
fn state_machine(bencher: Bencher<'_, '_>, case: &str) {
    use replicated::{Config, Member, Notice, Request, Timer};
    let member =
        |raft: raft::Member| Member { me: raft.me, config: Config::new((*raft.config).clone()).into() };
    let request = if case.starts_with("write") {
        Request::Write { id: ID, command: 1, number: None }
    } else {
        Request::Read { id: ID, query: () }
    };
    let is_answer = |notice: &_| matches!(notice, Notice::Applied { .. } | Notice::Answered { .. });
    let mut nodes = Nodes::<Replica<Counter>>::new(member, Timer::Raft(ELECTION));
    nodes.measure(bencher, case.ends_with("follower").into(), || request.clone(), is_answer);
}

#[divan::bench(args = ["with a record", "answer only"])]
fn machine_on_raft(bencher: Bencher<'_, '_>, case: &str) {
    use on_raft::{Member, Notice, Timer};
    let amount = u64::from(case == "with a record");
    let mut nodes =
        Nodes::<OnRaft<Counter>>::new(|raft| Member::new(raft, NodeId(9), ()), Timer::Raft(ELECTION));
    nodes.measure(bencher, 0, || amount, |notice| matches!(notice, Notice::Inner(_)));
}

/// Three nodes whose disks retain nothing. Node 0 leads.
struct Nodes<M: Machine>([(M, LedgerOf<M>); 3]);

impl<M: Recover<Cell = raft::Cell, Entry: Clone>> Nodes<M> {
    fn new(member: impl Fn(raft::Member) -> M::Config, election: M::Timer) -> Self {
        let ids = [0, 1, 2].map(NodeId);
        let config = Arc::new(raft::Config::new(ClusterId(1), ids));
        let mut nodes = Self(ids.map(|me| {
            let member = member(raft::Member { me, config: Arc::clone(&config) });
            (M::recover(member, &Image::default(), 0).expect("a valid member"), LedgerOf::<M>::new(me))
        }));
        for (node, input) in
            [(0, Input::Start), (1, Input::Start), (2, Input::Start), (0, Input::Timer(election))]
        {
            nodes.step(node, input);
            nodes.settle(|_| false);
        }
        nodes
    }

    fn measure(
        &mut self,
        bencher: Bencher<'_, '_>,
        node: usize,
        request: impl Fn() -> M::Request,
        is_answer: fn(&M::Notice) -> bool,
    ) {
        bencher.counter(BATCH).bench_local(|| {
            (0..BATCH).for_each(|_| self.step(node, Input::Request(request())));
            assert_eq!(self.settle(is_answer), BATCH);
        });
    }

    fn step(&mut self, node: usize, input: InputOf<M>) {
        let (machine, ledger) = &mut self.0[node];
        machine.step(input, &mut ledger.context(Time::ZERO, || 0));
    }

    /// Carries out all effects, and counts the answers.
    fn settle(&mut self, is_answer: fn(&M::Notice) -> bool) -> usize {
        let (mut answers, mut is_busy) = (0, true);
        while std::mem::take(&mut is_busy) {
            for node in 0..3 {
                if let Some(batch) = self.0[node].1.begin_batch(usize::MAX) {
                    self.0[node].1.complete(batch);
                }
                while let Some(output) = self.0[node].1.next_output() {
                    let from = NodeId(node as u64);
                    is_busy = true;
                    match output {
                        Output::Send { to, message } => {
                            self.step(to.0 as usize, Input::Message { from, message })
                        }
                        Output::Loopback(message) => self.step(node, Input::Message { from, message }),
                        Output::Notify(notice) => answers += usize::from(is_answer(&notice)),
                        Output::Load { .. } => panic!("all entries needed are in memory"),
                    }
                }
            }
        }
        answers
    }
}

#[derive(Default)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = [u64; 1];

    fn apply(&mut self, _: Index, amount: u64) -> u64 {
        self.0 += amount;
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> [u64; 1] {
        [self.0]
    }

    fn restore(&mut self, sum: u64) {
        self.0 = sum;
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
