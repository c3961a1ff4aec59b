//! The handles of one producer around their [`Tally`]. Any publish may fail, and its caller may receive that at any time, or never.

use quorate::events::broker::BrokerError;
use quorate::internal::events::{FlushMark, ItemNumber, Tally};
use quorate_check::check::{Level, by_level};
use quorate_check::spec::{Property, ensure};
use quorate_check::world::Limits;
use serde::{Deserialize, Serialize};

use crate::support::plain::{Plain, PlainSpec};
use crate::support::waivers;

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

pub(super) fn world(level: Level) -> (Plain<FlushSpec>, Limits) {
    FlushSpec { max_publishes: by_level(level, 3, 4, 5) }.world()
}

impl Handles {
    fn act(&mut self, act: Act) -> Result<(), &'static str> {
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
            Act::EndFlush(at) => self.end_flush(at)?,
        }
        Ok(())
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

    fn end_flush(&mut self, at: usize) -> Result<(), &'static str> {
        let handle = &self.handles[at];
        let Some((end, count)) = handle.flush else { return Ok(()) };
        let Some(result) = self.tally.flush(handle.flushed, end) else { return Ok(()) };

        let is_owed = |at: &usize| !handle.excused.contains(at);
        let mut failures = self.with_fate(Fate::Failed).chain(self.with_fate(Fate::Received));
        let is_stored = |at: usize| self.publishes[at].fate == Fate::Stored;
        let is_confirmed = (0..count).filter(is_owed).all(is_stored);
        let has_cause = handle.has_inherited || failures.any(|at| at < count && is_owed(&at));
        drop(failures);
        ensure(result.is_err() || is_confirmed, CONFIRMS)?;
        ensure(result.is_ok() || has_cause, PRECISE)?;

        for publish in self.publishes.iter_mut().take(count).filter(|it| it.fate == Fate::Failed) {
            publish.fate = Fate::Received;
        }
        self.handles[at] = Handle { flushed: end, excused: (0..count).collect(), ..Handle::default() };
        Ok(())
    }

    fn with_fate(&self, fate: Fate) -> impl Iterator<Item = usize> {
        (0..self.publishes.len()).filter(move |at| self.publishes[*at].fate == fate)
    }
}

waivers::without_symmetry!(Act, Handles);

impl PlainSpec for FlushSpec {
    type State = Handles;
    type Act = Act;

    fn start(&self, producer: &mut Handles) -> Result<(), &'static str> {
        producer.handles.push(Handle::default());
        Ok(())
    }

    fn acts(&self, producer: &Handles, acts: &mut Vec<Act>) {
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

    fn apply(&self, producer: &mut Handles, act: Act) -> Result<(), &'static str> {
        producer.act(act)
    }

    fn properties(&self) -> Vec<Property<Plain<Self>>> {
        vec![
            Property::observed(CONFIRMS),
            Property::observed(PRECISE),
            Property::<Plain<Self>>::sometimes("a new handle inherits a failure", |world| {
                world.history().handles.iter().any(|handle| handle.has_inherited)
            }),
        ]
    }
}
