//! Coordinators that call their resources themselves: on one node, and on Raft.

pub(super) mod alone;
mod contract;
mod finished;
pub(super) mod group;
mod resources;
mod site;
mod told;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate::commit::{Config, Mode};
use quorate::id::{ClusterId, LogId, NodeId};
use quorate::internal::commit::{CallLimits, Roster};
use quorate::time::{Delay, Time};

use super::process::TICK;
use crate::generated::dice::Dice;
use resources::Resources;
use site::{Outside, Setup};

const COORDINATOR: NodeId = NodeId(100);
/// The journal of the receipts.
const RECEIPTS: LogId = LogId(15);

/// Draws the options of a coordinator with the resources `served`, and no local one.
fn setup(served: &[(&str, NodeId)], dice: &mut Dice) -> Setup {
    let vote_timeout = TICK * dice.pick(&[3, 5, 10]);
    let mut config = Config::new(ClusterId(7), served.iter().map(|(_, node)| *node).chain([COORDINATOR]));
    config.vote_timeout = Delay::exactly(vote_timeout);
    config.prepare_timeout = Delay::exactly(TICK * dice.pick(&[4, 30]));
    config.resend_interval = Delay::exactly(TICK * dice.pick(&[1, 2]));
    config.max_transactions = dice.pick(&[6, 64, 64]);
    config.max_tombstones = dice.pick(&[2, 16]);
    config.set_journal_slack(dice.pick(&[2, 64]));
    let roster = Roster {
        nodes: served.iter().map(|(name, node)| ((*name).into(), *node)).collect(),
        mode: dice.pick(&[Mode::PresumedAbort, Mode::PresumedCommit, Mode::PresumedNothing]),
        has_parallel_prepares: dice.one_in(2),
    };
    let limits = CallLimits {
        max_calls: dice.pick(&[1, 2, 4, 5, 8]),
        scan_interval: TICK * dice.pick(&[2, 3, 8]),
        vote_timeout,
    };
    Setup {
        me: COORDINATOR,
        config,
        names: Vec::new(),
        is_served: false,
        roster,
        limits,
        replicas: BTreeMap::new(),
    }
}

fn served_setup(coordinator: &Setup, (name, me): (&'static str, NodeId)) -> Setup {
    Setup { me, names: vec![name], is_served: true, ..coordinator.clone() }
}

impl Outside {
    const fn new(resources: Resources, dice: Dice) -> Self {
        Self {
            dice,
            now: Time::ZERO,
            resources,
            network: VecDeque::new(),
            late_calls: Vec::new(),
            states: BTreeSet::new(),
        }
    }
}
