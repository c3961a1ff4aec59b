//! A replicated service continues from the stores of `8ab20df7`, at level 1, and from those of `0423ce6b`
//! and `02338dec`, at level 2.
//!
//! - `service`: three nodes. Their snapshots cover two lines, and two more are only in the log. A session
//!   wrote one line of each pair, and has acknowledged neither response. Node 3 lacks the last two lines.
//!   `02338dec` also has a backup with all four.
//! - `service-created`: the redb file that `Setup::create` of `8ab20df7` wrote for a single node. The node never started.

use std::path::Path;

use quorate::driver::service::{Service, Setup};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::Index;
use quorate::replicated::{CommandNumber, SessionId, StateMachine};
use serde::{Deserialize, Serialize};

use crate::fixture::{
    CLUSTER, Fixture, NODES, Network, SMALL_LOG_BYTES, eventually, force_snapshot, ok, reply, stop,
    wait_until,
};
use crate::snapshots::replay_and_restore;

const BACKUP: &str = "backup";
const STORED_LINES: [&str; 4] = ["first", "first of the session", "second", "second of the session"];

#[derive(Default)]
struct Journal(Vec<String>);

#[derive(Serialize, Deserialize)]
enum Command {
    /// Responds with the number of lines.
    Append(String),
    /// Only makes the log grow.
    Nothing,
}

impl StateMachine for Journal {
    type Command = Command;
    type Response = usize;
    type Query = ();
    type Answer = Vec<String>;
    type Snapshot = Vec<String>;
    const APPLICATION: &str = "journal";

    fn apply(&mut self, _: Index, command: Command) -> usize {
        if let Command::Append(line) = command {
            self.0.push(line);
        }
        self.0.len()
    }

    fn query(&self, (): ()) -> Vec<String> {
        self.0.clone()
    }

    fn snapshot(&self) -> Vec<String> {
        self.0.clone()
    }

    fn restore(&mut self, line: String) {
        self.0.push(line);
    }
}

fn append(line: &str) -> Command {
    Command::Append(line.to_owned())
}

/// Sends command `number` of a session until it succeeds, and acknowledges no response.
fn append_once(node: &Service<Journal>, session: SessionId, number: u64, line: &str) -> usize {
    let number = CommandNumber { session, number, acknowledged: 0 };
    eventually("a response", || match reply(node.write_once(number, append(line))) {
        Err(error) if error.is_transient() => None,
        result => Some(result.unwrap()),
    })
}

fn start(fixture: &Fixture, network: &Network, me: NodeId) -> Service<Journal> {
    network.service_setup(CLUSTER, me, &NODES).start(fixture.store(me)).unwrap()
}

fn write_cluster(fixture: &Fixture) {
    let network = Network::new();
    let nodes = NODES.map(|me| {
        let mut setup = network.service_setup(CLUSTER, me, &NODES);
        setup.config.compact_after_bytes = SMALL_LOG_BYTES;
        // The session must outlast the slowest test.
        setup.config.sessions.timeout_ms = u32::MAX;
        setup.create(fixture.store(me)).unwrap();
        setup.start::<Journal>(fixture.store(me)).unwrap()
    });
    ok(nodes[0].write(append(STORED_LINES[0])));
    let session = ok(nodes[0].open_session()).detach();
    append_once(&nodes[0], session, 0, STORED_LINES[1]);
    for node in &nodes {
        ok(node.read(()));
        force_snapshot(node, || _ = ok(node.write(Command::Nothing)));
    }
    nodes.iter().for_each(stop);

    // With the default limit, these entries cause no further snapshot.
    let nodes = [NODES[0], NODES[1]].map(|me| start(fixture, &network, me));
    ok(nodes[1].write(append(STORED_LINES[2])));
    append_once(&nodes[1], session, 1, STORED_LINES[3]);
    nodes.iter().for_each(stop);
    fixture.save_client_state(&session);
}

#[test]
fn a_service_continues_with_its_snapshot_log_and_session() {
    let stored_level = 1;
    replay_and_restore("8ab20df7/service", write_cluster, |fixture| {
        assert_cluster_continues(fixture, stored_level);
    });
}

