//! The cost of a call: the steps of caller and callee, with the answer and its acknowledgement.

use std::collections::VecDeque;

use criterion::Criterion;
use quorate::durable::{Image, Recover};
use quorate::id::NodeId;
use quorate::machine::{Effect, Input, Machine, Recorder};
use quorate::rpc::{Config, Incarnation, Notice, Request, RpcNode};
use quorate::time::Time;

use crate::bench;
use crate::nodes::{BATCH, ID};

pub(crate) fn all(criterion: &mut Criterion) {
    for at_once in [1, BATCH] {
        let node = RpcNode::<u64>::recover(Incarnation::new(Config::default(), 0), &Image::default(), 0);
        let mut nodes = [(); 2].map(|()| node.clone().expect("a valid configuration"));
        let (mut inputs, mut cx) = (VecDeque::new(), Recorder::new(Time::ZERO, &[]));
        let call = Request::Call { id: ID, to: NodeId(1), deadline: Time(1), request: 7 };
        bench(criterion, "rpc", &format!("call and answer, {at_once} at once"), at_once, |bencher| {
            bencher.iter(|| {
                inputs.extend((0..at_once).map(|_| (0, Input::Request(call.clone()))));
                let mut answers = 0;
                while let Some((node, input)) = inputs.pop_front() {
                    nodes[node].step(input, &mut cx);
                    for effect in cx.effects.drain(..) {
                        match effect {
                            Effect::Send { message, .. } => {
                                inputs.push_back((
                                    1 - node,
                                    Input::Message { from: NodeId(node as u64), message },
                                ));
                            }
                            Effect::Notify { notice: Notice::Called { from, call, request, .. }, .. } => {
                                inputs.push_back((
                                    node,
                                    Input::Request(Request::Reply { to: from, call, result: Ok(request) }),
                                ));
                            }
                            Effect::Notify { notice: Notice::Ended { result: Ok(_), .. }, .. } => {
                                answers += 1;
                            }
                            _ => {}
                        }
                    }
                }
                assert_eq!(answers, at_once);
            });
        });
    }
}
