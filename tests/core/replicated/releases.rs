//! A cluster's first version, the retirement of an old one, and the checksums that level 3 adds.

use std::sync::Arc;
use std::time::Duration;

use quorate::id::{ClusterId, NodeId};
use quorate::raft::{self, Index, MemberChange, Status};
use quorate::replicated::{
    Cause, Config, Data, Encoded, Error, Halt, Member, Notice, Operation, Replica, Request, StateMachine,
};
use quorate::testing::{Cluster, Node};
use quorate::{Payload, wire};
use quorate_core::internal::replicated::back_up_unread;
use serde::{Deserialize, Serialize};

use crate::bench::{Bench, ID, Plain, item};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const ME: NodeId = NODES[0];

/// Keeps each command with the version under which it has run.
#[derive(Clone, Debug)]
struct Release<C, const MIN_VERSION: u32, const VERSION: u32> {
    version: u32,
    commands: Vec<(u32, C)>,
}

impl<C, const MIN_VERSION: u32, const VERSION: u32> Default for Release<C, MIN_VERSION, VERSION> {
    fn default() -> Self {
        Self { version: 0, commands: Vec::new() }
    }
}

impl<C: Data + Clone, const MIN_VERSION: u32, const VERSION: u32> StateMachine
    for Release<C, MIN_VERSION, VERSION>
{
    type Command = C;
    type Response = u32;
    type Query = ();
    type Answer = ();
    type Snapshot = Vec<(u32, C)>;
    const MIN_VERSION: u32 = MIN_VERSION;
    const VERSION: u32 = VERSION;

    fn apply(&mut self, _: Index, command: C) -> u32 {
        assert!(self.version >= MIN_VERSION, "a retired version runs");
        self.commands.push((self.version, command));
        self.version
    }
    fn query(&self, (): ()) {}
    fn snapshot(&self) -> Self::Snapshot {
        self.commands.clone()
    }
    fn restore(&mut self, part: (u32, C)) {
        assert!(self.version >= MIN_VERSION, "a retired version is restored");
        self.commands.push(part);
    }
    fn set_version(&mut self, version: u32) {
        self.version = version;
    }
}

fn found<S: Plain>(nodes: &[NodeId], configure: impl Fn(NodeId, &mut Config)) -> Cluster<Replica<S>> {
    let mut cluster = Cluster::<Replica<S>>::new(1);
    for &me in nodes {
        let mut config = Config::new(raft::Config::new(ClusterId(1), nodes.iter().copied()));
        configure(me, &mut config);
        cluster.add(me, Member { me, config: config.into() });
    }
    cluster
}

/// Starts the release `N` on the disks of `old`, and lets it run for a while.
fn upgrade<O: Plain, N: Plain>(old: &Cluster<Replica<O>>, configure: fn(&mut Config)) -> Cluster<Replica<N>> {
    let mut cluster = Cluster::<Replica<N>>::new(2);
    for me in old.ids() {
        let mut member = old.node(me).config.clone();
        configure(Arc::make_mut(&mut member.config));
        cluster.add_node(Node::with_disk(me, member, old.disk(me).clone(), 0));
    }
    cluster.advance(Duration::from_secs(8));
    cluster
}

fn write<S: Plain>(
    cluster: &mut Cluster<Replica<S>>,
    node: NodeId,
    command: S::Command,
) -> Result<S::Response, Error> {
    cluster.request(node, Request::Write { id: ID, command, number: None });
    loop {
        match cluster.node_mut(node).take_notice(|notice| notice.request().is_some()) {
            Some(Notice::Applied { response, .. }) => return Ok(response),
            Some(Notice::Failed { error, .. }) => return Err(error),
            _ => cluster.advance(Duration::from_millis(10)),
        }
    }
}

#[test]
fn a_new_cluster_runs_its_version_from_the_first_command() {
    for (count, level) in [(1, 3), (1, 0), (3, 3), (3, 1), (3, 0)] {
        for &node in &NODES[..count] {
            let mut cluster =
                found::<Release<u8, 0, 2>>(&NODES[..count], |_, config| config.max_level = level);
            assert_eq!(write(&mut cluster, node, 0), Ok(2), "at {node} of {count}, at level {level}");
            cluster.advance(Duration::from_secs(5));
            assert_eq!(cluster.machine(node).status().snapshots_saved, 0, "there is nothing to retire");
        }
    }
}

