//! The properties of a replicated counter, and the ghost state that they need.
//!
//! **Linearizability** needs no search here, because the order is known: an increment takes effect when the first replica
//! applies it. A write must return its position in this order. A read must return a value that the counter had between
//! request and answer.

use std::collections::{BTreeMap, BTreeSet};

use quorate::id::{NodeId, Permute, RequestId};
use quorate::internal::replicated::Asked;
use quorate::ledger::Output;
use quorate::raft::{Cell, Index, LOG, Refusal, SNAPSHOT};
use quorate::replicated::{ARCHIVE, Cause, Error, Message, Operation, SessionId};
use quorate::time::Time;
use serde::{Deserialize, Serialize};

use super::caller::{CLIENT_NUMBERS, CLIENT_ONCE, CLIENT_VERDICT, Caller};
use super::counter::{id_of, page};
use super::disk::promises::{PROMISES, Promises};
use super::operating::{self, FRESH, READY, RECOVERED, RESTORED};
use super::remote::{REMOTE_RESULTS, RemoteClient};
use super::{Increment, Node, Notice, ReplicatedSpec, Request};
use quorate_check::simulate::to_usize;
use quorate_check::spec::{Event, Observation, Property, ensure};
use quorate_check::world::World;

const SAME_ORDER: &str = "replicas apply the same commands in the same order";
const ONCE: &str = "a command runs at most once";
const WRITES: &str = "writes are linearizable";
const READS: &str = "reads are linearizable";
const NOT_APPLIED: &str = "a write that is reported as not applied never runs";
const RETAINED: &str = "a number is valid until its client acknowledges it";
const UNIQUE: &str = "no session is given to two clients";
const ANSWERED: &str = "a request is pending until its only answer";
const LOG_TIME: &str = "a leader adds only the time for which it has led";
const NOT_EARLY: &str = "an advance adds only the time since the advance before it";
const IN_TERM: &str = "a write for one leadership is appended only in its term";
const IN_TIME: &str = "no node proposes a write after its deadline";
const COVERED: &str = "a durable snapshot has all pages that it covers";
const PAGES: &str = "a sealed page reads back as written";
const INVARIANTS: &str = "a node's own invariants";
const NO_HALT: &str = "no replica halts, also during an upgrade";
const LEVEL: &str = "no entry needs a level that a member lacks";
const ID_OFFSET: &str = "a new cluster issues no id before it has its id offset";
const CAUGHT_UP: &str = "a caught-up read sees all writes before the node's start";
const BUDGET: &str = "a step runs at most max_calls_per_step commands";
const REPAIRED: &str = "a snapshot that covers a damaged entry removes it";
const NO_ALARM: &str = "equal replicas report no divergence";

type Seen<'a> = Observation<'a, ReplicatedSpec>;
type Checked = Result<(), &'static str>;

/// What clients and replicas have done so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Permute)]
pub struct History {
    /// The number of requests.
    pub(super) requests: usize,
    /// The increments that any replica has applied.
    pub(super) order: Vec<Increment>,
    /// The sessions of clients.
    pub(super) sessions: BTreeMap<SessionId, Client>,
    /// Whether the latest answer to a write was a response.
    pub(super) writes_succeed: bool,
    calls: BTreeMap<(NodeId, RequestId), Call>,
    /// The entries that have sealed pages at any replica.
    pub(super) sealed: Vec<Index>,
    not_applied: BTreeSet<Increment>,
    leaders: BTreeMap<NodeId, LeaderClock>,
    /// The value of the counter at each node's latest start, in worlds with caught-up reads.
    started: BTreeMap<NodeId, usize>,
    /// The entry that each node knows to be damaged.
    damaged: BTreeMap<NodeId, Index>,
    /// No world of a counter uses symmetry.
    #[permute(skip)]
    promises: BTreeMap<NodeId, Promises>,
    /// Those of the world's goals that were reached.
    reached: BTreeSet<Goal>,
    /// The shipped client, in the worlds that have commands for it. They use no symmetry.
    #[permute(skip)]
    pub(super) caller: Option<Box<Caller>>,
    #[permute(skip)]
    pub(super) remote: Option<Box<RemoteClient>>,
}

/// The highest numbers that a client has sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Permute)]
pub(super) struct Client {
    pub(super) number: u64,
    pub(super) acknowledged: u64,
}

