//! Three processes of this program on one machine.

use std::path::PathBuf;
use std::time::Duration;
use std::{env, fs, thread};

use example_support::{Processes, run};

const NODES: [u16; 3] = [1, 2, 3];

#[derive(clap::Args)]
pub struct Cluster {
    /// The directory for the data and the logs of the nodes. A later start continues with them.
    directory: PathBuf,
    /// Node N listens for clients at this port plus N, and for its peers three ports higher.
    #[arg(long, default_value_t = 7100, value_parser = clap::value_parser!(u16).range(..65_530))]
    port: u16,
}

impl Cluster {
    pub fn run(&self) -> Result<(), String> {
        let program = env::current_exe().map_err(|error| format!("cannot find this program: {error}"))?;
        // A single node that has lost its directory must not be created again under its old number.
        if !NODES.iter().any(|node| self.data(*node).exists()) {
            fs::create_dir_all(&self.directory)
                .map_err(|error| format!("cannot create {}: {error}", self.directory.display()))?;
            NODES.iter().try_for_each(|node| run(&program, self.arguments("init", *node)))?;
        }
        let processes = Processes::new(program, &self.directory);
        for node in NODES {
            let client = format!("127.0.0.1:{}", self.port + node);
            let mut arguments = self.arguments("run", node);
            arguments.extend([format!("--client={client}"), "--stop-with-stdin".to_owned()]);
            processes.start(node, arguments)?;
            println!("node {node} has its data in {}, and serves {client}", self.data(node).display());
        }
        // The others continue if a node is killed.
        let mut reported = Ok(());
        loop {
            thread::sleep(Duration::from_millis(200));
            if reported.is_ok() {
                reported = processes.check().inspect_err(|ended| eprintln!("{ended}"));
            }
        }
    }

    fn arguments(&self, command: &str, node: u16) -> Vec<String> {
        let address = |node: u16| format!("127.0.0.1:{}", self.port + 3 + node);
        let mut arguments = vec![
            command.to_owned(),
            format!("--dir={}", self.data(node).display()),
            format!("--id={node}"),
            format!("--address={}", address(node)),
        ];
        let peers = NODES.into_iter().filter(|peer| *peer != node);
        arguments.extend(peers.map(|peer| format!("--peer={peer}={}", address(peer))));
        arguments
    }

    fn data(&self, node: u16) -> PathBuf {
        self.directory.join(node.to_string())
    }
}
