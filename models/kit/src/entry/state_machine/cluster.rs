//! The nodes of a simulated model: three Raft replicas, and one extra node that runs all clients. The clients
//! are on one node because they share the model's state, including any external resources.

use std::collections::BTreeMap;

use quorate::id::{NodeId, RequestId};
use quorate::machine::{Effect, EffectOf, Input, InputOf, Machine, Recorder, Release};
use quorate::replicated::{self, Notice, Replica, Request};
use quorate::time::{Delay, Time};
use serde::{Deserialize, Serialize};

use super::erased::{Erased, Ignored};
use super::hosted::Hosted;
use super::spec::Node;
use super::system::Move;
use super::typed::{Definition, Stage, Stimulus, Turn};
use crate::hash::fingerprint;
use crate::network::transmitted;

pub(super) const REPLICAS: u64 = 3;
pub(super) const CLIENTS: NodeId = NodeId(REPLICAS);
/// A client gives up on a call after this many `Scope::tick` intervals.
const TIMEOUT_TICKS: u32 = 3;
/// If the scope allows duplicates, about one write in this many is sent twice.
const DUPLICATE_EVERY: u64 = 8;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Message {
    Replica(replicated::Message),
    /// A request or a reply, with the number of its call.
    Call(u64, Stage),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Timer {
    Replica(replicated::Timer),
    Timeouts,
}

pub(super) type Effects = Vec<EffectOf<Node>>;

/// A call from the client node to replica `to`. It is safe to send immediately, because the client node has
/// no durable state that it would have to fsync first.
fn send(to: NodeId, call: u64, stage: Stage) -> EffectOf<Node> {
    Effect::Send { to, message: Message::Call(call, stage), release: Release::Immediate }
}

/// Steps a replica. Translates client calls into the replica's requests, and its notices into replies to the
/// client node.
pub(super) fn step_replica(
    replica: &mut Replica<Hosted>,
    definition: &Definition,
    input: InputOf<Node>,
    now: Time,
) -> Effects {
    let input = match input {
        Input::Start => Input::Start,
        Input::Message { from, message: Message::Replica(message) } => Input::Message { from, message },
        Input::Message { message: Message::Call(call, stage), .. } => {
            let id = RequestId(call);
            Input::Request(match stage {
                Stage::Read(query) => Request::Read { id, query },
                Stage::ReadLocal(query) => Request::ReadLocal { id, query },
                write => {
                    let bytes =
                        definition.code.encode(&write).unwrap_or_else(|| panic!("cannot encode {write:?}"));
                    Request::Write { id, command: (call, bytes), number: None }
                }
            })
        }
        Input::Timer(Timer::Replica(timer)) => Input::Timer(timer),
        Input::Loaded { log, from, entries } => Input::Loaded { log, from, entries },
        Input::Timer(Timer::Timeouts) | Input::Request(_) => return Vec::new(),
    };
    let mut cx = Recorder::new(now, &[]);
    replica.step(input, &mut cx);
    cx.effects.into_iter().filter_map(|effect| translate(definition, effect)).collect()
}

fn translate(definition: &Definition, effect: EffectOf<Replica<Hosted>>) -> Option<EffectOf<Node>> {
    Some(match effect {
        Effect::Persist(record) => Effect::Persist(record),
        Effect::Send { to, message, release } => {
            // The world encodes no message of this spec (see `ModelSpec::waivers`), so we do it here.
            let message =
                transmitted(&message).unwrap_or_else(|error| panic!("cannot transmit {message:?}: {error}"));
            Effect::Send { to, message: Message::Replica(message), release }
        }
        Effect::SetTimer { timer, after } => Effect::SetTimer { timer: Timer::Replica(timer), after },
        Effect::CancelTimer(timer) => Effect::CancelTimer(Timer::Replica(timer)),
        Effect::Load { log, from, upto } => Effect::Load { log, from, upto },
        Effect::Notify { notice, release } => {
            let (id, stage) = match notice {
                Notice::Applied { id, response } => {
                    (id, Stage::Written(definition.code.decode_response(&response?)?))
                }
                Notice::Answered { id, answer } => (id, Stage::Answered(answer?)),
                Notice::Failed { id, .. } => (id, Stage::Failed),
                _ => return None,
            };
            Effect::Send { to: CLIENTS, message: Message::Call(id.0, stage), release }
        }
    })
}

/// The node that runs all clients. Its own clock is exact, and each client's clock is derived from it by
/// adding a skew.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Clients {
    pub(super) definition: Ignored<Definition>,
    pub(super) model: Erased,
    /// The unanswered calls by call number, each with its client, the model's tag for it, and its deadline.
    pub(super) waiting: BTreeMap<u64, (usize, Erased, Time)>,
    calls: u64,
    /// For each client: how far its clock runs ahead, in nanoseconds, and its reading when that skew last
    /// changed. The reading is a lower bound, so that reducing the skew does not turn the clock back.
    skews: Vec<(u64, Time)>,
    pub(super) violated: Option<&'static str>,
}