/// An unanswered request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Permute)]
enum Call {
    Write(Increment),
    /// With the value of the counter at the time of the request.
    Read(usize),
    /// With the value of the counter at the start of the node.
    ReadCaughtUp(usize),
    /// A read of the page that this entry has sealed.
    Page(Index),
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Permute)]
struct LeaderClock {
    elected: Time,
    highest: Time,
    added_ms: u64,
    /// When the leader has appended its last advance.
    advanced: Option<Time>,
}

/// A situation that a world must reach, so that its properties are not vacuous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Permute)]
pub(super) enum Goal {
    Forwarded,
    Read,
    Replaced,
    Expired,
    Full,
    Restored,
    Upgraded,
    TransferTimedOut,
    NotRetained,
    LeadershipEnded,
    PageRead,
    Fetched,
    TimedOut,
    DoubtRemains,
    RetrySucceeds,
    SavedAnew,
    Repeated,
    Shed,
    Overdue,
    RetryExpires,
}

pub(super) fn all(spec: &ReplicatedSpec) -> Vec<Property<ReplicatedSpec>> {
    macro_rules! goals {
        ($($goal:ident => $name:literal,)*) => {
            |goal: &Goal| match goal {
                $(Goal::$goal => Property::<ReplicatedSpec>::sometimes($name, |world| {
                    world.history().reached.contains(&Goal::$goal)
                }),)*
            }
        };
    }
    let goals = spec.goals.iter().map(goals! {
        Forwarded => "a follower answers a write",
        Read => "a read sees a write",
        Replaced => "another entry replaces a write",
        Expired => "a write finds its session expired",
        Full => "a write finds its session full",
        Restored => "a write is answered after a snapshot was restored",
        Upgraded => "the version rises",
        TransferTimedOut => "a transfer times out",
        NotRetained => "a retry finds its response dropped",
        LeadershipEnded => "a write finds its leadership ended",
        PageRead => "a page is read after a snapshot was restored",
        Fetched => "a follower installs a snapshot after a fetch",
        TimedOut => "a timeout of the state ends",
        DoubtRemains => "a client is refused after an unknown outcome",
        SavedAnew => "a snapshot replaces one with the same index",
        Repeated => "an applied probe causes a second forward",
        Shed => "a write times out in the queue of a leader",
        Overdue => "a write fails at its deadline",
        RetryExpires => "a retry of a client finds its session expired",
        RetrySucceeds => "a client succeeds after an unknown outcome",
    });
    let agree = Property::always("replicas at one index have the same sessions and version", replicas_agree);
    let observed = observed(spec).into_iter().filter_map(|(can_fail, name)| can_fail.then_some(name));
    observed.map(Property::observed).chain([agree]).chain(goals).collect()
}

/// The observed properties, each with whether the requests and the checks of `spec` can violate it.
fn observed(spec: &ReplicatedSpec) -> Vec<(bool, &'static str)> {
    use super::spec::Call::{DamagedEntry, InFirstTerm, Read, ReadCaughtUp, Seal, Urgent};
    // A simulation has no script, and draws its requests.
    let is_drawn = spec.script.is_empty();
    let has = |is_it: fn(&super::spec::Call) -> bool| spec.script.iter().any(|(_, call)| is_it(call));
    let seals = is_drawn || has(|call| matches!(call, Seal));
    let has_client = !spec.commands.is_empty();
    let always =
        [SAME_ORDER, ONCE, WRITES, NOT_APPLIED, UNIQUE, ANSWERED, LOG_TIME, NOT_EARLY, NO_HALT, BUDGET];
    let others = [
        (true, NO_ALARM),
        (true, PROMISES),
        (true, INVARIANTS),
        (is_drawn || has(|call| matches!(call, Read)), READS),
        (true, RETAINED),
        (is_drawn || has(|call| matches!(call, InFirstTerm)), IN_TERM),
        (seals, COVERED),
        (seals, PAGES),
        (has(|call| matches!(call, DamagedEntry)), REPAIRED),
        (spec.outdated.is_some(), LEVEL),
        (spec.is_new_cluster && spec.outdated.is_none(), ID_OFFSET),
        (has(|call| matches!(call, ReadCaughtUp)), CAUGHT_UP),
        (spec.checks_backups, RESTORED),
        (spec.checks_backups, RECOVERED),
        (spec.checks_backups, FRESH),
        (spec.checks_health, READY),
        (has_client, CLIENT_ONCE),
        (has_client || spec.remote.is_some(), CLIENT_VERDICT),
        (has_client || spec.remote.is_some(), CLIENT_NUMBERS),
        (spec.remote.is_some(), REMOTE_RESULTS),
        (has(|call| matches!(call, Urgent)), IN_TIME),
    ];
    always.map(|name| (true, name)).into_iter().chain(others).collect()
}

