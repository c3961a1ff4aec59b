//! One move between two groups with their own clocks and versions, of a machine whose expiry changes two keys.
//!
//! The other worlds cover the map, so here it always completes the move.

use std::time::Duration;

use quorate::internal::hidden::sharding::GroupPart;
use quorate::internal::sharding::{Conversion, needs_conversion};
use quorate::raft::Index;
use quorate::replicated::{ActiveLevel, StateMachine};
use quorate::sharding::{
    Change, Epoch, Export, Group, GroupAnswer, GroupCommand, GroupLimits, GroupQuery, GroupResponse, Key,
    KeyRange, Keyed, Measure, Mover, MoverCall, Partitioning, Step, StepReply, Table,
};
use quorate::time::Time;
use quorate_check::simulate::Rng;
use quorate_check::state_machine::{Client, Model, Property, Reply, Scope, View};
use serde::{Deserialize, Serialize};

use super::cluster::{self, Cluster, GROUPS};

const CONSERVED: &str = "a move conserves the money of a wallet";
const ARRIVED: &str = "the destination serves the wallet";

/// Each of `events` happens once, at any time.
pub(super) fn world(events: &[Event]) -> (Arrivals, Scope) {
    let mut layout = Cluster::founded(GroupLimits::default(), 0).0.map.layout().clone();
    let range = KeyRange { start: Key::default(), end: Some(cluster::key(b'c')) };
    let _refusal_leaves_no_mover = layout.apply(&Change::Move { range, from: GROUPS[0], to: GROUPS[1] });
    let mover = layout.moves().next().cloned().map(|task| Mover::new(task).chunk_bytes(16));
    let arrivals = Arrivals { mover, is_moving: false, events: events.to_vec(), level: 2, import: None };
    (arrivals, Scope::new(2).goals(&[ARRIVED]))
}

/// The groups are at level 1, so the node of the destination converts each chunk. It races with an upgrade of that group.
pub(super) fn below_level_2() -> (Arrivals, Scope) {
    let (arrivals, scope) = world(&[Event::Upgrade(1)]);
    (Arrivals { level: 1, ..arrivals }, scope)
}

/// The stage of an import that a node converts.
#[derive(Clone, Debug, Hash)]
enum Import {
    ReadsVersion(Step),
    Writes(Conversion),
    ReadsVersionAgain(Conversion, StepReply),
}

/// An entry beside those of the move. Group 0 is the source.
#[derive(Clone, Copy, Debug, PartialEq, Hash, Serialize, Deserialize)]
pub(super) enum Event {
    Tick(usize),
    Upgrade(usize),
    /// Writes the account at the source, without changing it.
    Touch,
}

/// Client 0 is the mover, and client 1 causes the events.
#[derive(Clone, Debug, Hash)]
pub(super) struct Arrivals {
    mover: Option<Mover>,
    is_moving: bool,
    events: Vec<Event>,
    level: u32,
    import: Option<Import>,
}

impl Arrivals {
    fn call(&mut self, cx: &mut Client<'_, Self>) {
        let Some(mover) = &mut self.mover else { return };
        while let Some(call) = mover.call() {
            match call {
                MoverCall::Map(_) => mover.on_map(Ok(Epoch(100))),
                MoverCall::Write(_, step) if needs_conversion(&step, Wallet::VERSION, || self.level) => {
                    self.import = Some(Import::ReadsVersion(step));
                    return cx.read((), Query::Version);
                }
                MoverCall::Write(id, step) => return cx.write((), Command::Step(id.0 as usize - 1, step)),
                MoverCall::Read(_, export) => return cx.read((), Query::Export(export)),
            }
        }
    }

