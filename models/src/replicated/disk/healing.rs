//! Progress as a property of each state: once the faults end, the nodes that are connected commit a write.

use std::collections::VecDeque;

use quorate::id::{NodeId, RequestId};
use quorate::machine::{Effect, Input, InputOf, Machine, Recorder};
use quorate::raft::Timer::{Election, Heartbeat, Probe};
use quorate::replicated::{Request, Timer};
use quorate::time::Time;

use super::database::command;
use super::host::{Event, Host, PARTS};
use super::spec::DiskSpec;
use quorate_check::simulate::to_usize;
use quorate_check::world::World;

pub(super) const COMMITS: &str = "an intact majority commits again, also if one of it needs a copy";

/// No script writes this value.
const VALUE: u64 = 999;
/// An election, a pause after a failed copy, the copy and the write take one or two rounds each.
const ROUNDS: usize = 10;

/// All messages in flight are lost. Then each round has an election, or the timers of the leader and a write.
pub(super) fn commits_again(world: &World<DiskSpec>) -> bool {
    let mut hosts: Vec<Host> = world.machines().cloned().collect();
    for node in world.ids() {
        PARTS.into_iter().for_each(|part| run(&mut hosts, node, Event::Resume(part)));
    }
    for _ in 0..ROUNDS {
        let connected = || hosts.iter().filter(|host| !host.is_isolated);
        if connected().all(|host| host.database.current.rows.iter().any(|row| row.value == VALUE)) {
            return true;
        }
        let nodes = connected().map(|host| host.replica.raft());
        let Some(best) = nodes.max_by_key(|raft| (raft.last(), raft.is_leader())) else { return false };
        let node = best.id();
        let is_leader = best.is_leader();
        if !is_leader {
            run(&mut hosts, node, Event::Expire(Timer::Raft(Election)));
        }
        for timer in [Timer::Clock, Timer::Raft(Heartbeat), Timer::Raft(Probe)] {
            run(&mut hosts, node, Event::Expire(timer));
        }
        let write = Request::Write { id: RequestId(VALUE), command: command(VALUE, 0), number: None };
        run(&mut hosts, node, Event::Call(write));
    }
    false
}

/// Passes `event` to `node`, and delivers all messages in order.
fn run(hosts: &mut [Host], node: NodeId, event: Event) {
    let mut inputs: VecDeque<(NodeId, InputOf<Host>)> = [(node, Input::Request(event))].into();
    while let Some((from, input)) = inputs.pop_front() {
        let mut cx = Recorder::new(Time::ZERO, &[]);
        hosts[to_usize(from.0)].step(input, &mut cx);
        for effect in cx.effects {
            if let Effect::Send { to, message, .. } = effect {
                inputs.push_back((to, Input::Message { from, message }));
            }
        }
    }
}
