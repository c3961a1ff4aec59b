//! A node of a replicated set of numbers: `node DIRECTORY ID ADDRESS..`. It adds the number on each line of its input, and prints the size
//! of the set or an error. A repeated write is harmless.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use quorate::driver::service::Setup;
use quorate::id::{ClusterId, NodeId};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::time::Delay;

#[derive(Default)]
struct Numbers(BTreeSet<u64>);

impl StateMachine for Numbers {
    type Command = u64;
    type Response = usize;
    type Query = ();
    type Answer = ();
    type Snapshot = BTreeSet<u64>;

    fn apply(&mut self, _: Index, number: u64) -> usize {
        self.0.insert(number);
        self.0.len()
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> BTreeSet<u64> {
        self.0.clone()
    }

    fn restore(&mut self, number: u64) {
        self.0.insert(number);
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, directory, id, addresses @ ..] = &arguments[..] else {
        return Err("usage: node DIRECTORY ID ADDRESS..".into());
    };
    let members = (1..).map(NodeId).zip(addresses.iter().map(String::as_str));
    let mut setup = Setup::new(ClusterId(1), NodeId(id.parse()?), members);
    // So a node that was down needs a snapshot.
    setup.config.compact_after_bytes = 256;
    setup.config.raft.trailing_entries = 0;
    // Wine is slow.
    setup.config.raft.election_timeout = Delay::between(Duration::from_millis(500), Duration::from_secs(1));

    if !Path::new(directory).exists() {
        setup.create(directory)?;
    }
    let node = setup.start::<Numbers>(directory)?;
    for line in std::io::stdin().lines() {
        match node.write(line?.parse()?).wait() {
            Ok(size) => println!("{size}"),
            Err(error) => println!("{error}"),
        }
    }
    Ok(())
}
