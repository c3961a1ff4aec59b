//! What the programs of several families share.

use std::net::SocketAddr;

use super::quorate::id::{ClusterId, NodeId};
use crate::cluster::Boot;
use crate::history::{OLD_LEVEL, Release};

pub const CLUSTER: ClusterId = ClusterId(1);

pub fn members(boot: &Boot) -> Vec<(NodeId, SocketAddr)> {
    (1..).map(NodeId).zip(boot.addresses.iter().copied()).collect()
}

pub fn hold_level<T: From<u8>>(boot: &Boot, max_level: &mut T) {
    if boot.release == Release::Held {
        *max_level = OLD_LEVEL.into();
    }
}

/// `Node::stop`. The handles of all families have these methods, but no trait with them.
macro_rules! stop {
    ($handle:expr, $is_graceful:expr) => {{
        if $is_graceful {
            $handle.shutdown();
        } else {
            $handle.shutdown_now();
        }
        $handle.join().expect("the node has not failed");
    }};
}

/// `Node::hand_over`, for a `Service` or a `Cluster`.
macro_rules! hand_over {
    ($group:expr, $to:expr) => {{
        let health = $group.health();
        let is_leader = health.status.leader == Some(health.node);
        if is_leader && health.node != $to {
            // If the transfer fails, the test calls us again.
            _ = $group.transfer_leadership($to).wait();
        }
        is_leader && health.node == $to
    }};
}

pub(super) use {hand_over, stop};
