//! Writers and subscribers. They run the machines of the driver.

use std::collections::{BTreeMap, VecDeque};

use quorate::events::{
    Append, EventCommand, EventError, EventId, EventLimits, EventLog, EventPosition, EventResponse,
    ExpectedVersion, NewEvent, StreamVersion,
};
use quorate::internal::events::{Appender, Budget, Follower, Outcome};
use quorate::raft::Index;
use quorate::time::Time;
use quorate_check::simulate::{Rng, to_u32};
use quorate_check::state_machine::{Client, Entry, Model, Property, Reply, Scope, View};

use super::super::caller::Caller;
use super::history::{self, BUDGET, CAUGHT_UP, CONFLICTED, FORGOTTEN, History, REPEATED, SUBSCRIBED, Seen};

#[derive(Clone, Debug, Hash)]
pub(super) struct Clients {
    limits: EventLimits,
    /// The first clients.
    pub(super) writers: Vec<Writer>,
    pub(super) subscribers: Vec<Subscriber>,
    /// The memory of dropped writes, if writers drop their replies.
    budget: Option<Budget>,
}

/// One dropped write fits, and two do not.
const DROPPED_BYTES: u64 = Budget::MAX_BYTES / 2 + 1;

#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Action {
    Proceed,
    DropReply,
}

