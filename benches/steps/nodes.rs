//! Three nodes of any machine, with disks that retain nothing.

use quorate::durable::{Image, Recover};
use quorate::id::{NodeId, RequestId};
use quorate::ledger::{LedgerOf, Output};
use quorate::machine::{Input, InputOf, Machine};
use quorate::time::Time;

/// The requests of one iteration.
pub(crate) const BATCH: u64 = 64;
pub(crate) const ID: RequestId = RequestId(0);
pub(crate) const IDS: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

pub(crate) struct Nodes<M: Machine>([(M, LedgerOf<M>); 3]);

impl<M: Recover<Cell: Clone, Entry: Clone>> Nodes<M> {
    pub(crate) fn new(member: impl Fn(NodeId) -> M::Config) -> Self {
        let mut nodes = Self(IDS.map(|me| {
            (M::recover(member(me), &Image::default(), 0).expect("a valid member"), LedgerOf::<M>::new(me))
        }));
        (0..3).for_each(|node| nodes.step(node, Input::Start));
        nodes.settle(|_| false);
        nodes
    }

    /// Makes node 0 the leader.
    #[allow(dead_code, reason = "only the benchmarks of some features elect a leader")]
    pub(crate) fn elected(mut self, election: M::Timer) -> Self {
        self.step(0, Input::Timer(election));
        self.settle(|_| false);
        self
    }

    /// Sends `count` requests to `node`, and then runs all nodes until each request is answered.
    pub(crate) fn run(
        &mut self,
        node: usize,
        count: u64,
        mut request: impl FnMut() -> M::Request,
        is_answer: fn(&M::Notice) -> bool,
    ) {
        (0..count).for_each(|_| self.step(node, Input::Request(request())));
        assert_eq!(self.settle(is_answer), count);
    }

    #[allow(dead_code, reason = "only the counts of instructions inspect the machines")]
    pub(crate) fn machines(&self) -> impl Iterator<Item = &M> {
        self.0.iter().map(|(machine, _)| machine)
    }

    fn step(&mut self, node: usize, input: InputOf<M>) {
        let (machine, ledger) = &mut self.0[node];
        machine.step(input, &mut ledger.context(Time::ZERO, || 0));
    }

    /// Carries out all effects, and counts the answers.
    fn settle(&mut self, is_answer: fn(&M::Notice) -> bool) -> u64 {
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
                            self.step(
                                usize::try_from(to.0).expect("one of three"),
                                Input::Message { from, message },
                            );
                        }
                        Output::Loopback(message) => self.step(node, Input::Message { from, message }),
                        Output::Notify(notice) => answers += u64::from(is_answer(&notice)),
                        Output::Load { .. } => panic!("all entries needed are in memory"),
                    }
                }
            }
        }
        answers
    }
}