fn replicas_agree(world: &World<ReplicatedSpec>) -> bool {
    let agree = |one: &Node, other: &Node| {
        let (this, that) = (one.status(), other.status());
        this.applied != that.applied
            || ((this.version, this.level, this.response_bytes)
                == (that.version, that.level, that.response_bytes)
                && one.sessions().eq(other.sessions()))
    };
    world.machines().enumerate().all(|(at, one)| world.machines().take(at).all(|other| agree(one, other)))
}

fn check_level(spec: &ReplicatedSpec, node: &Node) -> Checked {
    use Operation::{Advance, Close, Open, SetVersion, Write};
    let has_outdated = spec.outdated.is_some_and(|node| spec.config.raft.voters.contains(&NodeId(node)));
    let mut operations = node.raft().cached().filter_map(|(_, entry)| entry.command());
    let is_known = |operation: &Operation| match operation {
        Write { .. } | Open { .. } | Close(_) | Advance { .. } | SetVersion(_) => true,
        Operation::SetRules(rules) | Operation::Upgrade { rules, .. } => rules.level <= spec.outdated_level,
        _ => spec.outdated_level > 0,
    };
    ensure(!has_outdated || operations.all(is_known), LEVEL)
}

/// Clocks stand still in these worlds, so the leader never gives up waiting for a silent member.
fn check_id_offset(spec: &ReplicatedSpec, node: &Node) -> Checked {
    let has_ids = !node.state().0.is_empty() || node.sessions().next().is_some();
    ensure(!spec.is_new_cluster || spec.outdated.is_some() || !has_ids || node.status().level >= 2, ID_OFFSET)
}

fn check_budget(spec: &ReplicatedSpec, seen: &Seen<'_>) -> Checked {
    let has_restored = seen.before.status().snapshots_restored != seen.after.status().snapshots_restored;
    let commands = seen.after.state().0.len().saturating_sub(seen.before.state().0.len());
    ensure(has_restored || commands <= spec.config.max_calls_per_step, BUDGET)
}

const fn asked(increment: &Increment) -> Asked {
    if matches!(increment, Increment::Numbered(..) | Increment::Remote(_)) {
        Asked::Attempt
    } else {
        Asked::Write
    }
}

impl History {
    pub(super) fn observe(&mut self, spec: &ReplicatedSpec, seen: &Seen<'_>) -> Checked {
        self.check_verdicts(seen)?;
        self.check_promises(seen)?;
        match seen.event {
            Event::Requested(request) => self.on_request(seen, request),
            Event::Recovered => self.on_recovered(spec, seen.node),
            _ => {}
        }
        self.on_state(&seen.after.state().0)?;
        self.on_archive(seen)?;
        self.on_damage(seen)?;
        self.drive_caller(spec, seen)?;
        self.drive_remote(spec, seen)?;
        check_level(spec, seen.after)?;
        check_id_offset(spec, seen.after)?;
        self.reached.extend(spec.goals.iter().filter(|goal| goal.is_reached_by_step(seen)));
        check_budget(spec, seen)?;
        for output in seen.outputs {
            let Output::Notify(notice) = output else { continue };
            self.on_notice(seen.node, notice)?;
            let goals = spec.goals.iter().filter(|goal| goal.is_reached(seen.after, notice));
            // What the prologue reaches does not count.
            self.reached.extend(goals.filter(|_| self.requests > spec.prepared));
        }
        let calls = self.calls.keys().filter(|(node, _)| *node == seen.node).count();
        // A crash can lose an answer that the machine has already given.
        ensure(calls == seen.after.status().pending || matches!(seen.event, Event::Crashed), ANSWERED)?;
        ensure(seen.after.check().is_ok(), INVARIANTS)?;
        if spec.checks_backups {
            operating::check_backups(seen)?;
        }
        if let Some(started) = self.started.get(&seen.node).filter(|_| spec.checks_health) {
            operating::check_health(seen.after, seen.node_after.now, *started)?;
        }
        self.on_clock(spec, seen)
    }

