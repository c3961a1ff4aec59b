//! The faults, and their order. A fault counts once the clients have made progress in spite of it.

use example_support::Random;

use super::cluster::{Cluster, SEATS};
use super::{Options, Verdict};

/// Each fault is repeated once for this many operations.
const OPERATIONS_PER_ROUND: u64 = 125_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    KillLeader,
    KillFollower,
    /// The leader restarts before the others notice.
    RestartLeader,
    KillAll,
    /// The process resumes as a deposed leader, while clients still wait for its replies.
    PauseLeader,
    /// Its clients still reach it.
    IsolateLeader,
    /// The leader sends, but receives nothing.
    CutToLeader,
    /// The third node reaches both ends.
    CutLink,
    /// SIGTERM.
    StopLeader,
    /// A node loses its disk, and a new one joins.
    Replace,
    Kill(usize),
    Upgrade(usize),
    /// An upgrade that holds the level and the version of the old release.
    TrialUpgrade(usize),
    RollBack(usize),
}

use Fault::{
    CutLink, CutToLeader, IsolateLeader, Kill, KillAll, KillFollower, KillLeader, PauseLeader, Replace,
    RestartLeader, RollBack, StopLeader, TrialUpgrade, Upgrade,
};

const ROUND: [Fault; 10] = [
    KillLeader,
    KillFollower,
    RestartLeader,
    KillAll,
    PauseLeader,
    IsolateLeader,
    CutToLeader,
    CutLink,
    StopLeader,
    Replace,
];

/// The upgrade comes first, after the rollback if there is one.
/// In a long run, a quarter of the rounds follows each of its first two steps.
pub(super) fn plan(options: &Options, random: &mut Random) -> Vec<Fault> {
    let rounds = options.operations.div_ceil(OPERATIONS_PER_ROUND);
    let mut plan = if options.roll_back { trial_and_rollback(random) } else { Vec::new() };
    for seat in 0..SEATS {
        plan.push(Upgrade(seat));
        let is_mixed = seat + 1 < SEATS;
        if is_mixed && options.old.is_some() {
            // Each node is down in turn, so each pair of releases must form a majority.
            plan.extend((1..SEATS).map(|offset| Kill((seat + offset) % SEATS)));
        }
        for _ in 0..if is_mixed { rounds / 4 } else { rounds - rounds / 4 * 2 } {
            // An old node would record its own address in the log, and not that of its proxy. It does not handle SIGTERM.
            let is_possible = |fault: &Fault| !(is_mixed && matches!(fault, Replace | StopLeader));
            let mut round: Vec<Fault> = round().filter(is_possible).collect();
            round.sort_by_cached_key(|_| random.number());
            plan.append(&mut round);
        }
    }
    plan
}

/// The new release suffers each fault before the rollback. So the old release also has to start on a store
/// that the new one has created, and on snapshots that the new one has saved.
fn trial_and_rollback(random: &mut Random) -> Vec<Fault> {
    let mut round: Vec<Fault> = round().collect();
    round.sort_by_cached_key(|_| random.number());
    (0..SEATS).map(TrialUpgrade).chain(round).chain((0..SEATS).map(RollBack)).collect()
}

/// The kinds of faults that a complete run has.
pub(super) fn kinds() -> impl Iterator<Item = &'static str> {
    round().chain([Upgrade(0)]).map(Fault::kind)
}

/// Only Unix has signals.
fn round() -> impl Iterator<Item = Fault> {
    ROUND.into_iter().filter(|fault| cfg!(unix) || !matches!(fault, PauseLeader | StopLeader))
}

impl Fault {
    pub(super) const fn kind(self) -> &'static str {
        match self {
            KillLeader | KillFollower | RestartLeader | Kill(_) => "kill",
            KillAll => "kill of all",
            PauseLeader => "pause",
            IsolateLeader | CutToLeader | CutLink => "partition",
            StopLeader => "SIGTERM",
            Replace => "replacement",
            Upgrade(_) | TrialUpgrade(_) => "rolling step",
            RollBack(_) => "step of a rollback",
        }
    }

    /// Causes the fault, waits for `progress` of the clients, and ends the fault.
    pub(super) fn inject(
        self,
        cluster: &mut Cluster,
        random: &mut Random,
        progress: impl Fn(&Cluster) -> Result<(), Verdict>,
    ) -> Result<(), Verdict> {
        let leader = cluster.leader(None)?;
        let followers = [1, 2].map(|offset| (leader + offset) % SEATS);
        let seat = match self {
            Kill(seat) | Upgrade(seat) | TrialUpgrade(seat) | RollBack(seat) => seat,
            KillFollower | CutLink => random.pick(&followers),
            Replace => random.pick(&[0, 1, 2]),
            _ => leader,
        };
        let (inward, outward) = (followers.map(|from| (from, leader)), followers.map(|to| (leader, to)));
        match self {
            KillLeader | KillFollower | Kill(_) | Replace => cluster.kill(&[seat]),
            Upgrade(_) | RollBack(_) => cluster.kill(&[seat]),
            TrialUpgrade(_) => {
                cluster.hold_old_version()?;
                cluster.kill(&[seat]);
            }
            RestartLeader => cluster.restart(&[seat])?,
            KillAll => cluster.restart_all()?,
            StopLeader => cluster.stop(seat)?,
            PauseLeader => cluster.signal(seat, "STOP")?,
            IsolateLeader => cluster.cut(&[inward, outward].concat())?,
            CutToLeader => cluster.cut(&inward)?,
            CutLink => cluster.cut(&[(leader, seat), (seat, leader)])?,
        }
        if matches!(self, PauseLeader | IsolateLeader | CutToLeader) {
            // This also proves that the fault works: no connection avoids the proxies.
            cluster.leader(Some(leader))?;
        }
        progress(cluster)?;
        match self {
            KillLeader | KillFollower | Kill(_) | StopLeader => cluster.restart(&[seat]),
            Upgrade(_) => cluster.upgrade(seat),
            TrialUpgrade(_) => cluster.upgrade_on_trial(seat),
            RollBack(_) => cluster.roll_back(seat),
            Replace => cluster.replace(seat),
            PauseLeader => cluster.signal(seat, "CONT"),
            IsolateLeader | CutToLeader | CutLink => cluster.cut(&[]),
            RestartLeader | KillAll => Ok(()),
        }
    }
}
