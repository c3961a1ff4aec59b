//! The idle consumers of one group at one node, and the job that calls them, around their [`Line`].
//!
//! The group is a count of ready messages. It wakes the job only when that count rises from 0, as `wakeups.rs` checks.

use std::time::Duration;

use quorate::internal::events::{Line, LineRound, PlaceId};
use quorate::time::Time;
use quorate_check::check::{Level, by_level};
use quorate_check::spec::Property;
use quorate_check::world::Limits;
use serde::{Deserialize, Serialize};

use crate::support::plain::{Plain, PlainSpec};
use crate::support::waivers;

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

pub(super) fn world(level: Level) -> (Plain<LineSpec>, Limits) {
    let spec = LineSpec { consumers: by_level(level, 3, 4, 5), messages: by_level(level, 2, 3, 4) };
    spec.world()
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

waivers::without_symmetry!(Act, Lobby);

impl PlainSpec for LineSpec {
    type State = Lobby;
    type Act = Act;

    fn acts(&self, lobby: &Lobby, acts: &mut Vec<Act>) {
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

    fn apply(&self, lobby: &mut Lobby, act: Act) -> Result<(), &'static str> {
        lobby.act(act);
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Plain<Self>>> {
        vec![
            Property::<Plain<Self>>::always(SERVED, |world| !world.history().is_starved()),
            Property::<Plain<Self>>::always(FRUGAL, |world| world.history().spare_calls >= 0),
            Property::<Plain<Self>>::sometimes(
                "a consumer fetches after another's call has lapsed",
                |world| world.history().has(Stage::Lapsed) && world.history().has(Stage::Fetched),
            ),
        ]
    }
}
