//! The cost of an operation on a register: the steps of all three members.

use std::collections::VecDeque;
use std::sync::Arc;

use criterion::Criterion;
use quorate::durable::{Image, Recover};
use quorate::id::{ClusterId, NodeId};
use quorate::leaderless::{Config, Launch, Notice, Registers, Request};
use quorate::machine::{Effect, Input, InputOf, Machine, Recorder};
use quorate::time::Time;

use crate::bench;
use crate::nodes::ID;

type Node = Registers<u64, u64>;

const MEMBERS: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];
const KEYS: u64 = 1000;

struct Fixture {
    nodes: [Node; 3],
    inputs: VecDeque<(NodeId, InputOf<Node>)>,
    cx: Recorder<'static, Node>,
}

impl Fixture {
    /// Steps until no message is left. Returns the number of operations that succeeded.
    fn run(&mut self, inputs: impl IntoIterator<Item = (NodeId, InputOf<Node>)>) -> usize {
        self.inputs.extend(inputs);
        let mut answers = 0;
        while let Some((from, input)) = self.inputs.pop_front() {
            self.nodes[usize::try_from(from.0).expect("a member")].step(input, &mut self.cx);
            for effect in self.cx.effects.drain(..) {
                match effect {
                    Effect::Send { to, message, .. } => {
                        self.inputs.push_back((to, Input::Message { from, message }));
                    }
                    Effect::Notify {
                        notice:
                            Notice::Read { result: Ok(Some(_)), .. } | Notice::Written { result: Ok(()), .. },
                        ..
                    } => answers += 1,
                    _ => {}
                }
            }
        }
        answers
    }
}

pub(crate) fn all(criterion: &mut Criterion) {
    let config = Arc::new(Config::new(ClusterId(1), MEMBERS));
    let recover =
        |me: NodeId| Node::recover(Launch::new(me, Arc::clone(&config), me.0), &Image::default(), 0);
    let nodes = MEMBERS.map(|me| recover(me).expect("a valid configuration"));
    let mut fixture = Fixture { nodes, inputs: VecDeque::new(), cx: Recorder::new(Time::ZERO, &[]) };
    fixture.run(MEMBERS.map(|me| (me, Input::Start)));
    let put: fn(u64) -> Request<u64, u64> = |key| Request::Put { id: ID, key, value: 7 };
    fixture.run((0..KEYS).map(|key| (MEMBERS[0], Input::Request(put(key)))));
    for (name, request) in [("put, 3 members", put), ("get, 3 members", |key| Request::Get { id: ID, key })] {
        let mut key = 0;
        bench(criterion, "leaderless", name, 1, |bencher| {
            bencher.iter(|| {
                key = (key + 7) % KEYS;
                assert_eq!(fixture.run([(MEMBERS[0], Input::Request(request(key)))]), 1);
            });
        });
    }
}
