//! The fixture of the pure tests: a map and three groups without Raft, and a machine that appends to values.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::id::{GroupId, NodeId};
use quorate::raft::Index;
use quorate::replicated::{CommandNumber, SessionId, StateMachine};
use quorate::sharding::{
    Change, Epoch, Group, GroupAnswer, GroupCommand, GroupLimits, GroupQuery, GroupResponse, Key, KeyRange,
    Keyed, Layout, MapCommand, MapError, MapResponse, Measure, Mover, MoverCall, NodeInfo, Partitioning,
    Refusal, ShardMap, Table,
};

pub(crate) const A: GroupId = GroupId(1);
pub(crate) const B: GroupId = GroupId(2);
pub(crate) const C: GroupId = GroupId(3);
/// A write of this text changes nothing, and responds with its index.
pub(crate) const SHOW_INDEX: &str = "show the index";

pub(crate) fn key(name: &str) -> Key {
    Key::ordered(name)
}

pub(crate) fn range(start: &str, end: Option<&str>) -> KeyRange {
    KeyRange { start: key(start), end: end.map(key) }
}

/// Appends a text to a key, and responds with the value. The key `ttl` expires at the next advance, and `page` seals a page.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Texts<const SUPPORTS_TIME: bool = true> {
    pub(crate) table: Table<String>,
    has_page: bool,
}

impl<const T: bool> StateMachine for Texts<T> {
    type Command = (String, String);
    type Response = String;
    type Query = Vec<String>;
    type Answer = Option<String>;
    type Snapshot = Table<String>;

    fn apply(&mut self, index: Index, (name, text): (String, String)) -> String {
        if text == SHOW_INDEX {
            return index.0.to_string();
        }
        self.has_page = name == "page";
        let value = self.table.remove(&key(&name)).unwrap_or_default() + &text;
        self.table.insert(key(&name), value.clone());
        value
    }

    fn query(&self, names: Vec<String>) -> Option<String> {
        self.table.get(&key(&names[0])).cloned()
    }

    fn snapshot(&self) -> Table<String> {
        self.table.clone()
    }

    fn restore(&mut self, (key, value): (Key, String)) {
        self.import(key, value);
    }

    fn advance(&mut self, _: Index, _: Duration) {
        self.table.remove(&key("ttl"));
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.table.get(&key("ttl")).map(|_| Duration::ZERO)
    }

    fn take_page(&mut self) -> Option<Vec<u8>> {
        std::mem::take(&mut self.has_page).then(Vec::new)
    }
}

impl<const T: bool> Keyed for Texts<T> {
    type Value = String;
    const PARTITIONING: Partitioning = Partitioning::Order;

    fn command_keys((name, _): &(String, String)) -> Vec<Key> {
        vec![key(name)]
    }

    fn query_keys(names: &Vec<String>) -> Vec<Key> {
        names.iter().map(Key::ordered).collect()
    }

    fn export(&self, range: &KeyRange) -> impl Iterator<Item = (Key, String)> {
        self.table.export(range)
    }

    fn import(&mut self, key: Key, value: String) {
        self.table.insert(key, value);
    }

    fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize {
        self.table.drop_range(range, limit)
    }

    fn measure(&self, range: &KeyRange) -> Measure {
        self.table.measure(range)
    }

    fn expiring(&self, _: Duration) -> Option<Vec<Key>> {
        T.then(|| Vec::from_iter(self.next_deadline().map(|_| key("ttl"))))
    }
}

pub(crate) type Command = GroupCommand<(String, String)>;

/// Group `A` begins with all keys. Each group has one node, with the same number.
#[derive(Clone, Default)]
pub(crate) struct Shards<const T: bool = true> {
    pub(crate) map: ShardMap,
    groups: BTreeMap<GroupId, Group<Texts<T>>>,
    /// Every command of a group so far, with its response.
    pub(crate) log: Vec<(GroupId, Command, GroupResponse<String>)>,
}

