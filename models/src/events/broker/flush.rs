//! The handles of one producer around their [`Tally`]. Any publish may fail, and its caller may receive that at any time, or never.

use quorate::durable::RecoverError;
use quorate::events::broker::BrokerError;
use quorate::id::{NodeId, Permutation, Permute};
use quorate::internal::events::{FlushMark, ItemNumber, Tally};
use quorate::machine::{Context, Input, InputOf, Machine, Never};
use quorate_check::check::{Level, by_level};
use quorate_check::node::ImageOf;
use quorate_check::spec::{Property, Spec, Waiver};
use quorate_check::world::{Limits, World};
use serde::{Deserialize, Serialize};

use crate::waivers;

const CONFIRMS: &str = "a flush confirms no pending publish, and hides no failure";
const PRECISE: &str =
    "a flush reports no later publish, and no failure that was received before its handle began";

const ERROR: BrokerError = BrokerError::ProducerExpired;

#[derive(Clone, Debug)]
pub(super) struct FlushSpec {
    max_publishes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Act {
    Queue,
    Refuse,
    Store,
    Fail,
    /// The caller of this publish receives its error.
    Receive(usize),
    /// The second handle begins.
    Clone,
    BeginFlush(usize),
    EndFlush(usize),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Handles {
    tally: Tally,
    queued: u64,
    publishes: Vec<Publish>,
    handles: Vec<Handle>,
    violated: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Publish {
    number: ItemNumber,
    fate: Fate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Fate {
    Pending,
    Stored,
    Failed,
    /// It has failed, and a reply or a flush has reported that.
    Received,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Handle {
    flushed: FlushMark,
    /// The end of its running flush, and the number of publishes before it.
    flush: Option<(FlushMark, usize)>,
    /// The publishes whose failure it need not report.
    excused: Vec<usize>,
    /// Whether it began beside an unreported failure. Then it may report the excused ones too.
    has_inherited: bool,
}

pub(super) fn world(level: Level) -> (FlushSpec, Limits) {
    (FlushSpec { max_publishes: by_level(level, 3, 4, 5) }, Limits::faults(0, 0, 0))
}

impl Handles {
    fn act(&mut self, act: Act) {
        match act {
            Act::Queue => {
                self.queued += 1;
                self.publishes.push(Publish { number: ItemNumber::Queued(self.queued), fate: Fate::Pending });
            }
            Act::Refuse => {
                let number = self.tally.refuse(ERROR);
                self.publishes.push(Publish { number, fate: Fate::Failed });
            }
            Act::Store => self.end_oldest(Fate::Stored),
            Act::Fail => self.end_oldest(Fate::Failed),
            Act::Receive(at) => {
                self.tally.report(self.publishes[at].number);
                self.publishes[at].fate = Fate::Received;
            }
            Act::Clone => self.add_handle(),
            Act::BeginFlush(at) => {
                self.handles[at].flush = Some((self.tally.mark(self.queued), self.publishes.len()));
            }
            Act::EndFlush(at) => self.end_flush(at),
        }
    }

    fn add_handle(&mut self) {
        let excused = self.with_fate(Fate::Received).collect();
        let has_inherited = self.with_fate(Fate::Failed).next().is_some();
        self.handles.push(Handle { flushed: self.tally.reported(), flush: None, excused, has_inherited });
    }

    fn end_oldest(&mut self, fate: Fate) {
        let Some(at) = self.with_fate(Fate::Pending).next() else { return };
        self.publishes[at].fate = fate;
        self.tally.end((fate == Fate::Failed).then_some(ERROR));
    }

    fn end_flush(&mut self, at: usize) {
        let handle = &self.handles[at];
        let Some((end, count)) = handle.flush else { return };
        let Some(result) = self.tally.flush(handle.flushed, end) else { return };

        let is_owed = |at: &usize| !handle.excused.contains(at);
        let mut failures = self.with_fate(Fate::Failed).chain(self.with_fate(Fate::Received));
        let is_stored = |at: usize| self.publishes[at].fate == Fate::Stored;
        let is_confirmed = (0..count).filter(is_owed).all(is_stored);
        let has_cause = handle.has_inherited || failures.any(|at| at < count && is_owed(&at));
        drop(failures);
        if result.is_ok() && !is_confirmed {
            self.violated = Some(CONFIRMS);
        } else if result.is_err() && !has_cause {
            self.violated = Some(PRECISE);
        }

        for publish in self.publishes.iter_mut().take(count).filter(|it| it.fate == Fate::Failed) {
            publish.fate = Fate::Received;
        }
        self.handles[at] = Handle { flushed: end, excused: (0..count).collect(), ..Handle::default() };
    }

    fn with_fate(&self, fate: Fate) -> impl Iterator<Item = usize> {
        (0..self.publishes.len()).filter(move |at| self.publishes[*at].fate == fate)
    }
}

impl Machine for Handles {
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

impl Permute for Handles {
    fn permute(&mut self, _: &Permutation<'_>) {}
}

impl Permute for Act {
    fn permute(&mut self, _: &Permutation<'_>) {}
}

impl Spec for FlushSpec {
    type Machine = Handles;
    type History = ();

    fn nodes(&self) -> usize {
        1
    }

    fn recover(&self, _: NodeId, _: &ImageOf<Self>, _: u64) -> Result<Handles, RecoverError> {
        Ok(Handles { handles: vec![Handle::default()], ..Handles::default() })
    }

    fn check_durable_state(&self, _: &Handles, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, world: &World<Self>, _: NodeId, acts: &mut Vec<Act>) {
        let Some(producer) = world.machines().next() else { return };
        if producer.publishes.len() < self.max_publishes {
            acts.extend([Act::Queue, Act::Refuse]);
        }
        if producer.with_fate(Fate::Pending).next().is_some() {
            acts.extend([Act::Store, Act::Fail]);
        }
        // A caller may also receive an error that a flush has reported.
        acts.extend(
            producer.with_fate(Fate::Failed).chain(producer.with_fate(Fate::Received)).map(Act::Receive),
        );
        if producer.handles.len() == 1 {
            acts.push(Act::Clone);
        }
        for (at, handle) in producer.handles.iter().enumerate() {
            acts.push(if handle.flush.is_some() { Act::EndFlush(at) } else { Act::BeginFlush(at) });
        }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(CONFIRMS, |world| {
                world.machines().all(|it: &Handles| it.violated != Some(CONFIRMS))
            }),
            Property::always(PRECISE, |world| {
                world.machines().all(|it: &Handles| it.violated != Some(PRECISE))
            }),
            Property::sometimes("a new handle inherits a failure", |world: &World<Self>| {
                world.machines().flat_map(|it| &it.handles).any(|handle| handle.has_inherited)
            }),
        ]
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::COMMON
    }
}
