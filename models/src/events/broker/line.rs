//! The idle consumers of one group at one node, and the job that calls them, around their [`Line`].
//!
//! The group is a count of ready messages. It wakes the job only when that count rises from 0, as `wakeups.rs` checks.

use std::time::Duration;

use quorate::durable::RecoverError;
use quorate::id::{NodeId, Permutation, Permute};
use quorate::internal::events::{Line, LineRound, PlaceId};
use quorate::machine::{Context, Input, InputOf, Machine, Never};
use quorate::time::Time;
use quorate_check::check::{Level, by_level};
use quorate_check::node::ImageOf;
use quorate_check::spec::{Property, Spec, Waiver};
use quorate_check::world::{Limits, World};
use serde::{Deserialize, Serialize};

use crate::waivers;

const SERVED: &str = "no message waits beside an idle consumer";
const FRUGAL: &str = "each call of a consumer is for a message, or replaces a call that was lost";

/// The credit of each consumer, in the order in which they join.
const CREDITS: [u32; 5] = [1, 2, 1, 1, 1];
/// All calls are made at time 0, and have lapsed after this time.
const LATE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(super) struct LineSpec {
    consumers: usize,
    messages: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Act {
    Publish,
    Join,
    Accept(usize),
    /// A fetch takes this many messages. It may take fewer than it could.
    Fetch(usize, u32),
    /// The fetch has ended, or the application drops the consumer.
    Leave(usize),
    BeginRound,
    /// A round begins after all open calls have lapsed.
    BeginLateRound,
    Read,
    Call,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Lobby {
    line: Line<usize>,
    consumers: Vec<(PlaceId, Stage)>,
    job: Job,
    published: u32,
    ready: u32,
    /// Whether the group has woken the job since its last round began.
    has_changed: bool,
    /// The calls that messages and lost calls justify, less those that were made.
    spare_calls: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stage {
    Waiting,
    Called,
    Lapsed,
    Fetching,
    Fetched,
    Gone,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Job {
    #[default]
    Asleep,
    Reading(LineRound),
    Answered(LineRound, u32),
}

pub(super) fn world(level: Level) -> (LineSpec, Limits) {
    let spec = LineSpec { consumers: by_level(level, 3, 4, 5), messages: by_level(level, 2, 3, 4) };
    (spec, Limits::faults(0, 0, 0))
}

impl Lobby {
    fn act(&mut self, act: Act) {
        match (act, self.job) {
            (Act::Publish, _) => {
                self.has_changed |= self.ready == 0;
                self.ready += 1;
                self.published += 1;
                self.spare_calls += 1;
            }
            (Act::Join, _) => {
                let at = self.consumers.len();
                self.consumers.push((self.line.join(CREDITS[at], at), Stage::Waiting));
            }
            (Act::Accept(at), _) => {
                // A consumer that has lost its place reads the group by itself.
                if self.line.accept(self.consumers[at].0) || self.ready > 0 {
                    self.consumers[at].1 = Stage::Fetching;
                } else {
                    self.leave(at);
                }
            }
            (Act::Fetch(at, count), _) => {
                self.ready -= count;
                self.consumers[at].1 = Stage::Fetched;
            }
            (Act::Leave(at), _) => self.leave(at),
            (Act::BeginRound, _) => self.begin_round(Time::ZERO),
            (Act::BeginLateRound, _) => {
                for (_, stage) in self.consumers.iter_mut().filter(|(_, stage)| *stage == Stage::Called) {
                    *stage = Stage::Lapsed;
                    self.spare_calls += 2;
                }
                self.begin_round(Time::ZERO.after(LATE));
            }
            (Act::Read, Job::Reading(round)) => self.job = Job::Answered(round, self.ready),
            (Act::Call, Job::Answered(round, ready)) => {
                for at in self.line.call(round, ready.into(), Time::ZERO) {
                    self.consumers[at].1 = Stage::Called;
                    self.spare_calls -= 1;
                }
                self.job = Job::Asleep;
            }
            (Act::Read | Act::Call, _) => {}
        }
    }

    fn leave(&mut self, at: usize) {
        let (place, stage) = self.consumers[at];
        self.spare_calls += i32::from(stage == Stage::Called);
        self.line.leave(place);
        self.consumers[at].1 = Stage::Gone;
    }

    fn begin_round(&mut self, now: Time) {
        self.has_changed = false;
        self.job = Job::Reading(self.line.begin_round(now));
    }

    fn job_acts(&self) -> Vec<Act> {
        match self.job {
            Job::Asleep => {
                let on_time = (self.has_changed || self.line.is_round_due()).then_some(Act::BeginRound);
                on_time.into_iter().chain(self.line.next_lapse().map(|_| Act::BeginLateRound)).collect()
            }
            Job::Reading(_) => vec![Act::Read],
            Job::Answered(..) => vec![Act::Call],
        }
    }

    fn has(&self, wanted: Stage) -> bool {
        self.consumers.iter().any(|(_, stage)| *stage == wanted)
    }

    /// The job and a fetch always continue. A called consumer may never be polled again.
    fn is_starved(&self) -> bool {
        let continues = !self.job_acts().is_empty() || self.has(Stage::Fetching) || self.has(Stage::Fetched);
        !continues && self.ready > 0 && self.has(Stage::Waiting)
    }
}

impl Machine for Lobby {
    type Config = ();
    type Message = Never;
    type Timer = ();
    type Request = Act;
    type Cell = Never;
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, _: &mut impl Context<Self>) {
        if let Input::Request(act) = input {
            self.act(act);
        }
    }
}

impl Permute for Lobby {
    fn permute(&mut self, _: &Permutation<'_>) {}
}

impl Permute for Act {
    fn permute(&mut self, _: &Permutation<'_>) {}
}

impl Spec for LineSpec {
    type Machine = Lobby;
    type History = ();

    fn nodes(&self) -> usize {
        1
    }

    fn recover(&self, _: NodeId, _: &ImageOf<Self>, _: u64) -> Result<Lobby, RecoverError> {
        Ok(Lobby::default())
    }

    fn check_durable_state(&self, _: &Lobby, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, world: &World<Self>, _: NodeId, acts: &mut Vec<Act>) {
        let Some(lobby) = world.machines().next() else { return };
        acts.extend((lobby.published < self.messages).then_some(Act::Publish));
        acts.extend((lobby.consumers.len() < self.consumers).then_some(Act::Join));
        acts.extend(lobby.job_acts());
        for (at, (_, stage)) in lobby.consumers.iter().enumerate() {
            match stage {
                Stage::Waiting | Stage::Fetched => acts.push(Act::Leave(at)),
                Stage::Called | Stage::Lapsed => acts.extend([Act::Accept(at), Act::Leave(at)]),
                Stage::Fetching => {
                    let counts = lobby.ready.min(1)..=lobby.ready.min(CREDITS[at]);
                    acts.extend(counts.map(|count| Act::Fetch(at, count)));
                }
                Stage::Gone => {}
            }
        }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SERVED, |world| !world.machines().any(Lobby::is_starved)),
            Property::always(FRUGAL, |world| world.machines().all(|it: &Lobby| it.spare_calls >= 0)),
            Property::sometimes(
                "a consumer fetches after another's call has lapsed",
                |world: &World<Self>| {
                    world.machines().any(|it| it.has(Stage::Lapsed) && it.has(Stage::Fetched))
                },
            ),
        ]
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::COMMON
    }
}