#[test]
fn mixed_founders_start_with_the_version_of_the_oldest() {
    for (old, version, level) in NODES.into_iter().flat_map(|old| [(old, 0, 2), (old, 1, 3), (old, 2, 0)]) {
        let mut cluster = found::<Release<u8, 0, 2>>(&NODES, |me, config| {
            if me == old {
                (config.max_version, config.max_level) = (version, level);
            }
        });
        let began = cluster.now;
        assert_eq!(write(&mut cluster, ME, 0), Ok(version));
        assert!(cluster.now.since(began) < Duration::from_secs(1), "no founder is waited for");
    }
}

#[test]
fn a_silent_founder_does_not_block_the_oldest_version() {
    let mut cluster = found::<Release<u8, 1, 2>>(&NODES, |_, _| {});
    cluster.deliver_all();
    cluster.crash(NODES[2], 0);
    assert_eq!(write(&mut cluster, ME, 0), Ok(1));
}

#[test]
fn a_version_can_be_retired_soon_after_the_next_one_is_active() {
    let mut first = found::<Release<u8, 0, 0>>(&NODES, |_, _| {});
    assert_eq!(write(&mut first, ME, 10), Ok(0));
    let mut second = upgrade::<_, Release<u8, 0, 1>>(&first, |_| {});
    assert_eq!(write(&mut second, ME, 11), Ok(1));
    second.advance(Duration::from_secs(1));
    let third = upgrade::<_, Release<u8, 1, 1>>(&second, |_| {});
    for node in NODES {
        assert_eq!(third.machine(node).halt(), None);
        assert_eq!(third.machine(node).state().commands, [(0, 10), (1, 11)]);
        assert_eq!(commands_in_log(&third, node), [Encoded::new(&11_u8).unwrap().size_bytes()]);
    }
}

#[test]
fn data_of_a_retired_version_halt_the_node() {
    // The old command is in the log, or in a snapshot.
    for compact_after_bytes in [u64::MAX, 1] {
        let mut old = found::<Release<u8, 0, 1>>(&[ME], |_, config| {
            (config.compact_after_bytes, config.raft.trailing_entries) = (compact_after_bytes, 0);
        });
        (0..5).for_each(|command| assert_eq!(write(&mut old, ME, command), Ok(1)));
        let new = upgrade::<_, Release<u8, 2, 2>>(&old, |_| {});
        assert_eq!(new.machine(ME).halt(), Some(Halt::RetiredVersion(1)));
        assert!(back_up_unread(new.machine(ME), Duration::ZERO).is_err());
        assert_eq!(upgrade::<_, Release<u8, 1, 2>>(&new, |_| {}).machine(ME).state().commands.len(), 5);
    }
}

#[test]
fn a_limit_below_the_oldest_version_is_refused() {
    let mut config = Config::new(raft::Config::new(ClusterId(1), [ME]));
    config.max_version = 1;
    let member = Member { me: ME, config: config.into() };
    let refusal =
        Replica::recover_with(member, &quorate::durable::Image::default(), &Release::<u8, 2, 2>::default());
    assert!(refusal.err().unwrap().to_string().contains("is 1, but must be at least MIN_VERSION, 2"));
}

