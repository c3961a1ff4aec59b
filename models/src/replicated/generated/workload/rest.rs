//! Without faults and requests, a cluster comes to rest: its sessions expire, its tables are empty, and its log stops growing.

use quorate::internal::replicated::{Condition, Vitals};
use quorate::raft::Timer::{Election, Heartbeat, Probe, Transfer};
use quorate::raft::{Position, Status};
use quorate::replicated::Timer;

use super::faults::Fixture;
use super::ms;

/// A round lasts 100 ms. The longest session lasts 30 of them.
const MAX_ROUNDS: u32 = 200;
/// Longer than any interval of a clock.
const QUIET_ROUNDS: u32 = 5;

pub(super) fn await_rest(fixture: &mut Fixture) {
    let mut state = idle_position(fixture);
    let mut quiet_rounds = 0;
    for _ in 0..MAX_ROUNDS {
        fixture.run_for(ms(100));
        let earlier = std::mem::replace(&mut state, idle_position(fixture));
        quiet_rounds = if state.is_ok() && state == earlier { quiet_rounds + 1 } else { 0 };
        if quiet_rounds == QUIET_ROUNDS {
            return;
        }
    }
    panic!("the cluster must come to rest: {state:?}");
}

/// The end of the log if each member is idle, or else what is left to do.
fn idle_position(fixture: &Fixture) -> Result<Position, String> {
    let leader = fixture.leader().ok_or("there is no leader")?;
    for member in leader.membership().members().iter().filter(|member| member.status != Status::Removed) {
        let node = fixture.cluster.node(member.node);
        let status = node.machine.status();
        let raft = node.machine.raft();
        let vitals = fixture.vitals(member.node);
        let is_periodic = |timer: &Timer| {
            matches!(timer, Timer::Clock | Timer::Raft(Election | Heartbeat | Probe | Transfer))
        };
        let is_idle = status.applied == leader.last()
            && (status.sessions, status.response_bytes, status.pending) == (0, 0, 0)
            && raft.transfer_target().is_none()
            && !node.ledger.has_pending()
            && node.timers().iter().all(is_periodic)
            && vitals.is_none_or(is_healthy);
        if !is_idle {
            return Err(format!("{status:?} has {vitals:?}, and the timers {:?}", node.timers()));
        }
    }
    Ok(leader.last())
}

fn is_healthy(vitals: &Vitals) -> bool {
    vitals.condition == Condition::Ready
        && vitals.members.iter().all(|peer| peer.waits_for.is_none() && peer.lag <= Some(0))
}
