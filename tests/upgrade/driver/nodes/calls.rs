//! Two nodes that call each other.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::quorate::driver::rpc::{CallError, Method, Rpc, Setup};
use super::quorate::id::NodeId;
use super::shared::{CLUSTER, members, stop};
use crate::cluster::{Boot, Fallible, Node};
use crate::history::{Item, Outcome};

const ECHO: Method<Item, Item> = Method::new("echo");

pub struct Peer {
    rpc: Rpc,
    other: NodeId,
    runs: Arc<Mutex<Vec<u64>>>,
}

pub fn start(boot: &Boot, runs: &Arc<Mutex<Vec<u64>>>) -> Fallible<Arc<Peer>> {
    let log = Arc::clone(runs);
    let setup = Setup::among(CLUSTER, NodeId(boot.me), members(boot)).serve_blocking(ECHO, move |item, _| {
        log.lock().unwrap().push(item.value);
        item
    });
    Ok(Arc::new(Peer { rpc: setup.start()?, other: NodeId(3 - boot.me), runs: Arc::clone(runs) }))
}

impl Node for Peer {
    fn submit(&self, value: u64) -> Outcome {
        match self.rpc.call(self.other, ECHO, &Item::new(value), Duration::from_secs(5)).wait() {
            Ok(answer) => {
                assert_eq!(answer.checked(), value);
                Outcome::Done
            }
            Err(CallError::NotRun(_)) => Outcome::NoEffect,
            Err(CallError::MayHaveRun(_)) => Outcome::Unknown,
        }
    }

    fn effects(&self, _: u64) -> Fallible<Vec<u64>> {
        Ok(self.runs.lock().unwrap().clone())
    }

    fn stop(&self, is_graceful: bool) {
        stop!(self.rpc, is_graceful);
    }
}
