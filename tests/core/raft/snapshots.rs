//! Snapshots and log compaction, with an application that keeps its state in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::machine::Input;
use quorate::raft::{
    Config, Entry, Index, LOG, Message, Notice, Outcome, Raft, Refusal, Request, SnapshotInfo, Timer,
};
use quorate::testing::{self, Application, Random};

use crate::cluster::n;
use crate::node::{Command, RaftNode, member, registered_disk, stopped_node};

/// The bytes of a command in a snapshot.
const COMMAND_BYTES: usize = 4;

/// The applications of a cluster. Their state is the list of all commands.
#[derive(Clone, Debug, Default)]
pub struct Lists {
    pub replicas: BTreeMap<NodeId, List>,
    /// Every replica saves a snapshot after this many entries; never if 0.
    saves_every: u64,
}

#[derive(Clone, Debug, Default)]
pub struct List {
    pub commands: Vec<Command>,
    applied: u64,
    /// The snapshot that is being saved: its index, its chunks, and the next one.
    saving: Option<(u64, Vec<Vec<u8>>, usize)>,
    saved: u64,
    /// The snapshot that is being restored, and what was read of it.
    restoring: Option<(SnapshotInfo, Vec<Vec<u8>>)>,
    pub restored: usize,
}

impl List {
    fn apply(&mut self, first: Index, entries: &[Entry<Command>], chunk_bytes: usize, every: u64) {
        if first.0 == 1 {
            *self = Self::default();
        }
        assert_eq!(first.0, self.applied + 1, "entries are delivered in order");
        self.commands.extend(entries.iter().filter_map(Entry::command));
        self.applied += entries.len() as u64;
        if every > 0 && self.saving.is_none() && self.applied >= self.saved + every {
            let bytes: Vec<u8> = self.commands.iter().flat_map(|command| command.to_le_bytes()).collect();
            let chunks = bytes.chunks(chunk_bytes).map(<[u8]>::to_vec).collect();
            self.saving = Some((self.applied, chunks, 0));
        }
    }

    /// The request for the next chunk of the snapshot that is being saved.
    fn save_next(&mut self) -> Option<Request<Command>> {
        let (index, chunks, next) = self.saving.as_mut()?;
        let (index, chunk, is_last) = (Index(*index), *next, *next + 1 >= chunks.len());
        let data = chunks.get(chunk).cloned().unwrap_or_default().into();
        *next += 1;
        Some(Request::SaveSnapshot { id: RequestId(0), index, chunk: chunk as u64, data, is_last })
    }

    fn on_saved(&mut self) -> Option<Request<Command>> {
        let (index, chunks, next) = self.saving.as_ref()?;
        if *next < chunks.len() {
            return self.save_next();
        }
        self.saved = *index;
        self.saving = None;
        None
    }

    fn read_next(&self) -> Option<Request<Command>> {
        let (snapshot, read) = self.restoring.as_ref()?;
        let index = snapshot.last.index;
        Some(if (read.len() as u64) < snapshot.chunks {
            Request::ReadSnapshot { id: RequestId(0), index, chunk: read.len() as u64 }
        } else {
            Request::Restored { index }
        })
    }

    fn on_chunk(&mut self, data: &[u8]) -> Option<Request<Command>> {
        let (snapshot, read) = self.restoring.as_mut()?;
        read.push(data.to_vec());
        if read.len() as u64 == snapshot.chunks {
            let commands = read.concat();
            let commands = commands.chunks(COMMAND_BYTES);
            self.commands = commands.map(|bytes| Command::from_le_bytes(bytes.try_into().unwrap())).collect();
            (self.applied, self.saved) = (snapshot.last.index.0, snapshot.last.index.0);
            self.restored += 1;
        }
        self.read_next()
    }
}

impl Application<Raft<Command>> for Lists {
    fn on_notice(&mut self, node: &RaftNode, notice: &Notice<Command>) -> Option<Request<Command>> {
        let list = self.replicas.entry(node.id()).or_default();
        match notice {
            Notice::Committed { first, entries } => {
                let is_saving = list.saving.is_some();
                list.apply(*first, entries, node.config.config.max_chunk_bytes, self.saves_every);
                if is_saving { None } else { list.save_next() }
            }
            Notice::SnapshotSaved { .. } => list.on_saved(),
            Notice::Restore { snapshot } => {
                let restored = list.restored;
                *list = List { restoring: Some((*snapshot, Vec::new())), restored, ..List::default() };
                list.read_next()
            }
            Notice::SnapshotChunk { data, .. } => list.on_chunk(data),
            Notice::Refused { reason: Refusal::SnapshotInUse | Refusal::UnexpectedChunk, .. } => {
                list.saving = None;
                None
            }
            _ => None,
        }
    }
}

pub type Cluster = testing::Cluster<Raft<Command>, Lists>;

