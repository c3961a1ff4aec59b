//! Leaderless registers, one for each value.

use std::sync::Arc;

use super::quorate::driver::leaderless::{Leaderless, Setup};
use super::quorate::id::NodeId;
use super::quorate::leaderless::Error;
use super::shared::{CLUSTER, members, stop};
use crate::cluster::{Boot, Fallible, Node};
use crate::history::{Item, Outcome};

pub fn start(boot: &Boot) -> Fallible<Arc<Leaderless<u64, Item>>> {
    let setup = Setup::new(CLUSTER, NodeId(boot.me), members(boot));
    if boot.is_first {
        setup.create(&boot.directory)?;
    }
    Ok(Arc::new(setup.start(&boot.directory)?))
}

impl Node for Leaderless<u64, Item> {
    fn submit(&self, value: u64) -> Outcome {
        match self.put(&value, &Item::new(value)).wait() {
            Ok(()) => Outcome::Done,
            Err(Error::InDoubt) => Outcome::Unknown,
            Err(_) => Outcome::NoEffect,
        }
    }

    fn effects(&self, last: u64) -> Fallible<Vec<u64>> {
        let mut effects = Vec::new();
        for keys in Vec::from_iter(1..=last).chunks(64) {
            for read in Vec::from_iter(keys.iter().map(|key| self.get(key))) {
                effects.extend(read.wait()?.as_ref().map(Item::checked));
            }
        }
        Ok(effects)
    }

    fn stop(&self, is_graceful: bool) {
        stop!(self, is_graceful);
    }
}
