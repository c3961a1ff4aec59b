//! Client 0 watches all keys, client 1 holds a lease, and the others write.

use std::time::Duration;

use quorate::coordination::keyspace::{
    Answer, Command, Compare, Delete, EventPage, Get, KeyRange, KeyValue, Keyspace, KeyspaceLimits, LeaseId,
    Outcome, Put, Query, Revision, Txn,
};
use quorate::internal::coordination::{RenewalBatch, RenewalQueue, with_lease_id};
use quorate::replicated::{ActiveLevel, Error, SessionId, StateMachine};
use quorate::time::Time;
use quorate_check::simulate::Rng;
use quorate_check::state_machine::{Client, Entry, Model, Property, Reply, Scope, View};

use super::caller::{Call, Caller, Ended, Purpose, Returned};
use super::service::{Request, Response, Service, WriteId};
use super::{
    BOUNDED, COMPACTED, COMPACTIONS, EARLIER_LEASES, EVENTS, EXPIRES, HONEST, ID_OFFSET, KEYS, NEW_LEASES,
    NOT_EARLY, NOT_LATE, NOT_SENT, ONCE, OWN_ANSWER, READS, RELISTS, RENEWALS, RENEWED, REPEATED, REVISIONS,
    Record, SEES_DELETE, TRANSACTIONS, WATCHES,
};

const WATCHER: usize = 0;
const HOLDER: usize = 1;
pub(super) const TTL: Duration = Duration::from_secs(2);
/// A lease that is never granted. Its renewal shares the batch of the holder's.
const UNKNOWN_LEASE: LeaseId = LeaseId(1);

/// A command of a writer. The number is a key.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Write {
    Put(u8),
    /// Deletes the key, and puts the next one.
    Move(u8),
    /// Puts the key, unless it has changed since the writer's last revision.
    Swap(u8),
    /// Deletes the keys below this one.
    Delete(u8),
    /// Compacts at the highest revision that any writer knows.
    Compact,
    /// Revokes the holder's lease.
    Revoke,
}

/// What a client does next.
#[derive(Clone, Copy, Debug, Hash)]
pub enum Action {
    /// It begins a call.
    Begin,
    /// It sends the next attempt.
    Retry,
    /// The deadline of its call passes.
    GiveUp,
}

/// The clients of a keyspace.
#[derive(Clone, Debug, Default, Hash)]
pub struct KeyspaceClients {
    callers: Vec<Caller>,
    /// The number of writes that each client has begun.
    writes: Vec<u32>,
    /// The writes that have ended as not applied.
    not_applied: Vec<WriteId>,
    /// Whether the scope of the world has failed calls.
    is_unreliable: bool,
    is_limited: bool,
    /// Whether a member runs a release of level 1, so that the cluster has no id offset.
    is_outdated: bool,
    /// In long runs the holder renews so long after its last request, and the watcher works in one of so many seconds.
    pace: Option<Duration>,
    /// The remaining commands of each writer, the next one last.
    scripts: Vec<Vec<Write>>,
    known: Revision,
    watcher: Option<Watcher>,
    holder: Option<Holder>,
}

#[derive(Clone, Debug, Default, Hash)]
struct Watcher {
    cursor: Option<Revision>,
    copy: Vec<KeyValue>,
    refused: Option<Revision>,
    has_seen_delete: bool,
}

#[derive(Clone, Debug, Default, Hash)]
struct Holder {
    /// The lease, and the time until which it must last.
    lease: Option<(LeaseId, Time)>,
    /// The revision at which it has put its key.
    put: Option<Revision>,
    /// The revision of the last successful renewal.
    renewed: Option<Revision>,
    grants: u8,
    renewals: u8,
}

