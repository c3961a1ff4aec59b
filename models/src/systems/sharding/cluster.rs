//! The machine of the model: the map and three groups, around a small application.

use std::fmt;

use quorate::id::{GroupId, NodeId};
use quorate::internal::hidden::sharding::{GroupPart, MapPart};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::sharding::{
    Change, Epoch, Export, Group, GroupAnswer, GroupCommand, GroupLimits, GroupQuery, GroupResponse, Key,
    KeyRange, Keyed, Layout, LayoutUpdate, MapCommand, MapResponse, Measure, Mover, MoverCall, NodeInfo,
    Partitioning, ShardMap, Table,
};
use serde::{Deserialize, Serialize};

pub(super) const KEYS: [u8; 3] = *b"abc";
pub(super) const GROUPS: [GroupId; 3] = [GroupId(1), GroupId(2), GroupId(3)];

pub(super) fn key(name: u8) -> Key {
    Key::ordered([name])
}

/// Sets its keys to its id, or deletes them.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct Op {
    pub(super) id: u32,
    pub(super) keys: Vec<u8>,
    pub(super) is_deletion: bool,
}

/// Each key has the id of its last command.
#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub(super) struct Registers {
    pub(super) table: Table<u32>,
    /// The number of commands that have run here. It shows the properties whether a response is new or retained.
    pub(super) runs: u32,
}

impl StateMachine for Registers {
    type Command = Op;
    type Response = Index;
    type Query = u8;
    type Answer = Option<u32>;
    type Snapshot = Vec<(Option<Key>, u32)>;

    fn apply(&mut self, index: Index, op: Op) -> Index {
        self.runs += 1;
        for key in Self::command_keys(&op) {
            _ = if op.is_deletion { self.table.remove(&key) } else { self.table.insert(key, op.id) };
        }
        index
    }

    fn query(&self, name: u8) -> Option<u32> {
        self.table.get(&key(name)).copied()
    }

    fn snapshot(&self) -> Self::Snapshot {
        self.table.clone().into_iter().map(|(key, id)| (Some(key), id)).chain([(None, self.runs)]).collect()
    }

    fn restore(&mut self, (key, number): (Option<Key>, u32)) {
        match key {
            Some(key) => self.import(key, number),
            None => self.runs = number,
        }
    }
}

impl Keyed for Registers {
    type Value = u32;
    const PARTITIONING: Partitioning = Partitioning::Order;

    fn command_keys(op: &Op) -> Vec<Key> {
        op.keys.iter().copied().map(key).collect()
    }

    fn query_keys(name: &u8) -> Vec<Key> {
        vec![key(*name)]
    }

    fn export(&self, range: &KeyRange) -> impl Iterator<Item = (Key, u32)> {
        self.table.export(range)
    }

    fn import(&mut self, key: Key, id: u32) {
        self.table.insert(key, id);
    }

    fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize {
        self.table.drop_range(range, limit)
    }

    fn measure(&self, range: &KeyRange) -> Measure {
        self.table.measure(range)
    }
}

#[derive(Clone, Default, Hash)]
pub(super) struct Cluster {
    pub(super) map: ShardMap,
    pub(super) groups: [Group<Registers>; 3],
}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) enum Command {
    Map(MapCommand),
    Group(GroupId, GroupCommand<Op>),
}

#[derive(Clone, Hash, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "a response lives for one step")]
pub(super) enum Response {
    /// With the layout after the command, which saves the movers a read.
    Map(MapResponse, Layout),
    Group(GroupResponse<Index>),
}

#[derive(Clone, Debug, Hash)]
pub(super) enum Query {
    Since(Epoch),
    Layout,
    Export(GroupId, Export),
}

#[derive(Clone, Debug, Hash)]
#[allow(clippy::large_enum_variant, reason = "no state retains an answer for long")]
pub(super) enum Answer {
    Update(LayoutUpdate),
    Layout(Layout),
    Group(GroupAnswer<Option<u32>>),
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Part {
    Map(MapPart),
    Group(GroupId, GroupPart<(Option<Key>, u32)>),
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "moves {:?}", Vec::from_iter(self.map.layout().moves()))?;
        self.groups
            .iter()
            .try_for_each(|it| write!(f, "; {:?} has {:?}", Vec::from_iter(it.owned()), it.state().table))
    }
}

impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Map(response, _) => response.fmt(f),
            Self::Group(response) => response.fmt(f),
        }
    }
}

fn place(group: GroupId) -> usize {
    group.0 as usize - 1
}

impl StateMachine for Cluster {
    type Command = Command;
    type Response = Response;
    type Query = Query;
    type Answer = Answer;
    type Snapshot = Vec<Part>;

    fn apply(&mut self, _: Index, command: Command) -> Response {
        match command {
            Command::Map(command) => {
                Response::Map(self.map.apply(Index(1), command), self.map.layout().clone())
            }
            // The first group's log is the longest. Constant indexes leave fewer states, and a group must cope with any.
            Command::Group(id, command) => {
                Response::Group(self.groups[place(id)].apply(Index(100 / u64::from(id.0)), command))
            }
        }
    }

    fn query(&self, query: Query) -> Answer {
        match query {
            Query::Since(epoch) => Answer::Update(self.map.query(epoch)),
            Query::Layout => Answer::Layout(self.map.layout().clone()),
            Query::Export(id, export) => Answer::Group(self.group(id).query(GroupQuery::Export(export))),
        }
    }

    fn snapshot(&self) -> Vec<Part> {
        let parts_of = |id| self.group(id).snapshot().map(move |part| Part::Group(id, part));
        self.map.snapshot().map(Part::Map).chain(GROUPS.into_iter().flat_map(parts_of)).collect()
    }

    fn restore(&mut self, part: Part) {
        match part {
            Part::Map(part) => self.map.restore(part),
            Part::Group(id, part) => self.groups[place(id)].restore(part),
        }
    }
}

impl Cluster {
    pub(super) fn group(&self, id: GroupId) -> &Group<Registers> {
        &self.groups[place(id)]
    }

    /// Runs a new mover alone on each move. Returns the commands.
    pub(super) fn finish_moves(&mut self) -> Vec<Command> {
        let (mut commands, layout) = (Vec::new(), self.map.layout().clone());
        for mut mover in layout.moves().cloned().map(Mover::new) {
            for _ in 0..40 {
                let command = match mover.call() {
                    None => break,
                    Some(MoverCall::Map(change)) => Command::Map(MapCommand::Change(change)),
                    Some(MoverCall::Write(id, step)) => Command::Group(id, GroupCommand::Step(step)),
                    Some(MoverCall::Read(id, export)) => {
                        if let GroupAnswer::Step(reply) = self.group(id).query(GroupQuery::Export(export)) {
                            mover.on_group(reply);
                        }
                        continue;
                    }
                };
                match self.apply(Index(1), command.clone()) {
                    Response::Map(MapResponse::Changed(result), _) => mover.on_map(result),
                    Response::Group(GroupResponse::Step(reply)) => mover.on_group(reply),
                    _ => {}
                }
                commands.push(command);
            }
        }
        commands
    }

    /// The cluster at the beginning, and the commands that lead there. Each group has one node, with the same number.
    pub(super) fn founded(limits: GroupLimits, sessions: usize) -> (Self, Vec<Command>) {
        let (mut cluster, mut commands) = (Self::default(), Vec::new());
        let mut run = |batch: Vec<Command>| {
            for command in batch {
                cluster.apply(Index(1), command.clone());
                commands.push(command);
                commands.extend(cluster.finish_moves());
            }
        };
        let change = |change| Command::Map(MapCommand::Change(change));
        for id in GROUPS {
            let node = NodeId(id.0.into());
            run(vec![
                change(Change::AddNode { id: node, node: NodeInfo::new("") }),
                change(Change::CreateGroup { id, members: vec![node] }),
                Command::Group(id, GroupCommand::SetLimits(limits)),
            ]);
        }
        let command = Op { id: 0, keys: KEYS.into(), is_deletion: false };
        run(vec![
            change(Change::Found { partitioning: Partitioning::Order, groups: vec![GROUPS[0]] }),
            Command::Group(GROUPS[0], GroupCommand::Write { command, number: None }),
            change(Change::Split { at: key(b'c') }),
        ]);
        run(vec![Command::Map(MapCommand::OpenSession); sessions]);
        (cluster, commands)
    }
}
