//! Writers and subscribers. They decide as `driver::events` does.

use std::collections::{BTreeMap, VecDeque};

use quorate::events::{
    Append, EventAnswer, EventCommand, EventError, EventId, EventLimits, EventLog, EventPosition, EventQuery,
    EventResponse, ExpectedVersion, NewEvent, StreamVersion,
};
use quorate::raft::Index;
use quorate::time::Time;
use quorate_check::simulate::{Rng, to_u32};
use quorate_check::state_machine::{Client, Entry, Model, Property, Reply, Scope, View};

use super::history::{self, CAUGHT_UP, CONFLICTED, FORGOTTEN, History, REPEATED, SUBSCRIBED, Seen};

#[derive(Clone, Debug, Hash)]
pub(super) struct Clients {
    limits: EventLimits,
    /// The first clients.
    pub(super) writers: Vec<Writer>,
    pub(super) subscribers: Vec<Subscriber>,
}

/// An append to make.
#[derive(Clone, Debug, Hash)]
pub(super) struct Plan {
    stream: &'static str,
    ids: Vec<u64>,
    /// Whether it expects the last version that its writer knows.
    is_exact: bool,
}

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Writer {
    pub(super) plans: VecDeque<Plan>,
    versions: BTreeMap<&'static str, StreamVersion>,
    since: Index,
    is_waiting: bool,
    /// Whether an attempt of the first plan has an unknown outcome.
    is_unknown: bool,
    pub(super) acknowledged: Vec<Seen>,
    /// An id of each append that has ended with a conflict.
    pub(super) conflicted: Vec<EventId>,
    pub(super) has_repeated: bool,
    pub(super) has_given_up: bool,
}

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Subscriber {
    pub(super) stream: Option<&'static str>,
    /// Durable. It handles one event at a time, so it may resume inside an append.
    pub(super) seen: Vec<Seen>,
    fetched: VecDeque<Seen>,
    /// The cursor in its stream, after a seek.
    version: Option<StreamVersion>,
    is_waiting: bool,
    pub(super) is_lost: bool,
}

impl Plan {
    pub(super) fn any(stream: &'static str, ids: impl Into<Vec<u64>>) -> Self {
        Self { stream, ids: ids.into(), is_exact: false }
    }

    pub(super) fn exact(stream: &'static str, ids: impl Into<Vec<u64>>) -> Self {
        Self { is_exact: true, ..Self::any(stream, ids) }
    }
}

impl Clients {
    /// An append of one event takes 27 bytes of a page, and each further event 20.
    pub(super) fn new(id_window: u32, page_bytes: u32) -> Self {
        let mut limits = EventLimits::default();
        (limits.id_window, limits.page_bytes, limits.index_interval) = (id_window, page_bytes, 3);
        Self { limits, writers: Vec::new(), subscribers: Vec::new() }
    }

    pub(super) fn writer(mut self, plans: impl IntoIterator<Item = Plan>) -> Self {
        self.writers.push(Writer { plans: plans.into_iter().collect(), ..Writer::default() });
        self
    }

    pub(super) fn subscriber(mut self, stream: Option<&'static str>) -> Self {
        self.subscribers.push(Subscriber { stream, ..Subscriber::default() });
        self
    }
}

impl Writer {
    fn send(&mut self, cx: &mut Client<'_, Clients>) {
        let Plan { stream, ids, is_exact } = &self.plans[0];
        let version = self.versions.get(stream).copied().unwrap_or_default();
        let expected = if *is_exact { version.into() } else { ExpectedVersion::Any };
        let events =
            ids.iter().map(|id| NewEvent::with_id(EventId((*id).into()), "", &id.to_le_bytes()[..1]));
        let mut append = Append::new(*stream, expected, events);
        (append.since, self.is_waiting) = (Some(self.since), true);
        cx.write(false, EventCommand::Append(append));
    }

    fn receive(&mut self, reply: Reply<EventLog>) {
        self.is_waiting = false;
        let Reply::Written(response) = reply else { return self.is_unknown = true };
        let Plan { stream, ids, .. } = &self.plans[0];
        let id = EventId(ids[ids.len() - 1].into());
        match response {
            EventResponse::Appended(appended) => {
                self.versions.insert(stream, appended.version);
                self.acknowledged.push((appended.position, id));
                self.has_repeated |= appended.is_repeat;
            }
            EventResponse::Refused(error) if self.is_unknown && !error.refuses_all_attempts() => {
                self.has_given_up = true;
            }
            EventResponse::Refused(EventError::WindowPassed { index }) => return self.since = index,
            EventResponse::Refused(EventError::Conflict { actual, .. }) => {
                self.versions.insert(stream, actual);
                self.conflicted.push(id);
            }
            _ => {}
        }
        self.plans.pop_front();
        self.is_unknown = false;
    }
}

impl Subscriber {
    pub(super) fn cursor(&self) -> EventPosition {
        self.seen.last().map_or(EventPosition::START, |(position, _)| *position)
    }

