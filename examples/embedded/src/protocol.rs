//! The commands of clients. Each is one line of text, and so is its reply. `README.md` lists them.

use std::fmt::Display;
use std::net::SocketAddr;
use std::str::FromStr;

use quorate::id::NodeId;
use quorate::raft::StoreId;

use crate::kv::Change;

const USAGE: &str = "use put KEY VALUE, get KEY, delete KEY, status, members, store, add NODE STORE ADDRESS, \
                     remove NODE or lead NODE";

/// A command of a client or an operator.
#[derive(Debug)]
pub enum Command {
    /// Changes the map, through any node.
    Write(Change),
    /// Reads the value of a key, through any node. The read is linearizable.
    Get(String),
    /// Shows this node's view of the cluster, and whether the node is ready.
    Status,
    /// Lists the members that this node knows of.
    Members,
    /// Shows the id of the store of a node that waits to be added.
    Store,
    /// At the leader: adds a node, which becomes a voter once it has caught up.
    Add {
        /// The new node.
        node: NodeId,
        /// Its answer to [`Command::Store`].
        store: StoreId,
        /// The address at which it listens for peers.
        address: SocketAddr,
    },
    /// At the leader: removes a member.
    Remove(NodeId),
    /// At the leader: makes another voter the leader.
    Lead(NodeId),
}

impl FromStr for Command {
    type Err = String;

    fn from_str(line: &str) -> Result<Self, String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        Ok(match words[..] {
            ["put", key, value] => Self::Write(Change::Put { key: key.into(), value: value.into() }),
            ["delete", key] => Self::Write(Change::Delete { key: key.into() }),
            ["get", key] => Self::Get(key.into()),
            ["status"] => Self::Status,
            ["members"] => Self::Members,
            ["store"] => Self::Store,
            ["add", node, store, address] => Self::Add {
                node: NodeId(argument("NODE", node)?),
                store: StoreId(argument("STORE", store)?),
                address: argument("ADDRESS", address)?,
            },
            ["remove", node] => Self::Remove(NodeId(argument("NODE", node)?)),
            ["lead", node] => Self::Lead(NodeId(argument("NODE", node)?)),
            _ => return Err(format!("unknown command: {USAGE}")),
        })
    }
}

fn argument<T: FromStr<Err: Display>>(name: &str, word: &str) -> Result<T, String> {
    word.parse().map_err(|error| format!("{name} is {word:?}: {error}"))
}

/// The outcome of a command: a text, which may be empty, or the reason for a failure.
pub type Reply = Result<String, String>;

/// The line that the client receives.
#[must_use]
pub fn encode(reply: &Reply) -> String {
    match reply {
        Ok(text) if text.is_empty() => "ok\n".to_owned(),
        Ok(text) => format!("ok {text}\n"),
        Err(reason) => format!("error {reason}\n"),
    }
}