/// The size that the limits count for each command in the log of `node`, apart from the library's empty ones.
fn commands_in_log<S: Plain>(cluster: &Cluster<Replica<S>>, node: NodeId) -> Vec<usize> {
    let sizes =
        cluster.disk(node).log(raft::LOG).filter_map(|(_, entry)| entry.command().map(Payload::size_bytes));
    sizes.filter(|bytes| *bytes > 1).collect()
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Old {
    Deposit(u32),
    Withdraw(u32),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Inserted {
    Deposit(u32),
    Refund(u32),
    Withdraw(u32),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Appended {
    Deposit(u32),
    Withdraw(u32),
    Refund(u32),
}

#[test]
fn a_changed_type_is_read_as_written_or_halts_the_node() {
    // From level 2, the old commands have no checksum, and the snapshot after the upgrade adds one.
    for first_level in [2, 3] {
        let mut first = found::<Release<Old, 0, 0>>(&NODES, |_, config| config.max_level = first_level);
        write(&mut first, ME, Old::Withdraw(30)).unwrap();
        let second = upgrade::<_, Release<Old, 0, 0>>(&first, |config| config.max_level = 3);
        let inserted = upgrade::<_, Release<Inserted, 0, 0>>(&second, |_| {});
        let appended = upgrade::<_, Release<Appended, 0, 0>>(&second, |_| {});
        for node in NODES {
            assert_eq!(appended.machine(node).state().commands, [(0, Appended::Withdraw(30))]);
            assert_eq!(inserted.machine(node).state().commands, []);
        }
        let is_unreadable = |halt| matches!(halt, Halt::UnreadableCommand(_) | Halt::UnreadableSnapshot(_));
        assert!(NODES.iter().any(|node| inserted.machine(*node).halt().is_some_and(is_unreadable)));
    }
}

#[test]
fn below_level_3_commands_are_plain_postcard() {
    for level in 0..=3 {
        let mut cluster = found::<Release<Old, 0, 0>>(&NODES, |_, config| config.max_level = level);
        NODES.into_iter().for_each(|node| assert_eq!(write(&mut cluster, node, Old::Deposit(1)), Ok(0)));
        let plain = Encoded::new(&Old::Deposit(1)).unwrap();
        let is_plain = |operation: &&Operation| matches!(operation, Operation::Write { command, .. } if *command == plain);
        let operations = cluster.disk(ME).log(raft::LOG).filter_map(|(_, entry)| entry.command());
        assert_eq!(operations.filter(is_plain).count(), if level < 3 { 3 } else { 0 }, "at level {level}");
    }
}

#[test]
fn the_checksum_does_not_count_against_the_size_limit() {
    let limit = wire::Encoding::Postcard.encode(&"x".repeat(1000)).unwrap().len();
    let mut cluster =
        found::<Release<String, 0, 0>>(&NODES, |_, config| config.raft.max_command_bytes = limit);
    for node in NODES {
        assert_eq!(write(&mut cluster, node, "x".repeat(1000)), Ok(0));
        let too_large = Error::NotApplied(Cause::Refused(raft::Refusal::TooLarge { limit }));
        assert_eq!(write(&mut cluster, node, "x".repeat(1001)), Err(too_large));
    }
}

#[test]
fn a_learner_of_level_2_is_reported_and_not_promoted() {
    let mut bench = Bench::new(|_| {});
    let (node, leader) = (NodeId(4), bench.leader);
    assert_eq!(bench.write(leader, item()), Ok(1));
    let mut config = Arc::clone(&bench.cluster.node(leader).config.config);
    Arc::make_mut(&mut config).raft.voters.clear();
    Arc::make_mut(&mut config).max_level = 2;
    // A budget of one call for each step lets the learner acknowledge the whole log before it halts.
    Arc::make_mut(&mut config).max_calls_per_step = 1;
    bench.cluster.add(node, Member { me: node, config });
    let [Notice::Raft(raft::Notice::Joining { store })] = bench.cluster.take_notices(node)[..] else {
        panic!("no store")
    };
    let changes = vec![
        MemberChange::Add { node, store, address: Vec::new().into() },
        MemberChange::Promote { node, replaces: None },
    ];
    bench.cluster.request(leader, Request::ChangeMembers { id: ID, changes });
    bench.wait(3);
    bench.cluster.expect_notice(leader, |notice| *notice == Notice::Outdated { peer: node, level: 3 });
    let status = |bench: &Bench| bench.cluster.machine(leader).raft().membership().get(node).unwrap().status;
    assert!(matches!(status(&bench), Status::Promoting { .. }));
    assert_eq!(bench.cluster.machine(node).halt(), Some(Halt::UnsupportedLevel(3)));

    Arc::make_mut(&mut bench.cluster.node_mut(node).config.config).max_level = 3;
    bench.cluster.restart(node);
    bench.wait(3);
    assert_eq!(status(&bench), Status::Voter);
}