    /// The errors that a driver gives without a notice: its full queue may refuse any request, and its node may stop at any time.
    fn check_verdicts(&self, seen: &Seen<'_>) -> Checked {
        let is_true = |increment: &Increment, error| {
            matches!(error, Error::Unknown(_)) || !self.order.contains(increment)
        };
        if let Event::Requested(Request::Write { command, .. }) = seen.event {
            ensure(is_true(command, asked(command).refused(Cause::Full)), NOT_APPLIED)?;
        }
        let is_safe = |call: &Call| !matches!(call, Call::Write(it) if !is_true(it, asked(it).abandoned()));
        ensure(self.calls.values().all(is_safe), NOT_APPLIED)
    }

    fn check_promises(&mut self, seen: &Seen<'_>) -> Checked {
        let promises = self.promises.entry(seen.node).or_default();
        let raft = seen.after.raft();
        match seen.event {
            Event::Recovered => {
                ensure(promises.are_kept_by(raft), PROMISES)?;
                operating::check_replay(seen)?;
            }
            Event::Received { from, message } if from == seen.node => promises.on_sent(raft, from, message),
            _ => {}
        }
        for output in seen.outputs {
            if let Output::Send { to, message } = output {
                promises.on_sent(raft, *to, message);
            }
        }
        Ok(())
    }

    fn drive_caller(&mut self, spec: &ReplicatedSpec, seen: &Seen<'_>) -> Checked {
        if spec.commands.is_empty() {
            return Ok(());
        }
        let caller = self.caller.get_or_insert_with(|| Box::new(Caller::new(&spec.commands)));
        match seen.event {
            Event::Requested(request) => caller.on_request(seen.node, request),
            Event::Recovered => caller.on_recovered(seen.node),
            _ => {}
        }
        for output in seen.outputs {
            let Output::Notify(notice) = output else { continue };
            caller.on_notice(notice)?;
        }
        self.reached.extend(spec.goals.iter().filter(|goal| goal.is_reached_by_caller(caller)));
        caller.check(&self.order)
    }

    fn drive_remote(&mut self, spec: &ReplicatedSpec, seen: &Seen<'_>) -> Checked {
        let Some(script) = &spec.remote else { return Ok(()) };
        let new = || Box::new(RemoteClient::new(script, spec.config.raft.voters.len(), spec.config.sessions));
        let remote = self.remote.get_or_insert_with(new);
        match seen.event {
            Event::Requested(request) => remote.on_request(seen.node, request, self.order.len()),
            Event::Recovered => remote.on_recovered(seen.node),
            _ => {}
        }
        for output in seen.outputs {
            let Output::Notify(notice) = output else { continue };
            remote.on_notice(seen.node, notice);
        }
        remote.settle(&self.order)?;
        self.reached.extend(spec.goals.iter().filter(|goal| match goal {
            Goal::RetrySucceeds => remote.has_retried_to(Ok(())),
            Goal::RetryExpires => remote.has_retried_to(Err(Error::Unknown(Cause::SessionExpired))),
            _ => false,
        }));
        Ok(())
    }

    fn on_recovered(&mut self, spec: &ReplicatedSpec, recovered: NodeId) {
        self.calls.retain(|(node, _), _| *node != recovered);
        if spec.script.iter().any(|(_, call)| matches!(call, super::spec::Call::ReadCaughtUp)) {
            self.started.insert(recovered, self.order.len());
        }
    }

    fn on_request(&mut self, seen: &Seen<'_>, request: &Request) {
        self.requests += 1;
        if let Request::Write { number: Some(sent), .. } = request
            && let Some(client) = self.sessions.get_mut(&sent.session)
        {
            client.number = client.number.max(sent.number);
            client.acknowledged = client.acknowledged.max(sent.acknowledged);
        }
        let call = match request {
            Request::Write { command, .. }
            | Request::WriteBefore { command, .. }
            | Request::WriteInTerm { command, .. } => Call::Write(*command),
            Request::ReadPage { page, .. } => {
                seen.before.state().1.sealed.get(to_usize(*page)).copied().map_or(Call::Other, Call::Page)
            }
            Request::Read { .. } => Call::Read(self.order.len()),
            Request::ReadCaughtUp { .. } => {
                Call::ReadCaughtUp(self.started.get(&seen.node).copied().unwrap_or(0))
            }
            _ => Call::Other,
        };
        self.calls.extend(id_of(request).map(|id| ((seen.node, id), call)));
    }

