//! The worlds of a state on disk. A prologue builds each situation, and the search orders only the steps that matter to it.
//!
//! The worlds `verdict-*` are about answers that do not depend on the kind of the state. They are here because a host can script their long pasts.

use quorate::id::{NodeId, RequestId};
use quorate::raft::Timer::{Election, Heartbeat, Probe};
use quorate::replicated::{Request, SessionId, Timer};

use super::host::Event::{self, Break, Isolate, Restart, Resume};
use super::host::Outage::{Deletion, Kill, PowerCut, Recovery, Swap};
use super::host::Part::{self, Copier, Inbox, Store, Writer};
use super::spec::Step::{self, Acknowledging, Do, Numbered, Open, Read, ReadLocal, Write};
use super::spec::{DiskSpec, Goal};
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

type Bounded = (DiskSpec, Limits);

const ELECT: Step = Do(Event::Expire(Timer::Raft(Election)));
const HEARTBEAT: Step = Do(Event::Expire(Timer::Raft(Heartbeat)));
const PROBE: Step = Do(Event::Expire(Timer::Raft(Probe)));
const RETRY: Step = Do(Event::Expire(Timer::Retry));
const ISOLATE: Step = Do(Isolate(true));
const RECONNECT: Step = Do(Isolate(false));

/// A marker follows every second entry.
const TWO_ENTRIES_BYTES: u64 = 60;
/// A copy has two chunks.
const CHUNK_BYTES: usize = 48;

/// Adds all worlds of a state on disk.
#[cfg_attr(fuzzing, inline)]
pub(in crate::replicated) fn add_to(protocol: Protocol) -> Protocol {
    protocol
        .world("disk-restart", "a database across restarts, with retries in one batch", restart)
        .world("disk-marker", "markers across power cuts, also while entries are skipped", marker)
        .world(
            "disk-late-retry",
            "an acknowledged command that arrives again, also after a marker",
            late_retry,
        )
        .world(
            "disk-stale-result",
            "results of jobs that arrive after a recovery in the same process",
            stale_result,
        )
        .world("disk-transfer", "a copy that is made during writes, and installed across a crash", transfer)
        .world("disk-second-copy", "the copy of a new leader during an installation", second_copy)
        .world("disk-majority", "a dead voter, and a copy for the one that the leader needs", majority)
        .world("disk-wrong-state", "a database that is deleted or foreign, and a recovery", wrong_state)
        .world("disk-recovery", "data that are ahead of an obsolete suffix, and a recovery", recovery)
        .world("verdict-suffix", "four writes at a deposed leader, of which two survive", verdict_suffix)
        .world("verdict-snapshot", "a write whose entry returns inside of a snapshot", verdict_snapshot)
        .world("verdict-forward", "a forward that runs unseen, and outlives its session", verdict_forward)
        .world("verdict-quota", "retries while the disk fills, and the session is closed", verdict_quota)
}

const fn hold(part: Part) -> Step {
    Do(Event::Hold(part))
}

impl DiskSpec {
    fn with_faults(self, max_faults: u64, faults: &[(u64, Event)]) -> Self {
        Self { max_faults, faults: faults.to_vec(), ..self }
    }

    fn with_markers(self) -> Self {
        self.configured(|config| {
            config.compact_after_bytes = TWO_ENTRIES_BYTES;
            config.raft.max_chunk_bytes = CHUNK_BYTES;
        })
    }

    /// The only voter elects itself again after a restart.
    fn alone(self) -> Self {
        Self { timers: vec![(0, Timer::Raft(Election))], max_term: 1 + self.max_faults, ..self }
    }

    /// Hosts crash by events of their own, and their scripts send few messages.
    fn bounded(self) -> Bounded {
        (self, Limits::faults(8, 0, 0))
    }
}

fn restart(level: Level) -> Bounded {
    let prepared = [(0, ELECT), (0, Open), (0, hold(Store)), (0, hold(Writer))];
    let steps = [(0, Write), (0, Numbered), (0, Numbered), (0, Read)];
    let faults = [(0, Restart(Kill)), (0, Restart(PowerCut)), (0, Break(Writer))];
    let spec = DiskSpec::new(1, &prepared, &steps, &[Goal::RetryInBatch, Goal::NotRetained]);
    spec.with_faults(by_level(level, 1, 2, 3), &faults).alone().bounded()
}

