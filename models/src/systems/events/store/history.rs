//! Ghost state: a plain list of the events that responses have reported as appended. The properties compare the store with it.

use quorate::events::{
    Append, Appended, EventAnswer, EventCommand, EventError, EventId, EventLog, EventPosition, EventQuery,
    EventResponse, ExpectedVersion, Scan, StoredEvent, StreamVersion,
};
use quorate::internal::events::{Follower, Interests};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate_check::spec::ensure;
use quorate_check::state_machine::{Entry, Property, View};

use super::clients::{Clients, Subscriber};

const GAPLESS: &str = "the versions of a stream have no gaps";
const EXPECTED: &str = "an append succeeds only at its expected version";
const ORDERED: &str = "positions grow and never repeat, also after a restore";
const ONCE: &str = "an id is stored once";
const RETRIED: &str = "exactly a retry within the window returns the first result";
const REFUSED: &str = "a refusal has its cause, and changes nothing";
const READ: &str = "reads return exactly the appended events";
const OUTCOME: &str = "an acknowledged append is stored, and one that conflicted is not";
const WOKEN: &str = "an append wakes the subscribers of its stream, and no others";
pub(super) const BUDGET: &str = "dropped writes continue exactly while their budget has room";
pub(super) const SUBSCRIBED: &str = "a subscriber sees every event once, in order, wherever it resumes";

pub(super) const CONFLICTED: &str = "an append conflicts";
pub(super) const REPEATED: &str = "a retry is recognised";
pub(super) const FORGOTTEN: &str = "a retry is older than the window";
pub(super) const CAUGHT_UP: &str = "a subscriber has read the archive and the tail";
pub(super) const LOST: &str = "a cursor is lost in a restore";

/// An event as a client knows it.
pub(super) type Seen = (EventPosition, EventId);

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct History {
    events: Vec<(Index, StoredEvent)>,
    /// The events at each restore, before it.
    earlier: Vec<Vec<(Index, StoredEvent)>>,
    window: usize,
}

impl History {
    pub(super) fn observe(
        &mut self,
        entry: &Entry<'_, EventLog>,
        is_unchanged: bool,
    ) -> Result<(), &'static str> {
        match entry {
            Entry::Command { command: EventCommand::SetLimits(limits), .. } => {
                self.window = limits.id_window as usize;
            }
            Entry::Command {
                index,
                command: EventCommand::Append(append) | EventCommand::AppendPaged(append),
                response,
            } => match response {
                EventResponse::Appended(new) if !new.is_repeat => return self.add(*index, append, new),
                response => return self.check_no_effect(append, response).and(ensure(is_unchanged, REFUSED)),
            },
            Entry::Restored { from, .. } => {
                self.earlier.push(self.events.clone());
                self.events.retain(|(index, _)| index <= from);
            }
            _ => {}
        }
        Ok(())
    }

    /// A node asks for the changes of one entry, or of several. Their appends may have left the window of ids.
    pub(super) fn check_wakeups(
        &self,
        entry: &Entry<'_, EventLog>,
        after: &EventLog,
    ) -> Result<(), &'static str> {
        let Entry::Command { index, .. } = *entry else { return Ok(()) };
        let streams = [None, Some("a"), Some("b")];
        let mut interests = Interests::default();
        for stream in streams {
            interests.insert(Follower::new(stream, EventPosition::START).interest(), stream);
        }
        for entries in [1, 2] {
            let since = Index(index.0.saturating_sub(entries));
            let answer = after.query(interests.query(since));
            let woken: Vec<_> = interests.concerned(Some(&answer)).copied().collect();
            let new = &self.events[self.events.partition_point(|(index, _)| *index <= since)..];
            for stream in streams {
                let is_concerned = of(new, stream).next().is_some();
                ensure(
                    if woken.contains(&stream) { is_concerned || entries > 1 } else { !is_concerned },
                    WOKEN,
                )?;
            }
        }
        Ok(())
    }

    fn add(&mut self, index: Index, append: &Append, appended: &Appended) -> Result<(), &'static str> {
        let (before, count) = (self.version(&append.stream), append.events.len() as u64);
        ensure([ExpectedVersion::Any, before.into()].contains(&append.expected), EXPECTED)?;
        ensure(appended.version.0 == before.0 + count, GAPLESS)?;
        for (event, number) in append.events.iter().zip(1..) {
            let position = EventPosition((appended.position.0 + number).saturating_sub(count));
            ensure(self.find(event.id).is_none(), ONCE)?;
            ensure(self.all().flatten().all(|(_, it)| it.position < position), ORDERED)?;
            let version = StreamVersion(before.0 + number);
            self.events.push((index, StoredEvent::new(position, &*append.stream, version, event.clone())));
        }
        Ok(())
    }

    fn check_no_effect(&self, append: &Append, response: &EventResponse) -> Result<(), &'static str> {
        let ids = || append.events.iter().map(|it| it.id);
        let first = ids().next_back().and_then(|id| self.find(id)).filter(|&at| {
            let (index, last) = &self.events[at];
            let same_append = self.events.iter().filter(|(other, _)| other == index);
            *last.stream == append.stream && same_append.map(|(_, it)| it.id).eq(ids())
        });
        let is_in_window = first.is_some_and(|at| self.events.len() - at <= self.window);
        match response {
            EventResponse::Appended(Appended { position, version, .. }) => {
                let first = first.map(|at| &self.events[at].1);
                ensure(first.is_some_and(|it| (it.position, it.version) == (*position, *version)), RETRIED)
            }
            _ if is_in_window => Err(RETRIED),
            EventResponse::Refused(EventError::Conflict { expected, actual }) => ensure(
                first.is_none() && expected != actual && *actual == self.version(&append.stream),
                REFUSED,
            ),
            EventResponse::Refused(EventError::IdReused { id }) => {
                ensure(self.find(*id).is_some() || ids().filter(|it| it == id).count() > 1, REFUSED)
            }
            EventResponse::Refused(EventError::WindowPassed { .. }) => {
                let later = self.events.iter().filter(|(index, _)| Some(*index) > append.since);
                ensure(later.count() > self.window, REFUSED)
            }
            _ => Err(REFUSED),
        }
    }

    fn find(&self, id: EventId) -> Option<usize> {
        self.events.iter().position(|(_, it)| it.id == id)
    }

    fn version(&self, stream: &str) -> StreamVersion {
        StreamVersion(of(&self.events, Some(stream)).count() as u64)
    }

    /// The present events, and those before each restore.
    fn all(&self) -> impl Iterator<Item = &Vec<(Index, StoredEvent)>> {
        self.earlier.iter().chain([&self.events])
    }

    fn explains(&self, subscriber: &Subscriber) -> bool {
        let is_prefix = |events: &Vec<_>| {
            let events = of(events, subscriber.stream).map(|it| (it.position, it.id));
            events.take(subscriber.seen.len()).eq(subscriber.seen.iter().copied())
        };
        self.all().any(is_prefix) && !(subscriber.is_lost && is_prefix(&self.events))
    }
}

