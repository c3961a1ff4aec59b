//! The command line. `lib.rs` describes the parts of a node, and `node.rs` puts them together.

mod cluster;
mod node;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use embedded::store::Store;

/// A replicated key-value store with its own event loop, transport and store.
#[derive(Parser)]
enum Program {
    /// Runs three nodes on this machine.
    Cluster(cluster::Cluster),
    /// Creates the store of a new node. Never use this to replace the store that a node has lost.
    Create {
        /// The file to create.
        store: PathBuf,
    },
    /// Runs one node.
    Run(node::Node),
}

fn main() -> ExitCode {
    let result = match Program::parse() {
        Program::Cluster(cluster) => cluster.run(),
        Program::Create { store } => Store::create(&store).map(drop),
        Program::Run(node) => node.run(),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