/// After a restart, the entries arrive from the store one at a time.
fn marker(level: Level) -> Bounded {
    let prepared =
        [(0, ELECT), (0, Open), (0, hold(Writer)), (0, Numbered), (0, Write), (0, Write), (0, Write)];
    let prepared = [&prepared[..], &[(0, hold(Store))]].concat();
    let spec = DiskSpec::new(1, &prepared, &[(0, Numbered)], &[Goal::MarkerBehindData]).with_markers();
    let spec = spec.configured(|config| {
        config.raft.max_cached_entries = 1;
        config.raft.max_append_entries = 1;
    });
    spec.with_faults(by_level(level, 1, 2, 2), &[(0, Restart(PowerCut))]).alone().bounded()
}

fn late_retry(level: Level) -> Bounded {
    let prepared = [(0, ELECT), (0, Open), (0, Numbered), (0, hold(Writer))];
    let steps = [(0, Acknowledging), (0, Write), (0, Numbered)];
    let spec = DiskSpec::new(1, &prepared, &steps, &[Goal::AcknowledgedRetry]).with_markers();
    spec.with_faults(by_level(level, 1, 2, 2), &[(0, Restart(Kill)), (0, Restart(PowerCut))])
        .alone()
        .bounded()
}

/// A result of the earlier run may arrive at any step of the next one, also when that one waits for the same kind of job.
fn stale_result(level: Level) -> Bounded {
    let prepared = [(0, ELECT), (0, hold(Writer)), (0, Write)];
    let spec = DiskSpec::new(1, &prepared, &[(0, Write), (0, Write)], &[Goal::StaleSync]).with_markers();
    spec.with_faults(by_level(level, 2, 2, 3), &[(0, Restart(Recovery)), (0, Restart(PowerCut))])
        .alone()
        .bounded()
}

/// Node 0 leads and has a marker at its commit index. Node 2 has missed all entries, and is connected again.
fn lagging() -> Vec<(u64, Step)> {
    vec![(2, ISOLATE), (0, ELECT), (0, Write), (2, RECONNECT)]
}

fn transfer(level: Level) -> Bounded {
    let copying =
        [(0, hold(Copier)), (0, HEARTBEAT), (0, PROBE), (0, hold(Writer)), (0, Write), (1, ISOLATE)];
    let prepared = [&lagging()[..], &copying, &[(2, hold(Writer))]].concat();
    let spec = DiskSpec::new(3, &prepared, &[(0, PROBE)], &[Goal::LaterCopy]).with_markers();
    let spec = DiskSpec { dead: Some(1), checks_recovery: level != Level::Quick, ..spec };
    spec.with_faults(by_level(level, 1, 1, 2), &[(2, Restart(PowerCut))]).bounded()
}

fn second_copy(level: Level) -> Bounded {
    let unpacking = [(2, hold(Writer)), (0, HEARTBEAT), (0, PROBE), (0, PROBE), (2, ISOLATE)];
    let transfer = Request::TransferLeadership { id: RequestId(u64::MAX), to: NodeId(1) };
    let handover = [(0, Write), (0, Do(Event::Call(transfer))), (1, Write), (1, Write), (0, ISOLATE)];
    let copying = [(2, RECONNECT), (1, HEARTBEAT), (1, PROBE)];
    let prepared = [&lagging()[..], &unpacking, &handover, &copying].concat();
    let spec =
        DiskSpec::new(3, &prepared, &[(1, PROBE), (2, ReadLocal)], &[Goal::ReplacedCopy]).with_markers();
    let spec = DiskSpec { dead: Some(0), ..spec };
    spec.with_faults(by_level(level, 1, 1, 2), &[(2, Restart(PowerCut))]).bounded()
}

fn majority(level: Level) -> Bounded {
    let prepared = [&lagging()[..], &[(1, ISOLATE), (0, hold(Copier)), (0, PROBE)]].concat();
    let spec =
        DiskSpec::new(3, &prepared, &[(0, HEARTBEAT), (0, PROBE)], &[Goal::CopyAtMarker]).with_markers();
    let faults = [(0, Restart(PowerCut)), (2, Restart(PowerCut)), (0, Break(Copier))];
    let spec = DiskSpec { dead: Some(1), checks_progress: true, ..spec };
    spec.with_faults(by_level(level, 1, 2, 3), &faults).bounded()
}