    /// Continues an import that the node converts. Returns the reply for the mover, once there is one.
    fn convert(&mut self, reply: Reply<Pair>, cx: &mut Client<'_, Self>) -> Option<StepReply> {
        let (version, reply) = match reply {
            Reply::Written(Some(GroupResponse::Step(reply))) | Reply::Read(GroupAnswer::Step(reply)) => {
                (None, Some(reply))
            }
            Reply::Read(GroupAnswer::Read(version)) => (u32::try_from(version).ok(), None),
            _ => return None,
        };
        match self.import.take() {
            None => return reply,
            Some(Import::ReadsVersion(step)) => {
                let conversion = Conversion { level: self.level, version: version? };
                match conversion.convert(&Wallet::default(), step) {
                    Ok(step) => cx.write((), Command::Step(1, step)),
                    Err(reply) => return Some(reply),
                }
                self.import = Some(Import::Writes(conversion));
            }
            Some(Import::Writes(conversion)) => {
                self.import = Some(Import::ReadsVersionAgain(conversion, reply?));
                cx.read((), Query::Version);
            }
            Some(Import::ReadsVersionAgain(conversion, reply)) => {
                return Some(conversion.confirm(reply, version));
            }
        }
        None
    }
}

impl Model for Arrivals {
    type State = Pair;
    /// `None` starts the mover.
    type Action = Option<Event>;
    type Tag = ();
    type Ghost = ();

    fn actions(&self, client: usize, _: Time) -> Vec<Option<Event>> {
        match client {
            0 => Vec::from_iter((!self.is_moving).then_some(None)),
            _ => self.events.iter().copied().map(Some).collect(),
        }
    }

    fn act(&mut self, action: Option<Event>, cx: &mut Client<'_, Self>) {
        if let Some(event) = action {
            self.events.retain(|other| *other != event);
            return cx.write((), Command::Event(event));
        }
        self.is_moving = true;
        self.call(cx);
    }

    fn reply(&mut self, (): (), reply: Reply<Pair>, cx: &mut Client<'_, Self>) {
        if let Some(reply) = self.convert(reply, cx)
            && let Some(mover) = &mut self.mover
        {
            mover.on_group(reply);
            // The source is upgraded before the destination. The mover waits for ever, and other orders cover the rest.
            if !mover.is_waiting() {
                self.call(cx);
            }
        }
    }

    fn empty(&self) -> Pair {
        Pair::at_level(self.level)
    }

    fn prepared(&self) -> Vec<Command> {
        let founding =
            Cluster::founded(GroupLimits::default(), 0).1.into_iter().filter_map(|command| match command {
                cluster::Command::Group(_, GroupCommand::Step(step)) => Some(Command::Step(0, step)),
                _ => None,
            });
        founding.chain([Command::Fill]).collect()
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(CONSERVED, |view: &View<'_, Self>| {
                [0, 1].into_iter().filter_map(|at| view.state.money(at)).all(|cents| cents == 10_000)
            }),
            Property::sometimes(ARRIVED, |view: &View<'_, Self>| view.state.money(1).is_some()),
        ]
    }

    fn sampled(_: &mut Rng) -> (Self, Scope) {
        world(&[Event::Tick(0), Event::Tick(1), Event::Upgrade(1), Event::Touch])
    }
}

/// The source and the destination.
#[derive(Clone, Debug, Hash)]
pub(super) struct Pair([Group<Wallet>; 2]);

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) enum Command {
    /// Of 100 euros, 30 are held.
    Fill,
    Step(usize, Step),
    Event(Event),
}

#[derive(Clone, Debug, Hash)]
pub(super) enum Query {
    Export(Export),
    /// The active version of the destination.
    Version,
}

impl Pair {
    fn at_level(level: u32) -> Self {
        let mut group = Group::default();
        group.set_level(ActiveLevel::new(level, 0));
        Self([group.clone(), group])
    }

    fn money(&self, at: usize) -> Option<u64> {
        if let GroupAnswer::Read(cents) = self.0[at].query(GroupQuery::Read(())) { Some(cents) } else { None }
    }
}

impl Default for Pair {
    fn default() -> Self {
        Self::at_level(2)
    }
}

impl StateMachine for Pair {
    type Command = Command;
    type Response = Option<GroupResponse<()>>;
    type Query = Query;
    type Answer = GroupAnswer<u64>;
    /// For each group: its version, and its parts.
    type Snapshot = Vec<(usize, u32, Vec<GroupPart<(Key, u64)>>)>;

