//! The traced program. It writes each kind of file, and notes each promise that it receives by a write to the file [`CLAIMS`].

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use quorate::driver::service::{Service, Setup};
use quorate::driver::sharding;
use quorate::id::{ClusterId, GroupId, NodeId};
use quorate::raft::Index;
use quorate::replicated::StateMachine;

use crate::{IDENTITY, Wal};

pub(super) const CLAIMS: &str = "claims";
/// Each command begins with this text and four digits.
pub(super) const VALUE_PREFIX: &str = "value-";
pub(super) const VALUE_BYTES: usize = VALUE_PREFIX.len() + 4;
/// Enough to fill more than one segment of a store.
const COMMANDS: usize = 48;
const COMMAND_BYTES: usize = 200_000;
pub(super) const REPLIES: usize = 2 * COMMANDS + 1;
pub(super) const KINDS_OF_FILES: &[&str] = &[
    "new/node/quorate.wal",
    "new/node/quorate.redb",
    "new/node/.log",
    "new/node/.snap",
    "backup",
    "restored/.snap",
    "recovered/.snap",
    "host/.log",
    "host/.snap",
    "shards/layout",
    "database/quorate.redb",
    "database/.log",
];
const ME: NodeId = NodeId(1);

/// Retains the last command.
#[derive(Default)]
struct Last(String);

impl StateMachine for Last {
    type Command = String;
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = [String; 1];

    fn apply(&mut self, _: Index, command: String) {
        self.0 = command;
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> [String; 1] {
        [self.0.clone()]
    }

    fn restore(&mut self, part: String) {
        self.0 = part;
    }
}

struct Client {
    claims: File,
    commands: usize,
}

impl Client {
    fn write(&mut self, service: &Service<Last>, padding_bytes: usize) {
        self.commands += 1;
        let value = format!("{VALUE_PREFIX}{:04}", self.commands);
        service.write(value.clone() + &" ".repeat(padding_bytes)).wait().unwrap();
        self.claims.write_all(value.as_bytes()).unwrap();
    }

    fn relies_on(&mut self, path: &Path) {
        self.claims.write_all(path.as_os_str().as_encoded_bytes()).unwrap();
    }
}

pub(super) fn run(root: &Path) {
    let mut client = Client { claims: File::create(root.join(CLAIMS)).unwrap(), commands: 0 };
    service(root, &mut client);
    host(&root.join("host"), &mut client);
    database(&root.join("database"), &mut client);
    sharding::Setup::from(setup(ClusterId(1))).create(root.join("shards")).unwrap();
    client.relies_on(&root.join("shards"));
}

fn setup(cluster: ClusterId) -> Setup {
    let mut setup = Setup::new(cluster, ME, [(ME, "127.0.0.1:7100")]).listen_on(([127, 0, 0, 1], 0).into());
    // A traced process on a busy machine is slow.
    setup.config.request_timeout = Duration::from_secs(60);
    setup.config.raft.disk_timeout = Duration::from_secs(60);
    setup
}

fn service(root: &Path, client: &mut Client) {
    let [node, backup, restored, recovered] =
        ["new/node", "backup", "restored", "recovered"].map(|it| root.join(it));
    let mut first = setup(ClusterId(1));
    first.config.compact_after_bytes = 1 << 20;
    first.config.raft.trailing_entries = 0;
    first.create(&node).unwrap();
    client.relies_on(&node);

    let service = first.start::<Last>(&node).unwrap();
    (0..COMMANDS).for_each(|_| client.write(&service, COMMAND_BYTES));
    service.backup(&backup, |_, _| {}).unwrap();
    client.relies_on(&backup);
    service.shutdown();
    service.join().unwrap();
    client.relies_on(&node);

    let _ = setup(ClusterId(2)).restore::<Last>(&backup, &restored, |_, _| {}).unwrap();
    client.relies_on(&restored);
    let _ = setup(ClusterId(3)).recover::<Last>(&node, &recovered, |_, _| {}).unwrap();
    client.relies_on(&recovered);
}

fn host(directory: &Path, client: &mut Client) {
    let setup = setup(ClusterId(1));
    setup.create_host(directory).unwrap();
    client.relies_on(directory);
    let host = setup.start_host(directory).unwrap();
    let [idle, busy] = [GroupId(1), GroupId(2)].map(|group| {
        host.create_group(group, [ME]).unwrap();
        host.start::<Last>(group).unwrap()
    });
    // The entries of the idle group move into a pack, so that the segments of the busy one can be deleted.
    client.write(&idle, 0);
    (0..COMMANDS).for_each(|_| client.write(&busy, COMMAND_BYTES));
    host.shutdown();
    host.join().unwrap();
    client.relies_on(directory);
}

/// Migrates the store of format 2 that was written before the trace began.
fn database(directory: &Path, client: &mut Client) {
    drop(Wal::open(directory, IDENTITY).unwrap());
    client.relies_on(directory);
}