fn wrong_state(level: Level) -> Bounded {
    let prepared = [(0, ELECT), (0, hold(Inbox)), (0, hold(Writer))];
    let steps = [(0, Write), (0, ReadLocal), (0, Read)];
    let spec = DiskSpec::new(1, &prepared, &steps, &[Goal::Behind, Goal::Foreign]).with_markers();
    let spec = DiskSpec { checks_recovery: true, ..spec };
    spec.with_faults(by_level(level, 1, 2, 2), &[(0, Restart(Deletion)), (0, Restart(Swap))])
        .alone()
        .bounded()
}

/// Node 0 has stored three writes that node 1 replaces. It applies the new entries while its store still has the old ones.
fn recovery(level: Level) -> Bounded {
    let deposed =
        [(0, ELECT), (0, ISOLATE), (0, Write), (0, Write), (0, Write), (1, ELECT), (1, Write), (2, ISOLATE)];
    let returning = [(0, RECONNECT), (1, HEARTBEAT), (0, hold(Store)), (0, hold(Writer))];
    let prepared = [&deposed[..], &returning].concat();
    let spec = DiskSpec::new(3, &prepared, &[(1, PROBE), (0, ReadLocal)], &[Goal::ObsoleteSuffix]);
    let spec = DiskSpec { dead: Some(2), checks_recovery: true, checks_progress: true, ..spec };
    spec.with_faults(by_level(level, 1, 2, 2), &[(0, Restart(PowerCut))]).bounded()
}

/// Node 1 stores the `writes` of `caller`, which is cut off before it learns of that. Then node 1 is elected.
fn unanswered(caller: u64, writes: usize) -> Vec<(u64, Step)> {
    let others = (0..3).filter(|node| *node != caller);
    let mut steps: Vec<_> = others.clone().map(|node| (node, hold(Store))).collect();
    steps.extend(vec![(caller, Write); writes]);
    steps.push((caller, ISOLATE));
    steps.extend(others.map(|node| (node, Do(Resume(Store)))));
    steps.push((1, ELECT));
    steps
}

/// The session that is opened right after the first election.
const CLOSE: Event = Event::Call(Request::CloseSession(SessionId(2)));

fn verdict_suffix(_: Level) -> Bounded {
    let returning = [(0, Write), (0, Write), (2, ISOLATE), (0, RECONNECT), (0, hold(Writer))];
    let prepared = [&[(0, ELECT)][..], &unanswered(0, 2), &returning].concat();
    let spec =
        DiskSpec::new(3, &prepared, &[(1, HEARTBEAT), (1, PROBE), (1, PROBE)], &[Goal::ReplacedSuffix]);
    DiskSpec { dead: Some(2), ..spec }.bounded()
}

fn verdict_snapshot(_: Level) -> Bounded {
    let returning =
        [(1, Write), (1, Write), (2, ISOLATE), (0, RECONNECT), (1, HEARTBEAT), (1, PROBE), (0, RETRY)];
    let prepared = [&[(0, ELECT)][..], &unanswered(0, 1), &returning].concat();
    let spec = DiskSpec::new(3, &prepared, &[(1, PROBE), (1, Write), (0, RETRY)], &[Goal::CoveredWrite]);
    let spec = spec.with_markers().configured(|config| config.request_timeout = config.retry_interval);
    DiskSpec { dead: Some(2), ..spec }.bounded()
}

/// The first write of node 2 opens its session. Clocks stand still, so a request ends that session in place of an expiry.
fn verdict_forward(_: Level) -> Bounded {
    let returning = [(1, Do(CLOSE)), (1, Write), (0, ISOLATE), (2, RECONNECT), (1, HEARTBEAT)];
    let prepared = [&[(0, ELECT), (2, Write)][..], &unanswered(2, 1), &returning].concat();
    let spec = DiskSpec::new(3, &prepared, &[(1, PROBE), (1, PROBE), (2, RETRY)], &[Goal::EndedSession])
        .with_markers();
    DiskSpec { dead: Some(0), ..spec }.bounded()
}

fn verdict_quota(_: Level) -> Bounded {
    let prepared = [(0, ELECT), (0, Open), (0, hold(Store))];
    let spec =
        DiskSpec::new(1, &prepared, &[(0, Numbered), (0, Write), (0, Numbered)], &[Goal::RefusedRetry]);
    let fills = Event::Call(Request::DiskSpace { used_bytes: 1 << 20, free_bytes: 0 });
    spec.with_faults(2, &[(0, fills), (0, CLOSE)]).bounded()
}