impl KeyspaceClients {
    pub(super) fn new(scripts: &[&[Write]]) -> Self {
        let scripts: Vec<Vec<_>> =
            scripts.iter().map(|script| script.iter().rev().copied().collect()).collect();
        let clients = scripts.len() + 2;
        // The first entries of the log open the sessions of all clients but the watcher.
        let caller = |client| Caller::new((client != WATCHER).then_some(SessionId(client as u64)));
        Self {
            callers: (0..clients).map(caller).collect(),
            writes: vec![0; clients],
            scripts,
            ..Self::default()
        }
    }

    pub(super) fn unreliable(self) -> Self {
        Self { is_unreliable: true, ..self }
    }

    pub(super) fn watched(self) -> Self {
        Self { watcher: Some(Watcher::default()), ..self }
    }

    pub(super) fn limited(self) -> Self {
        Self { is_limited: true, ..self }
    }

    pub(super) fn outdated(self) -> Self {
        Self { is_outdated: true, ..self }
    }

    const fn level(&self) -> u32 {
        if self.is_outdated { 1 } else { 2 }
    }

    /// The holder asks for a second lease only after a crash or a failed grant.
    pub(super) fn with_holder(self, grants: u8, renewals: u8) -> Self {
        Self { holder: Some(Holder { grants, renewals, ..Holder::default() }), ..self }
    }

    fn pauses(&self, client: usize, now: Time) -> bool {
        let holding = self.holder.as_ref().and_then(|holder| holder.put.and(holder.lease));
        self.pace.is_some_and(|pace| match client {
            WATCHER => !now.since(Time::ZERO).as_secs().is_multiple_of(pace.as_secs()),
            HOLDER => holding.is_some_and(|(_, until)| now.after(TTL) < until.after(pace)),
            _ => false,
        })
    }

    fn next_command(&self, client: usize) -> Option<Command> {
        if client == HOLDER {
            return self.holder.as_ref()?.next_command(self.level());
        }
        let read_all = Get::new(KeyRange::all());
        Some(match *self.scripts.get(client.checked_sub(2)?)?.last()? {
            Write::Put(key) => Put::new([key], "put").into(),
            Write::Move(key) => {
                Txn::new().then(Delete::new(&[key])).then(Put::new([key + 1], "moved")).then(read_all).into()
            }
            Write::Swap(key) => {
                let txn = Txn::new().when(Compare::modified_at(&[key], self.known));
                txn.then(Put::new([key], "swapped")).then(read_all).into()
            }
            Write::Delete(end) => Delete::new(KeyRange::between([0], [end])).into(),
            Write::Compact => Command::Compact(self.known),
            Write::Revoke => Command::Revoke(self.holder.as_ref()?.lease?.0),
        })
    }

    fn begin(&mut self, cx: &mut Client<'_, Self>) -> Option<Ended> {
        let client = cx.id();
        let Some(command) = self.next_command(client) else {
            let call = match self.watcher.as_ref()?.cursor {
                Some(from) => Call::ReadLocal(Query::Events { keys: KeyRange::all(), from }),
                None => Call::Read(Query::Get(Get::new(KeyRange::all()))),
            };
            return self.callers[client].start(call, Time::ZERO, cx);
        };
        match (&command, &mut self.holder) {
            (Command::Grant { .. }, Some(holder)) => holder.grants -= 1,
            (Command::Renew(_), Some(holder)) => holder.renewals -= 1,
            _ if client == HOLDER => {}
            _ => _ = self.scripts[client - 2].pop(),
        }
        // The times of other calls would only multiply the states.
        let is_timed = matches!(command, Command::Grant { .. } | Command::Renew(_));
        let began = if is_timed { cx.now() } else { Time::ZERO };
        let call = if matches!(command, Command::Renew(_)) {
            Call::Renew(command)
        } else {
            self.writes[client] += 1;
            Call::write((client, self.writes[client]), command)
        };
        self.callers[client].start(call, began, cx)
    }

