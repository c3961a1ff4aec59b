//! A service with its state on disk continues from the directories of `4e5f66b4` and `02338dec`, and is
//! restored from their backups.
//!
//! The database of each of three nodes has two lines. Node 3 has received them as a copy. The logs of nodes 1 and 2 have two more
//! lines, and the backup has all four. A session wrote one line of each pair.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use quorate::driver::service::{Batch, DiskService, DiskStateMachine, Fallible, Setup};
use quorate::id::{ClusterId, NodeId};
use quorate::replicated::{Cause, CommandNumber, Error, SessionId};
use serde::{Deserialize, Serialize};

use crate::fixture::{CLUSTER, Fixture, NODES, Network, SMALL_LOG_BYTES, eventually, ok, reply, wait_until};

const OLDEST: &str = "4e5f66b4/disk";
const OF_0_1_4: &str = "02338dec/disk";
const BACKUP: &str = "backup";
const STORED_LINES: [&str; 4] = ["first", "first of the session", "second", "second of the session"];

#[test]
fn a_state_on_disk_continues_with_its_log_and_session() {
    assert_state_continues(OLDEST);
}

#[test]
fn a_state_on_disk_of_0_1_4_continues() {
    assert_state_continues(OF_0_1_4);
}

fn assert_state_continues(archive: &str) {
    let (_exclusive, fixture) = Fixture::unpack(archive, write);
    let network = Network::new();
    for node in NODES {
        assert_eq!(stored_lines(&fixture, node), STORED_LINES[..2], "only the logs have the other lines");
    }

    // Without a peer, node 3 can only have its lines from its own directory.
    let third = start(&fixture, &network, NODES[2]);
    assert_eq!(ok(third.local_reader()).lock().unwrap().lines, STORED_LINES[..2]);

    // The majority now needs node 3, so that node must catch up.
    let second = start(&fixture, &network, NODES[1]);
    assert_eq!(lines(&third), STORED_LINES);

    // No retry runs again. The response to a command that the database already had may be gone.
    let session = fixture.client_state();
    let retried = append_once(&third, session, 0, STORED_LINES[1]);
    assert!(matches!(retried, Ok(2) | Err(Error::Unknown(Cause::ResponseNotRetained))), "{retried:?}");
    assert_eq!(append_once(&third, session, 1, STORED_LINES[3]), Ok(4));
    assert_eq!(append_once(&third, session, 2, "new"), Ok(5));

    let nodes = [start(&fixture, &network, NODES[0]), second, third];
    for node in &nodes {
        assert_eq!(lines(node), [&STORED_LINES[..], &["new"]].concat());
    }
    nodes.iter().for_each(crash);
}

#[test]
fn a_backup_of_a_state_on_disk_is_restored() {
    assert_new_cluster_is_whole(|fixture, setup, directory| {
        _ = setup.restore_on_disk::<Journal>(fixture.path(BACKUP), directory, (), |_, _| {}).unwrap();
    });
}

#[test]
fn a_state_on_disk_is_recovered_from_a_survivor() {
    assert_new_cluster_is_whole(|fixture, setup, directory| {
        _ = setup.recover_on_disk::<Journal>(fixture.store(NODES[1]), directory, (), |_, _| {}).unwrap();
    });
}

fn assert_new_cluster_is_whole(create: fn(&Fixture, &Setup, &Path)) {
    for archive in [OLDEST, OF_0_1_4] {
        let (_exclusive, fixture) = Fixture::unpack(archive, write);
        let setup = Network::new().service_setup(ClusterId(2), NODES[0], &NODES[..1]);
        let directory = fixture.path("new");
        create(&fixture, &setup, &directory);
        let node = setup.start_on_disk::<Journal>(directory, ()).unwrap();
        assert_eq!(lines(&node), STORED_LINES);
        assert_eq!(ok(node.write(append("new"))), 5);
        crash(&node);
    }
}

