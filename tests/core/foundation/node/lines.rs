//! A replicated list of lines, and the configuration of its three nodes. `tests/driver/node` includes this file too.

use quorate::id::{ClusterId, NodeId};
use quorate::raft::{self, Index};
use quorate::replicated::{Config, Member, StateMachine};

pub const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

#[derive(Default)]
pub struct Lines(pub Vec<String>);

impl StateMachine for Lines {
    type Command = String;
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = Vec<String>;

    fn apply(&mut self, _: Index, line: String) {
        self.0.push(line);
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Vec<String> {
        self.0.clone()
    }

    fn restore(&mut self, line: String) {
        self.0.push(line);
    }
}

pub fn member(me: NodeId, tune: fn(&mut Config)) -> Member {
    let mut config = Config::new(raft::Config::new(ClusterId(1), NODES));
    tune(&mut config);
    Member { me, config: config.into() }
}

pub const fn compact_early(config: &mut Config) {
    config.compact_after_bytes = 20_000;
    config.raft.trailing_entries = 4;
}
