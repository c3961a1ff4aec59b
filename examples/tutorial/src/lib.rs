//! The ticket shop of `docs/learn/tutorial.md`. The page quotes each part of this file, and its programs are this package's doctests.
//!
//! The functions that start a node have no type parameters. So each service is compiled once, here, and not in each doctest.
#![allow(
    missing_docs,
    clippy::missing_panics_doc,
    clippy::must_use_candidate,
    reason = "the tutorial explains each item, and readers copy the code"
)]

// Part: state machine
use quorate::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Hash, Serialize, Deserialize)]
pub struct Shop {
    pub free: u32,
}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub enum Command {
    Offer { seats: u32 },
    Sell { seats: u32 },
}

#[derive(Clone, Debug, Hash, PartialEq, Serialize, Deserialize)]
pub enum Response {
    Offered,
    Sold { seats: u32 },
    SoldOut,
}

impl StateMachine for Shop {
    type Command = Command;
    type Response = Response;
    type Query = (); // the only question: how many seats are free?
    type Answer = u32;
    type Snapshot = [Self; 1];
    const ENCODING: Encoding = Encoding::SelfDescribing;

    fn apply(&mut self, _index: Index, command: Command) -> Response {
        match command {
            Command::Offer { seats } => {
                self.free = self.free.saturating_add(seats);
                Response::Offered
            }
            Command::Sell { seats } if seats <= self.free => {
                self.free -= seats;
                Response::Sold { seats }
            }
            Command::Sell { .. } => Response::SoldOut,
        }
    }

    fn query(&self, (): ()) -> u32 {
        self.free
    }

    fn snapshot(&self) -> [Self; 1] {
        [self.clone()]
    }

    fn restore(&mut self, shop: Self) {
        *self = shop;
    }
}

// Part: lab
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::{Duration, Instant};

pub type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Directories and ports for the nodes 1 to 4, on this computer.
pub struct Lab {
    root: tempfile::TempDir,
    ports: Vec<TcpListener>,
}

impl Lab {
    pub fn new() -> Result<Self> {
        let ports = (1..=4).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<std::io::Result<_>>()?;
        Ok(Self { root: tempfile::tempdir()?, ports })
    }

    pub fn directory(&self, id: usize) -> PathBuf {
        self.root.path().join(format!("node-{id}"))
    }

    pub fn address(&self, id: usize) -> SocketAddr {
        self.ports[id - 1].local_addr().expect("the port is bound")
    }

    /// The settings of node `me`, in a cluster that begins with these voters.
    pub fn setup(&self, cluster: ClusterId, me: usize, voters: &[usize]) -> Result<Setup> {
        let nodes = voters.iter().map(|&id| (NodeId(id as u64), self.address(id)));
        let mut setup = Setup::new(cluster, NodeId(me as u64), nodes);
        setup.options.listener = Some(self.ports[me - 1].try_clone()?);
        // All nodes share one computer, which may be busy.
        setup.config.raft.election_timeout = Delay::between(Duration::from_secs(1), Duration::from_secs(2));
        setup.config.request_timeout = Duration::from_secs(60);
        Ok(setup)
    }

    /// Starts node `me` on its existing store.
    pub fn start(&self, me: usize, setup: Setup) -> Result<Service<Shop>> {
        Ok(setup.start(self.directory(me))?)
    }

    /// Creates and starts the nodes of a new cluster.
    pub fn new_cluster(&self, cluster: ClusterId, voters: &[usize]) -> Result<Vec<Service<Shop>>> {
        let mut nodes = Vec::new();
        for &me in voters {
            let setup = self.setup(cluster, me, voters)?;
            setup.create(self.directory(me))?;
            nodes.push(self.start(me, setup)?);
        }
        Ok(nodes)
    }
}

/// Polls until `check` returns a value, for at most a minute.
pub fn wait_for<T>(mut check: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(value) = check() {
            return value;
        }
        assert!(started.elapsed() < Duration::from_secs(60), "waited for a minute");
        std::thread::sleep(Duration::from_millis(10));
    }
}

// Part: second release
pub mod release2 {
    use super::{Lab, Response, Result};
    use quorate::prelude::*;
    use serde::{Deserialize, Serialize};

    #[derive(Clone, Debug, Default, Hash, Serialize, Deserialize)]
    pub struct Shop {
        pub free: u32,
    }

    #[derive(Clone, Debug, Hash, Serialize, Deserialize)]
    pub enum Command {
        Offer {
            seats: u32,
        },
        Sell {
            seats: u32,
            /// New in version 1: the buyer accepts fewer seats, down to this number.
            #[serde(default, skip_serializing_if = "Option::is_none")]
            at_least: Option<u32>,
        },
    }

    impl StateMachine for Shop {
        type Command = Command;
        type Response = Response;
        type Query = ();
        type Answer = u32;
        type Snapshot = [Self; 1];
        const ENCODING: Encoding = Encoding::SelfDescribing;
        const VERSION: u32 = 1;

        fn version_of(command: &Command) -> u32 {
            match command {
                Command::Sell { at_least: Some(_), .. } => 1,
                _ => 0,
            }
        }

        fn apply(&mut self, _index: Index, command: Command) -> Response {
            match command {
                Command::Offer { seats } => {
                    self.free = self.free.saturating_add(seats);
                    Response::Offered
                }
                Command::Sell { seats, at_least } if at_least.unwrap_or(seats) <= self.free => {
                    let seats = seats.min(self.free);
                    self.free -= seats;
                    Response::Sold { seats }
                }
                Command::Sell { .. } => Response::SoldOut,
            }
        }

        fn query(&self, (): ()) -> u32 {
            self.free
        }

        fn snapshot(&self) -> [Self; 1] {
            [self.clone()]
        }

        fn restore(&mut self, shop: Self) {
            *self = shop;
        }
    }

    /// Starts this release on the existing store of node `me`.
    pub fn start(lab: &Lab, me: usize, setup: Setup) -> Result<Service<Shop>> {
        Ok(setup.start(lab.directory(me))?)
    }
}

// Part: the end
#[cfg(doctest)]
#[doc = include_str!("../../../docs/learn/tutorial.md")]
mod tutorial {}

#[test]
fn the_tutorial_quotes_each_part() {
    let page = include_str!("../../../docs/learn/tutorial.md");
    let (quoted, _) = include_str!("lib.rs").split_once("// Part: the end").expect("the end is marked");
    for part in quoted.split("// Part: ").skip(1) {
        let (name, code) = part.split_once('\n').expect("a part has a name");
        assert!(page.contains(code.trim()), "docs/learn/tutorial.md differs from the part \"{name}\"");
    }
}