/// An append to make.
#[derive(Clone, Debug, Hash)]
pub(super) struct Plan {
    stream: &'static str,
    ids: Vec<u64>,
    /// Whether it expects the last version that its writer knows.
    is_exact: bool,
    /// The size of each event's data.
    event_bytes: usize,
}

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Writer {
    pub(super) plans: VecDeque<Plan>,
    versions: BTreeMap<&'static str, StreamVersion>,
    since: Index,
    appender: Option<Appender>,
    caller: Caller,
    /// Whether its append continues in the background.
    has_room: bool,
    pub(super) acknowledged: Vec<Seen>,
    /// An id of each append that has ended with a conflict.
    pub(super) conflicted: Vec<EventId>,
    pub(super) has_repeated: bool,
    pub(super) has_given_up: bool,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Subscriber {
    pub(super) stream: Option<&'static str>,
    /// Durable. It handles one event at a time, so it may resume inside an append.
    pub(super) seen: Vec<Seen>,
    fetched: VecDeque<Seen>,
    follower: Follower,
    caller: Caller,
    pub(super) is_lost: bool,
}

impl Plan {
    pub(super) fn any(stream: &'static str, ids: impl Into<Vec<u64>>) -> Self {
        Self { stream, ids: ids.into(), is_exact: false, event_bytes: 1 }
    }

    pub(super) fn exact(stream: &'static str, ids: impl Into<Vec<u64>>) -> Self {
        Self { is_exact: true, ..Self::any(stream, ids) }
    }

    /// Two such events exceed the 4 KiB of a page that several streams share.
    pub(super) fn large(stream: &'static str, id: u64) -> Self {
        Self { event_bytes: 2100, ..Self::any(stream, [id]) }
    }
}

impl Clients {
    /// An append of one event takes 27 bytes of a page, and each further event 20.
    pub(super) fn new(id_window: u32, page_bytes: u32) -> Self {
        let mut limits = EventLimits::default();
        (limits.id_window, limits.page_bytes, limits.index_interval) = (id_window, page_bytes, 3);
        Self { limits, writers: Vec::new(), subscribers: Vec::new(), budget: None }
    }

    pub(super) fn dropping_replies(self) -> Self {
        Self { budget: Some(Budget::default()), ..self }
    }

    pub(super) fn writer(mut self, plans: impl IntoIterator<Item = Plan>) -> Self {
        self.writers.push(Writer { plans: plans.into_iter().collect(), ..Writer::default() });
        self
    }

    /// A writer whose node has seen the newer version. The others send the older form, as during an upgrade.
    pub(super) fn upgraded_writer(mut self, plans: impl IntoIterator<Item = Plan>) -> Self {
        let (plans, caller) = (plans.into_iter().collect(), Caller::with_paged_appends());
        self.writers.push(Writer { plans, caller, ..Writer::default() });
        self
    }

    pub(super) fn subscriber(mut self, stream: Option<&'static str>) -> Self {
        self.subscribers.push(Subscriber::resume(stream, Vec::new()));
        self
    }
}

impl Clients {
    fn receive(&mut self, outcome: Outcome, cx: &mut Client<'_, Self>) {
        if let Some(at) = cx.id().checked_sub(self.writers.len()) {
            return self.subscribers[at].receive(outcome, cx);
        }
        let writer = &mut self.writers[cx.id()];
        writer.receive(outcome, cx);
        if writer.caller.is_idle() && std::mem::take(&mut writer.has_room) {
            self.budget.iter_mut().for_each(|budget| budget.release(DROPPED_BYTES));
        }
    }

    fn caller(&mut self, client: usize) -> &mut Caller {
        match client.checked_sub(self.writers.len()) {
            None => &mut self.writers[client].caller,
            Some(at) => &mut self.subscribers[at].caller,
        }
    }

    fn drop_reply(&mut self, cx: &mut Client<'_, Self>) {
        let is_free = !self.writers.iter().any(|writer| writer.has_room);
        let has_room = self.budget.as_mut().is_some_and(|budget| budget.reserve(DROPPED_BYTES));
        cx.ensure(has_room == is_free, BUDGET);
        self.writers[cx.id()].has_room = has_room;
    }
}

impl Writer {
    fn append(&self) -> Append {
        let Plan { stream, ids, is_exact, event_bytes } = &self.plans[0];
        let version = self.versions.get(stream).copied().unwrap_or_default();
        let expected = if *is_exact { version.into() } else { ExpectedVersion::Any };
        let data = |id: &u64| vec![id.to_le_bytes()[0]; *event_bytes];
        let events = ids.iter().map(|id| NewEvent::with_id(EventId((*id).into()), "", data(id)));
        Append::new(*stream, expected, events)
    }

    fn receive(&mut self, outcome: Outcome, cx: &mut Client<'_, Clients>) {
        // Its node has applied the entry of this refusal.
        if let Outcome::Written {
            response: EventResponse::Refused(EventError::WindowPassed { index }), ..
        } = outcome
        {
            self.since = index;
        }
        let mut appender = self.appender.take().unwrap_or_else(|| Appender::new(self.append(), self.since));
        let Some(result) = self.caller.drive(outcome, (), cx, |outcome| appender.step(outcome)) else {
            return self.appender = Some(appender);
        };
        let Some(Plan { stream, ids, .. }) = self.plans.pop_front() else { return };
        let id = EventId(ids[ids.len() - 1].into());
        match result {
            Ok(appended) => {
                self.versions.insert(stream, appended.version);
                self.acknowledged.push((appended.position, id));
                self.has_repeated |= appended.is_repeat;
            }
            Err(EventError::Request(_)) => self.has_given_up = true,
            Err(EventError::Conflict { actual, .. }) => {
                self.versions.insert(stream, actual);
                self.conflicted.push(id);
            }
            Err(_) => {}
        }
    }
}

impl Subscriber {
    /// Subscribes after the last event that it has seen.
    fn resume(stream: Option<&'static str>, seen: Vec<Seen>) -> Self {
        let follower =
            Follower::new(stream, seen.last().map_or(EventPosition::START, |(position, _)| *position));
        Self { stream, seen, fetched: VecDeque::new(), follower, caller: Caller::default(), is_lost: false }
    }

    fn receive(&mut self, outcome: Outcome, cx: &mut Client<'_, Clients>) {
        match self.caller.drive(outcome, (), cx, |outcome| self.follower.step(outcome)) {
            None => {}
            Some(Ok(events)) => self.fetched.extend(events.iter().map(|it| (it.position, it.id))),
            Some(Err(EventError::PositionLost { .. })) => self.is_lost = true,
            Some(Err(_)) => cx.ensure(false, SUBSCRIBED),
        }
    }
}

impl Model for Clients {
    type State = EventLog;
    type Action = Action;
    type Tag = ();
    type Ghost = History;

    fn actions(&self, client: usize, _: Time) -> Vec<Action> {
        let action = match client.checked_sub(self.writers.len()).map(|at| &self.subscribers[at]) {
            Some(it) => (!it.caller.is_in_flight() && !it.is_lost).then_some(Action::Proceed),
            None => match &self.writers[client] {
                it if it.caller.is_in_flight() => {
                    self.budget.filter(|_| !it.has_room).map(|_| Action::DropReply)
                }
                it => (!it.plans.is_empty()).then_some(Action::Proceed),
            },
        };
        action.into_iter().collect()
    }

    fn act(&mut self, action: Action, cx: &mut Client<'_, Self>) {
        let subscriber = cx.id().checked_sub(self.writers.len()).map(|at| &mut self.subscribers[at]);
        if let Some(subscriber) = subscriber
            && let Some(event) = subscriber.fetched.pop_front()
        {
            subscriber.seen.push(event);
        } else if matches!(action, Action::DropReply) {
            self.drop_reply(cx);
        } else if let Some(outcome) = self.caller(cx.id()).proceed((), cx) {
            self.receive(outcome, cx);
        }
    }

    fn reply(&mut self, (): (), reply: Reply<EventLog>, cx: &mut Client<'_, Self>) {
        if let Some(outcome) = self.caller(cx.id()).receive(reply) {
            self.receive(outcome, cx);
        }
    }

    fn crash(&mut self, cx: &mut Client<'_, Self>) {
        match cx.id().checked_sub(self.writers.len()).map(|at| &mut self.subscribers[at]) {
            // A writer keeps its events, and sends them again.
            None if self.writers[cx.id()].caller.is_in_flight() => self.reply((), Reply::Failed, cx),
            None => {}
            Some(it) => {
                *it = Subscriber { is_lost: it.is_lost, ..Subscriber::resume(it.stream, it.seen.clone()) }
            }
        }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        history::properties()
    }

    fn sampled(rng: &mut Rng) -> (Self, Scope) {
        let mut clients = Self::new(to_u32(rng.log_uniform(1, 30)), to_u32(rng.log_uniform(20, 200)));
        let mut next = 0;
        for writer in 0..3 {
            let plan = |_| {
                // Some appends share an id with another one.
                let is_overlap = next > 0 && rng.per_mille(100) && clients.limits.id_window > 20;
                let new = next + 1..=next + rng.between(1, 2);
                let ids: Vec<_> = is_overlap.then_some(next).into_iter().chain(new).collect();
                next = ids[ids.len() - 1];
                let stream = if rng.per_mille(600) { "a" } else { "b" };
                Plan { is_exact: rng.per_mille(400), ..Plan::any(stream, ids) }
            };
            // At most 18 events, so that a window above 20 retains them all.
            let plans: Vec<_> = (0..3).map(plan).collect();
            clients = if writer == 0 { clients.writer(plans) } else { clients.upgraded_writer(plans) };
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
        history.observe(&entry, before == after)?;
        history.check_wakeups(&entry, after)
    }

    fn is_settled(view: &View<'_, Self>) -> bool {
        history::is_caught_up(view)
    }
}