    fn on_end(&mut self, Ended { call, began, result }: Ended, cx: &mut Client<'_, Self>) {
        if let (Call::Write(id, ..), Err(Error::NotApplied(_))) = (call, &result) {
            self.not_applied.push(id);
        }
        let Ok(returned) = result else { return };
        match (returned, &mut self.watcher, &mut self.holder) {
            (Returned::Written(response), _, Some(holder)) if cx.id() == HOLDER => {
                holder.on_response(began, response, cx);
            }
            (Returned::Written(Ok(outcome)), ..) => self.known = self.known.max(outcome.revision()),
            (Returned::Read(Ok(Answer::Found(found))), Some(watcher), _) => {
                watcher.cursor = Some(found.revision.next());
                watcher.copy = found.entries;
            }
            (Returned::Read(Ok(Answer::Events(page))), Some(watcher), _) => {
                cx.ensure(watcher.on_page(page), EVENTS);
            }
            (Returned::Read(Err(_)), Some(watcher), _) => watcher.refused = watcher.cursor.take(),
            _ => {}
        }
    }

    /// The safety properties, each with whether these clients can violate it.
    fn claims(&self) -> Vec<(bool, Property<Self>)> {
        let writes = |is_it: fn(&Write) -> bool| self.scripts.iter().flatten().any(is_it);
        let transacts = writes(|write| matches!(write, Write::Move(_) | Write::Swap(_)));
        let watches = self.watcher.is_some();
        let holds = self.holder.is_some();
        let renews = self.holder.as_ref().is_some_and(|holder| holder.renewals > 0);
        vec![
            (true, Property::observed(REVISIONS)),
            (true, Property::observed(KEYS)),
            (true, Property::observed(READS)),
            (true, Property::observed(COMPACTIONS)),
            (transacts, Property::observed(TRANSACTIONS)),
            (self.is_limited, Property::observed(BOUNDED)),
            (self.is_unreliable, Property::observed(ONCE)),
            (self.is_unreliable, Property::always(HONEST, is_honest)),
            (watches, Property::observed(EVENTS)),
            (watches, Property::always(WATCHES, has_keys_before_cursor)),
            (watches, Property::always(COMPACTED, is_refused_for_a_compaction)),
            (holds, Property::observed(NOT_LATE)),
            (holds, Property::observed(NEW_LEASES)),
            (holds, Property::always("no lease has an id of an earlier cluster", has_no_earlier_lease)),
            (holds, Property::always(NOT_EARLY, has_lease_until_deadline)),
            (renews, Property::observed(OWN_ANSWER)),
            (renews, Property::always(RENEWALS, has_key_when_renewed)),
        ]
    }
}

type Moment<'a> = View<'a, KeyspaceClients>;

fn is_honest(view: &Moment<'_>) -> bool {
    view.model.not_applied.iter().all(|id| !view.ghost.runs.contains_key(id))
}

fn has_keys_before_cursor(view: &Moment<'_>) -> bool {
    let mut watchers = view.model.watcher.iter();
    watchers.all(|it| it.cursor.is_none_or(|next| view.ghost.at(Revision(next.0 - 1)).are(&it.copy)))
}

fn is_refused_for_a_compaction(view: &Moment<'_>) -> bool {
    view.model.watcher.iter().filter_map(|it| it.refused).all(|from| from < view.ghost.compacted)
}

fn has_no_earlier_lease(view: &Moment<'_>) -> bool {
    view.state.keyspace().leases().all(|id| !EARLIER_LEASES.contains(&id.0))
}

fn has_lease_until_deadline(view: &Moment<'_>) -> bool {
    let mut leases = view.model.holder.iter().filter_map(|holder| holder.lease);
    let exists = |id| view.state.keyspace().lease(id, false).is_ok();
    view.ghost.is_disturbed || leases.all(|(id, until)| view.clock(HOLDER) >= until || exists(id))
}

fn has_key_when_renewed(view: &Moment<'_>) -> bool {
    let mut renewals = view.model.holder.iter().filter_map(|it| it.lease.zip(it.renewed));
    renewals.all(|((id, _), at)| view.ghost.at(at).lease_of(&key_of(id)) == Some(id))
}

