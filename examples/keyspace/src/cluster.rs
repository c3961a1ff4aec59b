//! The command `cluster`: one process for each node, on this machine.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{env, thread};

use quorate_operator::Error;

use crate::{cannot, log};

/// Creates and runs a cluster on this machine, on loopback. The same command starts it again.
#[derive(clap::Args)]
pub(crate) struct Cluster {
    /// The directory with the data of all nodes.
    #[arg(long)]
    dir: PathBuf,
    /// The number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=7))]
    nodes: u16,
    /// The first port. Each node uses two: one for clients, and the next for the other nodes.
    #[arg(long, default_value_t = 2379, value_parser = clap::value_parser!(u16).range(1..=65_500))]
    port: u16,
}

impl Cluster {
    pub(crate) fn run(&self) -> Result<(), Error> {
        let program = env::current_exe().map_err(cannot("find this program"))?;
        let command = |name: &str, node: u16| {
            let mut command = Command::new(&program);
            command.arg(name).arg("--dir").arg(self.directory(node));
            command.args([format!("--id={node}"), format!("--address={}", self.address(node, 1))]);
            command.args(self.others(node).map(|other| format!("--peer={other}={}", self.address(other, 1))));
            command
        };
        if self.is_new()? {
            for node in 1..=self.nodes {
                let created = command("init", node).stdout(Stdio::null()).status();
                if !created.map_err(cannot("create a node"))?.success() {
                    return Err(format!("node {node} was not created: empty {}", self.dir.display()).into());
                }
            }
        }
        thread::scope(|threads| {
            // The input of a node is a pipe. It closes however this process ends, and the node then stops.
            let mut pipes = Vec::new();
            for node in 1..=self.nodes {
                let mut run = command("run", node);
                run.arg(format!("--client={}", self.address(node, 0)));
                run.args(
                    self.others(node)
                        .map(|other| format!("--peer-client={other}=http://{}", self.address(other, 0))),
                );
                let again = format!("{run:?}");
                let child = run.arg("--until-stdin-closes").stdin(Stdio::piped()).spawn();
                let mut child = child.map_err(cannot(format_args!("start node {node}")))?;
                log(format_args!("node {node}: process {}", child.id()));
                pipes.push(child.stdin.take());
                threads.spawn(move || {
                    let _ = child.wait();
                    log(format_args!("node {node} has ended. To start it again:\n    {again}"));
                });
            }
            Ok::<_, Error>(pipes)
        })?;
        Err("no node is running".to_owned().into())
    }

    fn is_new(&self) -> Result<bool, Error> {
        let is_empty = !example_support::has_contents(&self.dir);
        if !is_empty && !(1..=self.nodes).any(|node| self.directory(node).exists()) {
            let (directory, nodes) = (self.dir.display(), self.nodes);
            return Err(format!(
                "{directory} holds no cluster of --nodes {nodes}: correct that, or name an empty --dir"
            )
            .into());
        }
        Ok(is_empty)
    }

    fn directory(&self, node: u16) -> PathBuf {
        self.dir.join(format!("node-{node}-of-{}", self.nodes))
    }

    fn address(&self, node: u16, offset: u16) -> String {
        format!("127.0.0.1:{}", self.port + 2 * (node - 1) + offset)
    }

    fn others(&self, node: u16) -> impl Iterator<Item = u16> {
        (1..=self.nodes).filter(move |other| *other != node)
    }
}
