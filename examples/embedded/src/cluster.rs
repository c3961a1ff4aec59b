//! Three processes of this program on one machine, for trying it out.

use std::path::PathBuf;
use std::time::Duration;
use std::{env, fs, thread};

use embedded::Fallible;
use embedded::store::Store;
use example_support::Processes;

const NODES: [u16; 3] = [1, 2, 3];
/// How far the port for peers is above the port for clients.
const PEER_PORT_OFFSET: u16 = 10;
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

#[derive(clap::Args)]
pub(crate) struct Cluster {
    /// The directory for the stores and the output of the nodes. A later start continues with these stores.
    directory: PathBuf,
    /// Node N listens for clients at this port plus N, and for its peers ten ports higher.
    #[arg(long, default_value_t = 7200, value_parser = clap::value_parser!(u16).range(..65_520))]
    port: u16,
}

impl Cluster {
    pub(crate) fn run(&self) -> Fallible {
        // Create stores only for a new cluster. If just one is missing, its node has lost it, and must not
        // start again under the same id.
        if !NODES.iter().any(|&node| self.store(node).exists()) {
            fs::create_dir_all(&self.directory)
                .map_err(|error| format!("cannot create {}: {error}", self.directory.display()))?;
            NODES.iter().try_for_each(|&node| Store::create(&self.store(node)).map(drop))?;
        }
        let mut processes = Processes::new(env::current_exe()?, &self.directory);
        for node in NODES {
            processes.start(node, self.arguments(node))?;
            println!("node {node} serves clients at {}", self.client_address(node));
        }
        // Report the first node that exits. The others keep running, so that you can kill one and watch.
        loop {
            thread::sleep(CHECK_INTERVAL);
            if let Err(exit) = processes.check() {
                eprintln!("{exit}");
                NODES.into_iter().for_each(|node| processes.may_end(node));
            }
        }
    }

    fn arguments(&self, node: u16) -> Vec<String> {
        let founders = NODES.map(|founder| format!("{founder}={}", self.peer_address(founder)));
        vec![
            "run".to_owned(),
            self.store(node).display().to_string(),
            format!("--id={node}"),
            format!("--address={}", self.peer_address(node)),
            format!("--clients={}", self.client_address(node)),
            format!("--founders={}", founders.join(",")),
            "--until-stdin-closes".to_owned(),
        ]
    }

    fn store(&self, node: u16) -> PathBuf {
        self.directory.join(format!("{node}.redb"))
    }

    fn client_address(&self, node: u16) -> String {
        format!("127.0.0.1:{}", self.port + node)
    }

    fn peer_address(&self, node: u16) -> String {
        format!("127.0.0.1:{}", self.port + PEER_PORT_OFFSET + node)
    }
}