pub(crate) fn founded() -> Shards {
    Shards::new()
}

pub(crate) fn number(session: u64, number: u64, acknowledged: u64) -> Option<CommandNumber> {
    Some(CommandNumber { session: SessionId(session), number, acknowledged })
}

impl<const T: bool> Shards<T> {
    pub(crate) fn new() -> Self {
        let mut shards = Self::default();
        for id in [A, B, C] {
            let node = NodeId(id.0.into());
            shards.change(Change::AddNode { id: node, node: NodeInfo::new("host").disk(7) }).unwrap();
            shards.change(Change::CreateGroup { id, members: vec![node] }).unwrap();
        }
        shards.change(Change::Found { partitioning: Partitioning::Order, groups: vec![A] }).unwrap();
        shards.finish(&mut shards.mover());
        shards
    }

    pub(crate) fn layout(&self) -> &Layout {
        self.map.layout()
    }

    pub(crate) fn group(&mut self, id: GroupId) -> &mut Group<Texts<T>> {
        self.groups.entry(id).or_default()
    }

    pub(crate) fn change(&mut self, change: Change) -> Result<Epoch, MapError> {
        let MapResponse::Changed(result) = self.map.apply(Index(1), MapCommand::Change(change)) else {
            panic!()
        };
        result
    }

    pub(crate) fn apply(&mut self, id: GroupId, command: Command) -> GroupResponse<String> {
        let response = self.group(id).apply(Index(1), command.clone());
        self.log.push((id, command, response.clone()));
        response
    }

    pub(crate) fn limit(&mut self, id: GroupId, change: impl FnOnce(&mut GroupLimits)) {
        let mut limits = GroupLimits::default();
        change(&mut limits);
        self.apply(id, GroupCommand::SetLimits(limits));
    }

    pub(crate) fn write(
        &mut self,
        id: GroupId,
        name: &str,
        text: &str,
        number: Option<CommandNumber>,
    ) -> Result<String, Refusal> {
        match self.apply(id, GroupCommand::Write { command: (name.into(), text.into()), number }) {
            GroupResponse::Written(value) => Ok(value),
            GroupResponse::Refused(refusal) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn read(&mut self, id: GroupId, names: &[&str]) -> Result<Option<String>, Refusal> {
        match self.group(id).query(GroupQuery::Read(names.iter().map(|&it| it.into()).collect())) {
            GroupAnswer::Read(value) => Ok(value),
            GroupAnswer::Refused(refusal) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }

    /// A new mover for the latest move.
    pub(crate) fn mover(&self) -> Mover {
        Mover::new(self.layout().moves().last().unwrap().clone())
    }

    /// Begins to move the shard of `name`.
    pub(crate) fn begin(&mut self, name: &str, to: GroupId) -> Mover {
        let shard = self.layout().shard(&key(name)).unwrap();
        self.change(Change::Move { range: shard.range.clone(), from: shard.group, to }).unwrap();
        self.mover()
    }

    /// Makes the mover's next call, and returns false if there is none.
    pub(crate) fn step(&mut self, mover: &mut Mover) -> bool {
        match mover.call() {
            None => return false,
            Some(MoverCall::Map(change)) => mover.on_map(self.change(change)),
            Some(MoverCall::Write(id, step)) => match self.apply(id, GroupCommand::Step(step)) {
                GroupResponse::Step(reply) => mover.on_group(reply),
                other => panic!("{other:?}"),
            },
            Some(MoverCall::Read(id, export)) => match self.group(id).query(GroupQuery::Export(export)) {
                GroupAnswer::Step(reply) => mover.on_group(reply),
                other => panic!("{other:?}"),
            },
        }
        true
    }

    pub(crate) fn finish(&mut self, mover: &mut Mover) {
        assert!((0..10_000).any(|_| !self.step(mover)), "the move does not end");
    }

    pub(crate) fn move_shard(&mut self, name: &str, to: GroupId) {
        let mut mover = self.begin(name, to);
        self.finish(&mut mover);
    }
}