#[test]
fn a_service_continues_at_level_2() {
    let stored_level = 2;
    replay_and_restore("0423ce6b/service", write_cluster, |fixture| {
        let session: SessionId = fixture.client_state();
        assert!(session.0 > u32::MAX.into(), "the id of the session has no offset");
        assert_cluster_continues(fixture, stored_level);
    });
}

fn write_cluster_with_backup(fixture: &Fixture) {
    write_cluster(fixture);
    let network = Network::new();
    let nodes = [NODES[0], NODES[1]].map(|me| start(fixture, &network, me));
    nodes[1].backup(fixture.path(BACKUP), |_, _| {}).unwrap();
    nodes.iter().for_each(stop);
}

#[test]
fn a_service_of_0_1_4_continues() {
    let stored_level = 2;
    replay_and_restore("02338dec/service", write_cluster_with_backup, |fixture| {
        assert_cluster_continues(fixture, stored_level);
    });
}

#[test]
fn a_backup_of_0_1_4_is_restored() {
    assert_new_cluster_is_whole(|fixture, setup, directory| {
        _ = setup.restore::<Journal>(fixture.path(BACKUP), directory, |_, _| {}).unwrap();
    });
}

#[test]
fn a_survivor_of_0_1_4_is_recovered() {
    assert_new_cluster_is_whole(|fixture, setup, directory| {
        _ = setup.recover::<Journal>(fixture.store(NODES[1]), directory, |_, _| {}).unwrap();
    });
}

fn assert_new_cluster_is_whole(create: fn(&Fixture, &Setup, &Path)) {
    let (_exclusive, fixture) = Fixture::unpack("02338dec/service", write_cluster_with_backup);
    let setup = Network::new().service_setup(ClusterId(2), NODES[0], &NODES[..1]);
    let directory = fixture.path("new");
    create(&fixture, &setup, &directory);
    let node = setup.start::<Journal>(directory).unwrap();
    assert_eq!(ok(node.read(())), STORED_LINES);
    assert_eq!(ok(node.write(append("new"))), 5);
    stop(&node);
}

fn assert_cluster_continues(fixture: &Fixture, stored_level: u32) {
    let session: SessionId = fixture.client_state();
    let network = Network::new();

    // Without a peer, node 3 can only have its lines from its own store.
    let third = start(fixture, &network, NODES[2]);
    let snapshot = ok(third.status()).snapshot;
    assert!(snapshot > Index(0));
    wait_until("the state at the snapshot", || third.applied() >= snapshot);
    assert_eq!(ok(third.read_local(())), STORED_LINES[..2]);
    assert_eq!(ok(third.status()).level, stored_level);

    // The majority now needs node 3, so that node must catch up.
    let second = start(fixture, &network, NODES[1]);
    assert_eq!(ok(third.read(())), STORED_LINES);

    // A retry receives the stored response. The snapshot covers the first, and the second is only in the log.
    assert_eq!(append_once(&third, session, 0, STORED_LINES[1]), 2);
    assert_eq!(append_once(&third, session, 1, STORED_LINES[3]), 4);
    assert_eq!(append_once(&third, session, 2, "new"), 5);

    let nodes = [start(fixture, &network, NODES[0]), second, third];
    for node in &nodes {
        assert_eq!(ok(node.read(())), [&STORED_LINES[..], &["new"]].concat());
    }
    nodes.iter().for_each(stop);
}

fn single_setup() -> Setup {
    Network::new().service_setup(CLUSTER, NODES[0], &NODES[..1])
}

fn write_created(fixture: &Fixture) {
    single_setup().create(fixture.store(NODES[0])).unwrap();
}

/// Writes to the empty `node`, and finds the line again after a restart.
fn assert_empty_and_durable(fixture: &Fixture, node: &Service<Journal>) {
    assert_eq!(ok(node.write(append("new"))), 1);
    stop(node);
    let node = single_setup().start::<Journal>(fixture.store(NODES[0])).unwrap();
    assert_eq!(ok(node.read(())), ["new"]);
    stop(&node);
}

#[test]
fn a_service_that_was_only_created_starts() {
    let (_exclusive, fixture) = Fixture::unpack("8ab20df7/service-created", write_created);
    let store = fixture.store(NODES[0]);
    assert!(store.join("quorate.redb").exists() && !store.join("quorate.wal").exists());
    assert_empty_and_durable(&fixture, &single_setup().start(store).unwrap());
}