pub fn cluster(saves_every: u64, configure: impl Fn(&mut Config)) -> Cluster {
    let mut cluster = Cluster::with_application(Random::Seeded(0), Lists { saves_every, ..Lists::default() });
    for id in 1..=3 {
        let member = member(id, 3, |config| {
            config.max_chunk_bytes = 2 * COMMAND_BYTES;
            config.trailing_entries = 0;
            configure(config);
        });
        let disk = registered_disk(&member);
        let mut node = stopped_node(member, disk, 0);
        node.loads_wait = false;
        cluster.add_node(node);
    }
    cluster
}

/// Proposes a command to the leader, if there is one.
pub fn propose(cluster: &mut Cluster, command: Command) {
    if let Some(leader) = cluster.find(Raft::is_leader) {
        let commands = [command].into_iter().collect();
        cluster.request(leader, Request::Propose { id: RequestId(u64::from(command)), commands });
    }
}

pub fn pass_time(cluster: &mut Cluster) {
    cluster.advance(Duration::from_secs(5));
}

fn is_chunk(message: &Message<Command>) -> bool {
    matches!(message, Message::InstallSnapshot { chunk, .. } if chunk.data.is_some())
}

/// A cluster in which node 3 was cut off while the others compacted their logs.
fn cluster_with_a_lagging_node() -> Cluster {
    let mut cluster = cluster(10, |_| {});
    cluster.network.cut_off = vec![n(3)];
    pass_time(&mut cluster);
    for command in 1..=25 {
        propose(&mut cluster, command);
        cluster.deliver_all();
    }
    cluster.network.heal();
    cluster
}

#[test]
fn a_snapshot_replaces_the_entries_that_it_contains() {
    let mut cluster = cluster_with_a_lagging_node();
    cluster.deliver_all();
    for id in [n(1), n(2)] {
        let raft = cluster.machine(id);
        assert_eq!(
            raft.snapshot().map(|snapshot| (snapshot.last.index, snapshot.chunks)),
            Some((Index(20), 10))
        );
        assert_eq!(raft.log_start().index, Index(20));
        assert_eq!(cluster.disk(id).log(LOG).next().map(|(index, _)| index), Some(21));
        assert_eq!(cluster.application.replicas[&id].commands, (1..=25).collect::<Vec<_>>());
    }
}

#[test]
fn a_follower_far_behind_receives_a_snapshot() {
    let mut cluster = cluster_with_a_lagging_node();
    pass_time(&mut cluster);
    let list = &cluster.application.replicas[&n(3)];
    assert_eq!((list.restored, &list.commands), (1, &(1..=25).collect::<Vec<_>>()));
    let chunks = cluster.delivered.iter().filter(|(.., message)| is_chunk(message)).count();
    assert_eq!(chunks, 10, "each chunk is sent once");
}

#[test]
fn a_late_chunk_does_not_count_for_a_later_snapshot_in_the_same_log() {
    let mut cluster = cluster(10, |config| config.max_chunk_bytes = 1000);
    cluster.node_mut(n(3)).loads_wait = true;
    let mut late = None;
    for commands in [1..=10, 11..=20, 21..=30] {
        cluster.network.cut_off = vec![n(3)];
        pass_time(&mut cluster);
        for command in commands {
            propose(&mut cluster, command);
            cluster.deliver_all();
        }
        cluster.network.heal();
        pass_time(&mut cluster);
        // The disk has read the first snapshot at once, but its reply is delayed.
        let (log, from, upto) = cluster.node(n(3)).loads[0];
        let entries = cluster.disk(n(3)).range(log, from..=upto).cloned().collect();
        late.get_or_insert(Input::Loaded { log, from, entries });
    }
    assert_eq!(cluster.machine(n(3)).snapshot().unwrap().last.index, Index(30));
    cluster.node_mut(n(3)).loads_wait = false;
    cluster.step(n(3), late.unwrap());
    pass_time(&mut cluster);
    assert_eq!(cluster.application.replicas[&n(3)].commands, (1..=30).collect::<Vec<_>>());
}

#[test]
fn a_transfer_continues_after_the_receiver_restarts() {
    let mut cluster = cluster_with_a_lagging_node();
    let wanted = |cluster: &Cluster| {
        let received = |(_, to, message): &(_, NodeId, _)| *to == n(3) && is_chunk(message);
        cluster.delivered.iter().filter(|envelope| received(envelope)).count()
    };
    while wanted(&cluster) < 6 {
        if !cluster.deliver_one() {
            cluster.expire_next();
        }
    }
    cluster.restart(n(3));
    pass_time(&mut cluster);
    assert_eq!(cluster.application.replicas[&n(3)].commands, (1..=25).collect::<Vec<_>>());
    assert!(wanted(&cluster) <= 11, "at most one chunk is sent again: {}", wanted(&cluster));
}

#[test]
fn a_lost_chunk_is_sent_again() {
    let mut cluster = cluster_with_a_lagging_node();
    let mut lost = 0;
    for _ in 0..200 {
        let before = cluster.network.len();
        if cluster.choose(2) == 0 {
            cluster.network.retain(|(.., message)| !is_chunk(message));
        }
        lost += before - cluster.network.len();
        if !cluster.deliver_one() {
            cluster.expire_next();
        }
    }
    pass_time(&mut cluster);
    assert!(lost > 0);
    assert_eq!(cluster.application.replicas[&n(3)].commands, (1..=25).collect::<Vec<_>>());
}