    fn on_archive(&mut self, seen: &Seen<'_>) -> Checked {
        self.sealed.extend(seen.after.state().1.sealed.iter().skip(self.sealed.len()));
        let disk = seen.node_after.disk();
        let Some(Cell::Snapshot { snapshot, .. }) = disk.get(SNAPSHOT) else { return Ok(()) };
        let covered = self.sealed.partition_point(|index| *index <= snapshot.last.index);
        ensure(disk.last_index(ARCHIVE).unwrap_or(0) >= covered as u64, COVERED)
    }

    fn on_damage(&mut self, seen: &Seen<'_>) -> Checked {
        match seen.event {
            Event::Requested(Request::Damaged { log: LOG, index }) => {
                _ = self.damaged.insert(seen.node, Index(*index));
            }
            Event::Recovered => _ = self.damaged.remove(&seen.node),
            _ => {}
        }
        // A snapshot from before the report may retain the entry. The repair then takes further steps.
        let snapshot = seen.after.status().snapshot;
        let is_new = snapshot != seen.before.status().snapshot;
        let covered = self.damaged.get(&seen.node).filter(|index| is_new && **index <= snapshot);
        ensure(covered.is_none_or(|index| *index <= seen.after.raft().log_start().index), REPAIRED)
    }

    fn on_state(&mut self, applied: &[Increment]) -> Checked {
        ensure(applied.iter().zip(&self.order).all(|(here, first)| here == first), SAME_ORDER)?;
        for increment in applied.iter().skip(self.order.len()) {
            ensure(!self.order.contains(increment), ONCE)?;
            ensure(!self.not_applied.contains(increment), NOT_APPLIED)?;
            self.order.push(*increment);
        }
        Ok(())
    }

    fn on_notice(&mut self, node: NodeId, notice: &Notice) -> Checked {
        ensure(!matches!(notice, Notice::Diverged { .. }), NO_ALARM)?;
        let Some(id) = notice.request() else { return ensure(matches!(notice, Notice::Raft(_)), NO_HALT) };
        match (self.calls.remove(&(node, id)).ok_or(ANSWERED)?, notice) {
            (Call::Write(increment), Notice::Applied { response, .. }) => {
                self.writes_succeed = true;
                ensure(self.order.get(response.wrapping_sub(1)) == Some(&increment), WRITES)
            }
            (Call::Write(increment), Notice::Failed { error, .. }) => self.on_write_failed(increment, *error),
            (Call::Write(_), _) => Err(WRITES),
            (Call::Read(least), Notice::Answered { answer, .. }) => {
                ensure((least..=self.order.len()).contains(answer), READS)
            }
            (Call::ReadCaughtUp(least), Notice::Answered { answer, .. }) => {
                ensure((least..=self.order.len()).contains(answer), CAUGHT_UP)
            }
            (Call::Page(index), Notice::Page { data, .. }) => ensure(**data == page(index), PAGES),
            (
                Call::Page(_),
                Notice::Failed {
                    error: Error::NotApplied(Cause::NoSuchPage(_) | Cause::DamagedPage(_)), ..
                },
            )
            | (_, Notice::Page { .. }) => Err(PAGES),
            (_, Notice::SessionOpened { session, .. }) => {
                ensure(self.sessions.insert(*session, Client::default()).is_none(), UNIQUE)
            }
            _ => Ok(()),
        }
    }

    fn on_write_failed(&mut self, increment: Increment, error: Error) -> Checked {
        self.writes_succeed = false;
        match (error, increment) {
            (Error::NotApplied(_), _) => {
                self.not_applied.insert(increment);
                ensure(!self.order.contains(&increment), NOT_APPLIED)
            }
            (Error::Unknown(Cause::ResponseNotRetained), _) => {
                ensure(self.order.contains(&increment), WRITES)
            }
            (Error::Unknown(Cause::Acknowledged), Increment::Numbered(session, number)) => ensure(
                self.sessions.get(&session).is_some_and(|client| number < client.acknowledged),
                RETAINED,
            ),
            // An attempt can outlive its call. `remote.rs` checks that no open call gets this error.
            (Error::Unknown(Cause::Acknowledged), Increment::Remote(_)) => Ok(()),
            (Error::Unknown(cause), _) => ensure(cause != Cause::Acknowledged, RETAINED),
        }
    }