fn write(fixture: &Fixture) {
    let compacting = |network: &Network, me| {
        let mut setup = network.service_setup(CLUSTER, me, &NODES);
        setup.config.compact_after_bytes = SMALL_LOG_BYTES;
        setup.config.raft.trailing_entries = 0;
        // The session must outlast the slowest test.
        setup.config.sessions.timeout_ms = u32::MAX;
        setup.start_on_disk::<Journal>(fixture.store(me), ()).unwrap()
    };
    let network = Network::new();
    let nodes = NODES.map(|me| {
        network.service_setup(CLUSTER, me, &NODES).create(fixture.store(me)).unwrap();
        compacting(&network, me)
    });
    nodes.iter().for_each(|node| _ = ok(node.write(Command::Nothing)));
    nodes.iter().for_each(crash);

    // Two nodes discard the entries that node 3 lacks.
    let network = Network::new();
    let nodes = [NODES[0], NODES[1]].map(|me| compacting(&network, me));
    ok(nodes[0].write(append(STORED_LINES[0])));
    let session = ok(nodes[0].open_session()).detach();
    append_once(&nodes[0], session, 0, STORED_LINES[1]).unwrap();
    let applied = nodes[0].applied();
    wait_until("a sync of both databases", || {
        ok(nodes[0].write(Command::Nothing));
        nodes.iter().all(|node| ok(node.status()).snapshot > applied)
    });
    nodes.iter().for_each(crash);

    // With the default limit, no database is synced again.
    let network = Network::new();
    let nodes = NODES.map(|me| start(fixture, &network, me));
    assert_eq!(lines(&nodes[2]), STORED_LINES[..2]);
    crash(&nodes[2]);
    ok(nodes[1].write(append(STORED_LINES[2])));
    append_once(&nodes[1], session, 1, STORED_LINES[3]).unwrap();
    nodes[1].backup(fixture.path(BACKUP), |_, _| {}).unwrap();
    nodes[..2].iter().for_each(crash);
    fixture.save_client_state(&session);
}

fn start(fixture: &Fixture, network: &Network, me: NodeId) -> DiskService<Journal> {
    network.service_setup(CLUSTER, me, &NODES).start_on_disk(fixture.store(me), ()).unwrap()
}

fn crash(node: &DiskService<Journal>) {
    node.shutdown_now();
    ok(node.join_async());
}

fn lines(node: &DiskService<Journal>) -> Vec<String> {
    ok(node.reader()).lock().unwrap().lines.clone()
}

/// The lines in the newest database of a stopped node.
fn stored_lines(fixture: &Fixture, node: NodeId) -> Vec<String> {
    let entries = fs::read_dir(fixture.store(node).join("quorate.state")).unwrap();
    let databases = entries.map(|entry| entry.unwrap().path()).filter(|path| path.join(Data::FILE).exists());
    Data::load(&databases.max().unwrap()).unwrap().lines
}

fn append(line: &str) -> Command {
    Command::Append(line.to_owned())
}

/// Sends command `number` of a session until its result is final, and acknowledges no response.
fn append_once(
    node: &DiskService<Journal>,
    session: SessionId,
    number: u64,
    line: &str,
) -> Result<usize, Error> {
    let number = CommandNumber { session, number, acknowledged: 0 };
    eventually("a response", || match reply(node.write_once(number, append(line))) {
        Err(error) if error.is_transient() => None,
        result => Some(result),
    })
}

/// A database that writes its file only in `sync`. So each stop loses the later batches, as a power cut may.
struct Journal {
    directory: PathBuf,
    data: Arc<Mutex<Data>>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    /// Responds with the number of lines.
    Append(String),
    /// Only makes the log grow.
    Nothing,
}

impl DiskStateMachine for Journal {
    type Command = Command;
    type Response = usize;
    type Reader = Arc<Mutex<Data>>;
    type Options = ();
    const APPLICATION: &str = "journal";

    fn open(directory: &Path, (): &()) -> Fallible<(Self, Self::Reader, Option<Vec<u8>>)> {
        let data = Data::load(directory)?;
        let stamp = data.stamp.clone();
        let data = Arc::new(Mutex::new(data));
        Ok((Self { directory: directory.to_owned(), data: Arc::clone(&data) }, data, stamp))
    }

    fn apply(&mut self, batch: Batch<Command>) -> Fallible<Vec<usize>> {
        let mut data = self.data.lock().unwrap();
        let mut responses = Vec::new();
        for (_, command) in batch.commands {
            if let Command::Append(line) = command {
                data.lines.push(line);
            }
            responses.push(data.lines.len());
        }
        data.stamp = Some(batch.stamp);
        Ok(responses)
    }

    fn sync(&mut self) -> Fallible {
        Self::checkpoint(&self.data, &self.directory)
    }

    fn checkpoint(reader: &Self::Reader, directory: &Path) -> Fallible {
        reader.lock().unwrap().save(directory)
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Data {
    lines: Vec<String>,
    stamp: Option<Vec<u8>>,
}

impl Data {
    /// It lies in a folder, so that a copy has both kinds of entries.
    const FILE: &str = "tables/journal.json";

    fn load(directory: &Path) -> Fallible<Self> {
        let file = directory.join(Self::FILE);
        if !file.exists() {
            return Ok(Self::default());
        }
        Ok(serde_json::from_slice(&fs::read(file)?)?)
    }

    fn save(&self, directory: &Path) -> Fallible {
        let file = directory.join(Self::FILE);
        fs::create_dir_all(file.parent().unwrap())?;
        Ok(fs::write(file, serde_json::to_vec(self)?)?)
    }
}