/// Each fault strikes before each message of a transfer in turn. The hash of the snapshot must never be needed.
#[test]
fn a_transfer_survives_a_fault_in_each_phase() {
    let faults: [fn(&mut Cluster, NodeId); 6] = [
        |cluster, _| _ = cluster.network.pop_front(),
        |cluster, _| cluster.network.make_contiguous().reverse(),
        |cluster, _| cluster.network.extend(cluster.delivered.iter().cloned()),
        |cluster, _| cluster.restart(n(3)),
        |cluster, leader| cluster.restart(leader),
        fail_next_load,
    ];
    for (kind, fault) in faults.into_iter().enumerate() {
        for phase in 0.. {
            println!("fault {kind} after {phase} messages");
            let mut cluster = cluster(9, |_| {});
            cluster.nodes.values_mut().for_each(|node| node.recovers_each_prefix = false);
            cluster.network.cut_off.push(n(3));
            cluster.fire(n(2), Timer::Election);
            cluster.deliver_all();
            for command in 1..=10 {
                propose(&mut cluster, command);
                cluster.deliver_all();
            }

            cluster.network.heal();
            cluster.delivered.clear();
            cluster.fire(n(2), Timer::Probe);
            if !(0..phase).all(|_| cluster.deliver_one()) {
                assert!(phase > 8, "four chunks and their replies");
                break;
            }
            fault(&mut cluster, n(2));
            cluster.advance(Duration::from_secs(1));
            assert_eq!(cluster.application.replicas[&n(3)].commands, Vec::from_iter(1..=10));
            assert!(!cluster.node(n(3)).notices().iter().any(|it| matches!(it, Notice::Rejected { .. })));
        }
    }
}

/// The next load of `node` returns nothing.
fn fail_next_load(cluster: &mut Cluster, node: NodeId) {
    cluster.node_mut(node).loads_wait = true;
    cluster.deliver_all();
    cluster.node_mut(node).loads_wait = false;
    for (log, from, _) in std::mem::take(&mut cluster.node_mut(node).loads) {
        cluster.step(node, Input::Loaded { log, from, entries: Vec::new() });
    }
}

#[test]
fn a_late_snapshot_never_shortens_the_log() {
    let mut cluster = cluster_with_a_lagging_node();
    pass_time(&mut cluster);
    propose(&mut cluster, 26);
    cluster.deliver_all();
    let last = cluster.machine(n(3)).last();
    for (from, to, message) in cluster.delivered.clone() {
        if to == n(3) && is_chunk(&message) {
            cluster.deliver_to(to, from, message);
        }
    }
    assert_eq!(cluster.machine(n(3)).last(), last);
    let matched = |message: &Message<Command>| {
        matches!(message, Message::AppendEntriesReply { outcome: Outcome::Matched(Index(20)), .. })
    };
    assert!(cluster.network.iter().all(|(.., message)| matched(message)));
}

#[test]
fn an_application_that_starts_over_restores_the_snapshot() {
    let mut cluster = cluster_with_a_lagging_node();
    cluster.deliver_all();
    cluster.restart(n(2));
    pass_time(&mut cluster);
    let list = &cluster.application.replicas[&n(2)];
    assert_eq!((list.restored, &list.commands), (1, &(1..=25).collect::<Vec<_>>()));
}

#[test]
fn a_snapshot_of_entries_that_are_not_applied_is_refused() {
    let mut cluster = cluster_with_a_lagging_node();
    cluster.deliver_all();
    for (index, chunk, expected) in
        [(20, 0, Refusal::SnapshotIndex), (27, 0, Refusal::SnapshotIndex), (26, 1, Refusal::UnexpectedChunk)]
    {
        let (id, index, data) = (RequestId(99), Index(index), vec![0].into());
        let save = Request::SaveSnapshot { id, index, chunk, data, is_last: true };
        cluster.step(n(2), Input::Request(save));
        let refused = Notice::Refused { id, reason: expected };
        cluster.expect_notice(n(2), |notice| *notice == refused);
    }
}

#[test]
fn replicas_agree_after_random_faults_and_snapshots() {
    for seed in 0..crate::tier::cases(300) {
        let mut cluster = cluster(u64::from(seed % 7) + 1, |config| {
            config.trailing_entries = u64::from(seed % 3);
            config.max_cached_entries = if seed % 2 == 0 { 2 } else { 100 };
            config.max_append_entries = 3;
        });
        cluster.reseed(seed);
        pass_time(&mut cluster);
        for command in 1..=40 {
            propose(&mut cluster, command);
            cluster.random_events(12);
        }
        cluster.heal();
        pass_time(&mut cluster);
        propose(&mut cluster, 1000);
        pass_time(&mut cluster);
        let lists = &cluster.application.replicas;
        for id in [n(1), n(2), n(3)] {
            assert_eq!(lists[&id].commands.last(), Some(&1000), "seed {seed}: {id} is up to date");
            assert_eq!(lists[&id].commands, lists[&n(1)].commands, "seed {seed}: {id}");
        }
    }
}