    fn on_clock(&mut self, spec: &ReplicatedSpec, seen: &Seen<'_>) -> Checked {
        let (raft, now) = (seen.after.raft(), seen.node_after.now);
        if !raft.is_leader() {
            self.leaders.remove(&seen.node);
            return Ok(());
        }
        let clock = self.leaders.entry(seen.node).or_insert(LeaderClock {
            elected: now,
            highest: now,
            added_ms: 0,
            advanced: None,
        });
        clock.highest = clock.highest.max(now);
        let appended = seen.before.raft().last().index.0 + 1..=raft.last().index.0;
        for operation in appended.filter_map(|index| raft.entry(Index(index))?.command()) {
            match operation {
                Operation::Advance { elapsed_ms } => {
                    clock.added_ms += u64::from(*elapsed_ms);
                    // With `LOG_TIME` for the first advance of each leader: no timeout ends a millisecond early.
                    // A gathered entry is appended later than its time was read.
                    let passed = clock.advanced.replace(now).map(|before| now.since(before).as_nanos());
                    let passed = passed.filter(|_| spec.config.raft.max_gathered_entries() == 1);
                    ensure(
                        passed.is_none_or(|ns| u128::from(*elapsed_ms) <= ns.div_ceil(1_000_000)),
                        NOT_EARLY,
                    )?;
                }
                Operation::Write { command, .. } => {
                    let is_late =
                        matches!(command.decode(), Some(Increment::InTerm(_, term)) if term != raft.term());
                    ensure(!is_late, IN_TERM)?;
                    ensure(
                        !matches!(command.decode(), Some(Increment::Before(_, at)) if at <= now),
                        IN_TIME,
                    )?;
                }
                _ => {}
            }
        }
        ensure(u128::from(clock.added_ms) <= clock.highest.since(clock.elected).as_millis(), LOG_TIME)
    }
}

impl Goal {
    fn is_reached_by_caller(self, caller: &Caller) -> bool {
        match self {
            Self::DoubtRemains => caller.has_retried_to(Err(Error::Unknown(Cause::Full))),
            Self::RetrySucceeds => caller.has_retried_to(Ok(())),
            _ => false,
        }
    }

    fn is_reached_by_step(self, seen: &Seen<'_>) -> bool {
        let (before, after) = (seen.before, seen.after);
        match self {
            Self::Fetched => {
                before.fetched_pages().is_some() && after.raft().snapshot() > before.raft().snapshot()
            }
            Self::SavedAnew => {
                let has_saved = after.status().snapshots_saved > before.status().snapshots_saved;
                has_saved && after.status().snapshot == before.status().snapshot
            }
            Self::Repeated => {
                let forwards = seen
                    .outputs
                    .iter()
                    .any(|output| matches!(output, Output::Send { message: Message::Forward(_), .. }));
                let was_sent = before.sessions().next().is_some() && before.status().pending > 0;
                was_sent && after.applied() > before.applied() && forwards
            }
            Self::TimedOut => after.state().1.timeout == Some((true, 0)),
            _ => false,
        }
    }

    fn is_reached(self, node: &Node, notice: &Notice) -> bool {
        let is_applied = matches!(notice, Notice::Applied { .. });
        let fails = |expected| matches!(notice, Notice::Failed { error, .. } if *error == expected);
        match self {
            Self::Forwarded => is_applied && !node.raft().is_leader(),
            Self::Read => matches!(notice, Notice::Answered { answer: 1.., .. }),
            Self::Replaced => fails(Error::NotApplied(Cause::Replaced)),
            Self::Expired => fails(Error::Unknown(Cause::SessionExpired)),
            Self::Full => fails(Error::Unknown(Cause::SessionFull)),
            Self::NotRetained => fails(Error::Unknown(Cause::ResponseNotRetained)),
            Self::Restored => is_applied && node.status().snapshots_restored > 0,
            Self::LeadershipEnded => fails(Error::NotApplied(Cause::LeadershipEnded)),
            Self::PageRead => matches!(notice, Notice::Page { .. }) && node.status().snapshots_restored > 0,
            Self::Fetched
            | Self::TimedOut
            | Self::DoubtRemains
            | Self::RetrySucceeds
            | Self::RetryExpires
            | Self::SavedAnew
            | Self::Repeated => false,
            Self::Shed => node.leadership().is_some() && fails(Error::NotApplied(Cause::TimedOut)),
            Self::Overdue => fails(Error::NotApplied(Cause::TimedOut)),
            Self::Upgraded => node.status().version > 0,
            Self::TransferTimedOut => fails(Error::Unknown(Cause::Refused(Refusal::TimedOut))),
        }
    }
}