    fn query(&mut self) -> EventQuery {
        self.is_waiting = true;
        match (self.stream, self.version) {
            (None, _) => EventQuery::After(self.cursor()),
            (Some(stream), None) => EventQuery::Seek { stream: stream.into(), after: self.cursor() },
            (Some(stream), Some(after)) => EventQuery::Stream { stream: stream.into(), after },
        }
    }

    fn receive(&mut self, is_linearizable: bool, reply: Reply<EventLog>, cx: &mut Client<'_, Clients>) {
        self.is_waiting = false;
        let Reply::Read(answer) = reply else { return };
        match answer {
            EventAnswer::Version(version) => self.version = Some(version),
            EventAnswer::Scan(scan) => {
                let Some(events) = history::complete(scan, |number| cx.page(number)) else {
                    return cx.ensure(false, SUBSCRIBED);
                };
                self.version = self.stream.and(events.last().map(|it| it.version).or(self.version));
                // Only a seek may end too early.
                let after = if self.stream.is_some() { self.cursor() } else { EventPosition::START };
                self.fetched.extend(events.iter().map(|it| (it.position, it.id)).filter(|it| it.0 > after));
            }
            EventAnswer::Refused(EventError::PositionLost { .. }) => self.is_lost = true,
            EventAnswer::Refused(EventError::PositionAhead { .. } | EventError::VersionAhead { .. })
                if !is_linearizable =>
            {
                cx.read(true, self.query());
            }
            _ => cx.ensure(false, SUBSCRIBED),
        }
    }
}

impl Model for Clients {
    type State = EventLog;
    type Action = ();
    /// Whether a read is linearizable.
    type Tag = bool;
    type Ghost = History;

    fn actions(&self, client: usize, _: Time) -> Vec<()> {
        let may_act = match client.checked_sub(self.writers.len()) {
            None => !self.writers[client].is_waiting && !self.writers[client].plans.is_empty(),
            Some(at) => !self.subscribers[at].is_waiting && !self.subscribers[at].is_lost,
        };
        may_act.then_some(()).into_iter().collect()
    }

    fn act(&mut self, (): (), cx: &mut Client<'_, Self>) {
        let Some(at) = cx.id().checked_sub(self.writers.len()) else { return self.writers[cx.id()].send(cx) };
        let subscriber = &mut self.subscribers[at];
        match subscriber.fetched.pop_front() {
            Some(event) => subscriber.seen.push(event),
            None => cx.read_local(false, subscriber.query()),
        }
    }

    fn reply(&mut self, is_linearizable: bool, reply: Reply<EventLog>, cx: &mut Client<'_, Self>) {
        match cx.id().checked_sub(self.writers.len()) {
            None => self.writers[cx.id()].receive(reply),
            Some(at) => self.subscribers[at].receive(is_linearizable, reply, cx),
        }
    }

    fn crash(&mut self, cx: &mut Client<'_, Self>) {
        match cx.id().checked_sub(self.writers.len()) {
            None if self.writers[cx.id()].is_waiting => self.writers[cx.id()].receive(Reply::Failed),
            None => {}
            Some(at) => {
                let it = &mut self.subscribers[at];
                (it.fetched, it.version, it.is_waiting) = (VecDeque::new(), None, false);
            }
        }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        history::properties()
    }

    fn sampled(rng: &mut Rng) -> (Self, Scope) {
        let mut clients = Self::new(to_u32(rng.log_uniform(1, 30)), to_u32(rng.log_uniform(20, 200)));
        let mut next = 0;
        for _ in 0..3 {
            let plan = |_| {
                // Some appends share an id with another one.
                let is_overlap = next > 0 && rng.per_mille(100) && clients.limits.id_window > 20;
                let new = next + 1..=next + rng.between(1, 2);
                let ids: Vec<_> = is_overlap.then_some(next).into_iter().chain(new).collect();
                next = ids[ids.len() - 1];
                let stream = if rng.per_mille(600) { "a" } else { "b" };
                Plan { stream, ids, is_exact: rng.per_mille(400) }
            };
            // At most 18 events, so that a window above 20 retains them all.
            let plans: Vec<_> = (0..3).map(plan).collect();
            clients = clients.writer(plans);
        }
        let scope =
            Scope::new(5).failures(1).crashes(1).lag(2).goals(&[CONFLICTED, REPEATED, FORGOTTEN, CAUGHT_UP]);
        (clients.subscriber(None).subscriber(Some("a")), scope)
    }

    fn prepared(&self) -> Vec<EventCommand> {
        vec![EventCommand::SetLimits(self.limits)]
    }

    fn observe(
        history: &mut History,
        before: &EventLog,
        entry: Entry<'_, EventLog>,
        after: &EventLog,
    ) -> Result<(), &'static str> {
        history.observe(&entry, before == after)
    }

    fn is_settled(view: &View<'_, Self>) -> bool {
        history::is_caught_up(view)
    }
}
