//! Checks that a lease promise survives a restart with a different configuration. A world has only one
//! configuration, so we recover a copy of each restarted node with a shorter lease instead.

use std::sync::Arc;
use std::time::Duration;

use quorate::durable::Recover;
use quorate::machine::Input;
use quorate::raft::{Index, Member, Message, Position};
use quorate::time::Time;

use super::trial::{Trial, peers};
use super::{Application, RaftOf, RaftSpec, read_quorums};
use quorate_check::spec::Observation;

/// The shortest lease that is not zero.
const INSTANT: Duration = Duration::from_nanos(1);

/// Whether a node that made a promise just before its restart would honour it, even if it were restarted with
/// a shorter lease or none. The copy first receives a heartbeat, because the shorter promise that it then
/// makes must not replace the old one.
pub(super) fn keeps_promise<A: Application>(seen: &Observation<'_, RaftSpec<A>>) -> bool {
    let raft = seen.after;
    let disk = seen.node_after.disk();
    let last_instant = Time::ZERO.after(raft.config().lease.saturating_sub(INSTANT));
    [Duration::ZERO, INSTANT].into_iter().all(|lease| {
        let mut config = raft.config().clone();
        config.lease = lease;
        config.max_clock_error = Duration::ZERO;
        let member = Member { me: seen.node, config: Arc::new(config) };
        let Ok(restarted) = RaftOf::<A>::recover(member, disk, seen.node_after.applied) else { return false };

        let mut trial = Trial::new(&restarted, Time::ZERO);
        trial.settle(Input::Start, disk);
        if let Some(from) = peers(raft).next() {
            let heartbeat = Message::Heartbeat {
                term: restarted.term(),
                session: 0,
                round: 0,
                acknowledged: Position::default(),
                commit: Index(0),
            };
            trial.settle(Input::Message { from, message: heartbeat }, disk);
        }
        read_quorums::keeps_promise(&trial.raft, last_instant)
    })
}