/// Each lease has its own key, so a delayed put for an earlier lease cannot take it over.
fn key_of(lease: LeaseId) -> Vec<u8> {
    [b"h", &lease.0.to_be_bytes()[..]].concat()
}

/// The batch that renews `lease`. The caller of each renewal is its lease.
fn renewal_of(lease: LeaseId) -> Option<(Command, RenewalBatch<LeaseId>)> {
    let mut queue = RenewalQueue::default();
    [lease, UNKNOWN_LEASE].into_iter().try_for_each(|lease| queue.push(lease, lease)).ok()?;
    queue.take_batch()
}

impl Holder {
    fn next_command(&self, level: u32) -> Option<Command> {
        match self.lease {
            None => {
                // The smallest random numbers, and a different one for each grant.
                let random = self.grants.checked_sub(1)?.into();
                Some(with_lease_id(Command::Grant { id: None, ttl: TTL }, level, random))
            }
            Some((id, _)) if self.put.is_none() => Some(Put::new(key_of(id), "").lease(id).into()),
            Some((id, _)) => renewal_of(id).filter(|_| self.renewals > 0).map(|(command, _)| command),
        }
    }

    fn on_response(&mut self, sent: Time, response: Response, cx: &mut Client<'_, KeyspaceClients>) {
        match (response, self.lease) {
            (Ok(Outcome::Granted(granted)), _) => self.lease = Some((granted.id, sent.after(TTL))),
            (Ok(Outcome::Stored(stored)), _) => self.put = Some(stored.revision),
            (Ok(outcome @ Outcome::Renewed(_)), Some((id, _))) => self.on_renewal(id, sent, outcome, cx),
            _ => *self = Self::default(),
        }
    }

    fn on_renewal(
        &mut self,
        id: LeaseId,
        sent: Time,
        outcome: Outcome,
        cx: &mut Client<'_, KeyspaceClients>,
    ) {
        let Some((_, mut batch)) = renewal_of(id) else { return };
        let revision = outcome.revision();
        batch.answer(&Ok(Ok(outcome)), |lease, ttl| {
            if lease == UNKNOWN_LEASE {
                cx.ensure(ttl == Ok(None), OWN_ANSWER);
            } else if ttl == Ok(Some(TTL)) {
                self.lease = Some((id, sent.after(TTL)));
                self.renewed = Some(revision);
            } else {
                *self = Self::default();
            }
        });
    }
}

impl Watcher {
    /// Returns whether the events continue the copy.
    fn on_page(&mut self, page: EventPage) -> bool {
        let from = self.cursor.replace(page.next).unwrap_or_default();
        let mut is_valid = page.next >= from && page.events.is_sorted_by_key(|event| event.revision());
        for event in page.events {
            let old = self.copy.iter().position(|entry| entry.key() == event.entry.key());
            is_valid &= (from..page.next).contains(&event.revision());
            is_valid &= event.previous == old.map(|at| self.copy.remove(at));
            self.has_seen_delete |= event.is_delete();
            self.copy.extend((!event.is_delete()).then_some(event.entry));
        }
        self.copy.sort_by(|a, b| a.key().cmp(b.key()));
        is_valid
    }
}

impl Model for KeyspaceClients {
    type State = Service;
    type Action = Action;
    type Tag = Purpose;
    type Ghost = Record;

    fn actions(&self, client: usize, now: Time) -> Vec<Action> {
        let caller = &self.callers[client];
        if caller.is_paused() {
            return vec![Action::Retry, Action::GiveUp];
        }
        let has_work =
            if client == WATCHER { self.watcher.is_some() } else { self.next_command(client).is_some() };
        Vec::from_iter((has_work && caller.is_idle() && !self.pauses(client, now)).then_some(Action::Begin))
    }

    fn act(&mut self, action: Action, cx: &mut Client<'_, Self>) {
        let ended = match action {
            Action::Begin => self.begin(cx),
            Action::Retry => self.callers[cx.id()].send(cx),
            Action::GiveUp => self.callers[cx.id()].give_up(),
        };
        if let Some(ended) = ended {
            self.on_end(ended, cx);
        }
    }