    fn apply(&mut self, _: Index, command: Command) -> Self::Response {
        let write = |command| GroupCommand::Write { command, number: None };
        match command {
            Command::Step(at, step) => return Some(self.0[at].apply(Index(1), GroupCommand::Step(step))),
            Command::Fill => _ = self.0[0].apply(Index(1), write((70, 30))),
            Command::Event(Event::Touch) => _ = self.0[0].apply(Index(1), write((0, 0))),
            Command::Event(Event::Tick(at)) => self.0[at].advance(Index(1), Duration::from_secs(1)),
            Command::Event(Event::Upgrade(at)) => self.0[at].set_version(1),
        }
        None
    }

    fn query(&self, query: Query) -> GroupAnswer<u64> {
        match query {
            Query::Export(export) => self.0[0].query(GroupQuery::Export(export)),
            Query::Version => GroupAnswer::Read(self.0[1].state().version.into()),
        }
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.0
            .iter()
            .enumerate()
            .map(|(at, group)| (at, group.state().version, group.snapshot().collect()))
            .collect()
    }

    fn restore(&mut self, (at, version, parts): (usize, u32, Vec<GroupPart<(Key, u64)>>)) {
        self.0[at].set_version(version);
        parts.into_iter().for_each(|part| self.0[at].restore(part));
    }
}

/// Ann's account is `A`, and her hold is `B`. Version 1 counts cents instead of euros.
#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(super) struct Wallet {
    /// Each key has an amount. A hold is paid back at the next advance.
    table: Table<u64>,
    version: u32,
}

const ACCOUNT: &str = "A";
const HOLD: &str = "B";

impl StateMachine for Wallet {
    /// Adds these euros to the account and to the hold.
    type Command = (u64, u64);
    type Response = ();
    type Query = ();
    /// All money, in cents.
    type Answer = u64;
    type Snapshot = Table<u64>;
    const VERSION: u32 = 1;

    fn apply(&mut self, _: Index, (free, held): (u64, u64)) {
        let unit = if self.version == 0 { 1 } else { 100 };
        self.add(ACCOUNT, free * unit);
        if held > 0 {
            self.add(HOLD, held * unit);
        }
    }

    fn query(&self, (): ()) -> u64 {
        let sum: u64 = self.table.iter().map(|(_, amount)| amount).sum();
        if self.version == 0 { sum * 100 } else { sum }
    }

    fn snapshot(&self) -> Table<u64> {
        self.table.clone()
    }

    fn restore(&mut self, (key, amount): (Key, u64)) {
        self.import(key, amount);
    }

    fn advance(&mut self, _: Index, _: Duration) {
        if let Some(held) = self.table.remove(&Key::ordered(HOLD)) {
            self.add(ACCOUNT, held);
        }
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.table.get(&Key::ordered(HOLD)).map(|_| Duration::ZERO)
    }

    fn set_version(&mut self, version: u32) {
        if self.version < version {
            for (key, euros) in self.table.clone() {
                self.table.insert(key, euros * 100);
            }
        }
        self.version = version;
    }
}

impl Wallet {
    fn add(&mut self, name: &str, amount: u64) {
        let key = Key::ordered(name);
        let old = self.table.get(&key).copied().unwrap_or(0);
        self.table.insert(key, old + amount);
    }
}

impl Keyed for Wallet {
    type Value = u64;
    const PARTITIONING: Partitioning = Partitioning::Order;

    fn command_keys(&(_, held): &(u64, u64)) -> Vec<Key> {
        if held > 0 { Self::query_keys(&()) } else { vec![Key::ordered(ACCOUNT)] }
    }

    fn query_keys((): &()) -> Vec<Key> {
        vec![Key::ordered(ACCOUNT), Key::ordered(HOLD)]
    }

    fn expiring(&self, _: Duration) -> Option<Vec<Key>> {
        Some(self.next_deadline().map_or_else(Vec::new, |_| Self::query_keys(&())))
    }

    fn export(&self, range: &KeyRange) -> impl Iterator<Item = (Key, u64)> {
        self.table.export(range)
    }

    fn import(&mut self, key: Key, amount: u64) {
        self.table.insert(key, amount);
    }

    fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize {
        self.table.drop_range(range, limit)
    }

    fn measure(&self, range: &KeyRange) -> Measure {
        self.table.measure(range)
    }
}