fn of<'a>(
    events: &'a [(Index, StoredEvent)],
    stream: Option<&'a str>,
) -> impl Iterator<Item = &'a StoredEvent> {
    events.iter().map(|(_, it)| it).filter(move |it| stream.is_none_or(|name| *it.stream == *name))
}

/// The events of `scan`. `None` if a page is missing or damaged.
fn complete<'a>(mut scan: Scan, page: impl Fn(u64) -> Option<&'a [u8]>) -> Option<Vec<StoredEvent>> {
    while let Some(number) = scan.missing_page() {
        scan.add_page(page(number)?).ok()?;
    }
    Some(scan.into_events())
}

/// Whether scans from the start find the events of `stream`, or of all streams.
fn reads_back(view: &View<'_, Clients>, stream: Option<&str>) -> bool {
    let mut expected = of(&view.ghost.events, stream);
    let mut last = (EventPosition::START, StreamVersion::EMPTY);
    loop {
        let query = match stream {
            Some(stream) => EventQuery::Stream { stream: stream.into(), after: last.1 },
            None => EventQuery::After(last.0),
        };
        let EventAnswer::Scan(scan) = view.state.query(query) else { return false };
        let Some(events) = complete(scan, |number| view.page(number)) else { return false };
        let Some(newest) = events.last() else { return expected.next().is_none() };
        last = (newest.position, newest.version);
        if !events.iter().all(|event| expected.next() == Some(event)) {
            return false;
        }
    }
}

fn outcomes_are_true(view: &View<'_, Clients>) -> bool {
    let history = view.ghost;
    let is_stored = |seen: &Seen| history.all().flatten().any(|(_, it)| (it.position, it.id) == *seen);
    // Another append may begin with the same id.
    let is_absent = |id: &EventId| history.find(*id).is_none_or(|at| is_shared(history, at));
    let mut writers = view.model.writers.iter();
    writers.all(|it| it.acknowledged.iter().all(is_stored) && it.conflicted.iter().all(is_absent))
}

/// Whether the event at `at` is not the last of its append. A writer knows an append by its last id.
fn is_shared(history: &History, at: usize) -> bool {
    history.events.get(at + 1).is_some_and(|(index, _)| *index == history.events[at].0)
}

pub(super) fn is_caught_up(view: &View<'_, Clients>) -> bool {
    let has_all = |it: &Subscriber| it.seen.len() == of(&view.ghost.events, it.stream).count();
    view.model.writers.iter().all(|it| it.plans.is_empty()) && view.model.subscribers.iter().all(has_all)
}

pub(super) fn properties() -> Vec<Property<Clients>> {
    let mut all = Vec::from(
        [GAPLESS, EXPECTED, ORDERED, ONCE, RETRIED, REFUSED, WOKEN, BUDGET].map(Property::observed),
    );
    all.extend([
        Property::<Clients>::always(READ, |view| {
            [None, Some("a"), Some("b")].into_iter().all(|it| reads_back(view, it))
        }),
        Property::always(OUTCOME, outcomes_are_true),
        Property::<Clients>::always(SUBSCRIBED, |view| {
            view.model.subscribers.iter().all(|it| view.ghost.explains(it))
        }),
        Property::<Clients>::sometimes(CONFLICTED, |view| {
            view.model.writers.iter().any(|it| !it.conflicted.is_empty())
        }),
        Property::<Clients>::sometimes(REPEATED, |view| view.model.writers.iter().any(|it| it.has_repeated)),
        Property::<Clients>::sometimes(FORGOTTEN, |view| view.model.writers.iter().any(|it| it.has_given_up)),
        Property::<Clients>::sometimes(CAUGHT_UP, |view| is_caught_up(view) && view.page(0).is_some()),
        Property::<Clients>::sometimes(LOST, |view| view.model.subscribers.iter().any(|it| it.is_lost)),
    ]);
    all
}