    fn reply(&mut self, purpose: Purpose, reply: Reply<Service>, cx: &mut Client<'_, Self>) {
        if let Some(ended) = self.callers[cx.id()].receive(purpose, reply, cx) {
            self.on_end(ended, cx);
        }
    }

    fn crash(&mut self, cx: &mut Client<'_, Self>) {
        self.callers[cx.id()] = Caller::new(None);
        match (cx.id(), &mut self.watcher, &mut self.holder) {
            (WATCHER, Some(watcher), _) => *watcher = Watcher::default(),
            (HOLDER, _, Some(holder)) => (holder.lease, holder.put, holder.renewed) = (None, None, None),
            _ => {}
        }
    }

    fn empty(&self) -> Service {
        let mut keyspace = Keyspace::default();
        keyspace.set_level(ActiveLevel::new(self.level(), if self.is_outdated { 0 } else { ID_OFFSET }));
        Service::new(keyspace)
    }

    fn prepared(&self) -> Vec<Request> {
        let mut limits = KeyspaceLimits::default();
        (limits.max_bytes, limits.max_history_bytes) = (390, 300);
        let mut requests = vec![Request::Open; self.callers.len() - 1];
        requests.extend(self.is_limited.then_some(Request::Plain(Command::SetLimits(limits))));
        requests
    }

    fn observe(
        record: &mut Record,
        before: &Service,
        entry: Entry<'_, Service>,
        after: &Service,
    ) -> Result<(), &'static str> {
        record.observe(before.keyspace(), &entry, after.keyspace())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let goals = [
            Property::<Self>::sometimes(SEES_DELETE, |view| {
                view.model.watcher.iter().any(|it| it.has_seen_delete)
            }),
            Property::<Self>::sometimes(RELISTS, |view| {
                view.model.watcher.iter().any(|it| it.refused.is_some() && it.cursor.is_some())
            }),
            Property::<Self>::sometimes(RENEWED, |view| {
                view.model.holder.iter().any(|it| it.renewed.is_some())
            }),
            Property::<Self>::sometimes(EXPIRES, |view| {
                let has_renewed = view.model.holder.iter().any(|it| it.renewed.is_some());
                has_renewed && view.state.keyspace().status().leases == 0
            }),
            Property::<Self>::sometimes(REPEATED, |view| view.ghost.has_repeated),
            Property::<Self>::sometimes(NOT_SENT, |view| !view.model.not_applied.is_empty()),
        ];
        let claims = self.claims().into_iter().filter_map(|(can_fail, claim)| can_fail.then_some(claim));
        claims.chain(goals).collect()
    }

    fn sampled(rng: &mut Rng) -> (Self, Scope) {
        let mut script = || -> Vec<_> {
            let draw = |_| {
                let key = [0, 1, 2][usize::try_from(rng.below(3)).unwrap_or(0)];
                match rng.below(8) {
                    0 => Write::Delete(key + 1),
                    1 => Write::Compact,
                    2 | 3 => Write::Move(key),
                    4 => Write::Swap(key),
                    _ => Write::Put(key),
                }
            };
            (0..10).map(draw).collect()
        };
        let clients = Self::new(&[&script(), &script()]).watched().with_holder(3, 3).unreliable();
        let scope = Scope::new(4).ticks(1).failures(1).duplicates(1).crashes(1).lag(3).restores(1);
        let pace = Some(Duration::from_secs(1 + rng.below(4)));
        (Self { is_limited: rng.below(3) == 0, pace, ..clients }, scope)
    }

    fn is_settled(view: &View<'_, Self>) -> bool {
        let keyspace = view.state.keyspace();
        let is_current = |watcher: &Watcher| watcher.cursor == Some(keyspace.revision().next());
        keyspace.status().leases == 0 && view.model.watcher.iter().all(is_current)
    }
}