impl Clients {
    pub(super) fn new(definition: Ignored<Definition>) -> Self {
        let (model, skews) = (definition.model.clone(), vec![(0, Time::ZERO); definition.scope.clients]);
        Self { definition, model, waiting: BTreeMap::new(), calls: 0, skews, violated: None }
    }

    pub(super) fn clock(&self, client: usize, now: Time) -> Time {
        let (ahead, floor) = self.skews[client];
        Time(now.0.saturating_add(ahead)).max(floor)
    }

    pub(super) fn actions(&self, client: usize, now: Time) -> Vec<Erased> {
        self.definition.code.actions(&self.model, client, self.clock(client, now))
    }

    pub(super) fn step(&mut self, input: InputOf<Node>, now: Time) -> Effects {
        let mut effects = Vec::new();
        match input {
            Input::Start | Input::Timer(_) => {
                let after = Delay::exactly(self.definition.scope.tick);
                effects.push(Effect::SetTimer { timer: Timer::Timeouts, after });
                let late = self.waiting.iter().filter(|(_, (.., deadline))| *deadline <= now);
                for call in late.map(|(call, _)| *call).collect::<Vec<_>>() {
                    self.reply(call, &Stage::Failed, now, &mut effects);
                }
            }
            Input::Message { message: Message::Call(call, stage), .. } => {
                self.reply(call, &stage, now, &mut effects);
            }
            Input::Request(Move::Act(client, action)) => {
                if let Some(action) = self.actions(client, now).iter().find(|offered| **offered == action) {
                    self.turn(client, Stimulus::Act(action), now, &mut effects);
                }
            }
            Input::Request(Move::Crash(client)) => {
                self.waiting.retain(|_, (caller, ..)| *caller != client);
                self.turn(client, Stimulus::Crash, now, &mut effects);
            }
            Input::Request(Move::Skew(client, ahead)) => {
                self.skews[client] = (ahead, self.clock(client, now));
            }
            _ => {}
        }
        effects
    }

    fn reply(&mut self, call: u64, stage: &Stage, now: Time, effects: &mut Effects) {
        if let Some((client, tag, _)) = self.waiting.remove(&call) {
            self.turn(client, Stimulus::Reply { tag: &tag, stage }, now, effects);
        }
    }

    fn turn(&mut self, client: usize, stimulus: Stimulus<'_>, now: Time, effects: &mut Effects) {
        let mut turn = Turn::new(client, self.clock(client, now));
        self.model = self.definition.code.step(&self.model, stimulus, &mut turn);
        self.violated = self.violated.or(turn.violated);
        let scope = &self.definition.scope;
        for (tag, stage) in turn.calls {
            let (call, rng) = (self.calls, fingerprint(&self.calls));
            self.calls += 2;
            self.waiting.insert(call, (client, tag, now.after(scope.tick * TIMEOUT_TICKS)));
            if scope.faults.duplicates > 0 && matches!(stage, Stage::Write(_)) && rng % DUPLICATE_EVERY == 0 {
                effects.push(send(NodeId(rng / REPLICAS % REPLICAS), call + 1, stage.clone()));
            }
            effects.push(send(NodeId(rng % REPLICAS), call, stage));
        }
    }
}
