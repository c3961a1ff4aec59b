//! The faults of a simulation, and the names of the hosts that they affect.

use core::fmt;
use core::time::Duration;
use std::sync::atomic::Ordering;

use super::Host;
use crate::id::NodeId;

/// A simulated computer, with an address, a clock and a disk. It prints as its host name, such as `n2`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostId {
    /// Distinguishes a cluster from its *twins*: copies that a test creates with the same host names and
    /// addresses. The original cluster is in realm 0, and each twin has a realm of its own.
    pub(in crate::driver) realm: usize,
    pub(in crate::driver) node: NodeId,
}

impl HostId {
    /// The host on which the test's own code runs. Random faults never target it.
    pub(in crate::driver) const TEST: Self = Self { realm: 0, node: NodeId(0) };
}

/// The host of the node with this id, and not that of its twin.
impl From<NodeId> for HostId {
    fn from(node: NodeId) -> Self {
        Self { realm: 0, node }
    }
}

impl fmt::Display for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::TEST {
            return f.pad("test");
        }
        f.pad(&format!("n{}{}", self.node.0, "'".repeat(self.realm)))
    }
}

impl fmt::Debug for HostId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A fault. It lasts from its injection until it is healed. A node that a fault has ended then starts again.
///
/// | affects | faults |
/// |---|---|
/// | a process | `Kill`, `Pause`, a graceful `Stop`; `KillInWrite` strikes between two calls of the disk |
/// | the power | `PowerCut`, `PowerCutInWrite`, a `Blackout` of all hosts. Any part of the unsynced sectors and file names is lost |
/// | the network | `Isolate`, `Cut`, `CutOneWay`, `DropIncoming`, `DropOutgoing`, `Flap`, `SlowNetwork`, `Reset`, `SwapAddresses` |
/// | a disk | `SlowDisk`, `HungDisk`, `FullDisk`, `FailingDisk`, `FailingReads`, `Rot`; [`SimNode::flip_bit`](crate::testing::simulation::SimNode::flip_bit) damages a chosen byte |
/// | files | `ReplacedFiles`, `NoDescriptors`; [`SimNode::remove_file`](crate::testing::simulation::SimNode::remove_file) and `replace_file` take the name from a chosen file |
/// | a clock | `ClockDrift`, `ClockAhead`, `ClockBehind` |
///
/// `with_faults` draws all of these but `FailingReads`, `Rot` and those of files, since a damaged node may need an operator; `SwapAddresses` needs a twin.
/// `with_fault_mix` takes another choice, for example `FaultMix::default().without(FaultKind::FullDisk)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The process ends at once, as by `kill -9`. Its connections close. Its unsynced writes remain in the cache.
    Kill(HostId),
    /// The host loses power. Its connections fall silent, and any part of its unsynced sectors and file names is lost.
    PowerCut(HostId),
    /// All hosts lose power at once.
    Blackout,
    /// The process is killed after this many further changes or syncs of its disk, and restarts by itself.
    KillInWrite(HostId, u32),
    /// As [`KillInWrite`](Self::KillInWrite), with a power cut.
    PowerCutInWrite(HostId, u32),
    /// The node stops gracefully, as in a deployment.
    Stop(HostId),
    /// The process does not run, as under `SIGSTOP`. Its clock advances.
    Pause(HostId),

    /// No packet leaves or reaches the host. As with TCP, the bytes of a connection that outlasts a partition arrive late.
    Isolate(HostId),
    /// No packet passes between the two hosts.
    Cut(HostId, HostId),
    /// No packet passes from the first host to the second.
    CutOneWay(HostId, HostId),
    /// No packet reaches the host.
    DropIncoming(HostId),
    /// No packet leaves the host.
    DropOutgoing(HostId),
    /// The host is isolated for this time, connected for as long, and so on.
    Flap(HostId, Duration),
    /// Each packet from or to the host takes this much longer.
    SlowNetwork(HostId, Duration),
    /// The open connections of the host are reset, once. The bytes in them are lost.
    Reset(HostId),
    /// Connections to the address of each host reach the other one.
    SwapAddresses(HostId, HostId),

    /// Each read and each sync takes this much longer.
    SlowDisk(HostId, Duration),
    /// No call of the disk returns.
    HungDisk(HostId),
    /// No file can grow.
    FullDisk(HostId),
    /// Each sync fails. As on Linux, the bytes remain in the cache, and no later sync writes them.
    FailingDisk(HostId),
    /// One bit of a file flips. Healing does not restore it.
    Rot(HostId),

    /// Both clocks of the host gain this many millionths, or lose them if the number is negative.
    ClockDrift(HostId, i32),
    /// The wall clock steps ahead. Healing steps it back.
    ClockAhead(HostId, Duration),
    /// The wall clock steps back. Healing steps it ahead.
    ClockBehind(HostId, Duration),

    /// Each read of a file fails. The bytes are unharmed.
    FailingReads(HostId),
    /// A tool puts a copy in the place of each `.log` and `.snap` file, once. A file that is open has no name afterwards.
    ReplacedFiles(HostId),
    /// No file can be opened, as when the process has no free descriptor. Sockets are not affected.
    NoDescriptors(HostId),
}

impl Fault {
    /// The longest duration that a fault may specify. The limit keeps the simulated clocks from overflowing.
    pub(in crate::driver) const LONGEST: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

    pub(super) fn objection(self) -> Option<&'static str> {
        match self {
            Self::Flap(_, time)
            | Self::SlowNetwork(_, time)
            | Self::SlowDisk(_, time)
            | Self::ClockAhead(_, time)
            | Self::ClockBehind(_, time) => {
                (time > Self::LONGEST).then_some("has too long a time: use 10 years at most")
            }
            Self::Cut(one, other) | Self::CutOneWay(one, other) | Self::SwapAddresses(one, other) => {
                (one == other).then_some("would have no effect: name two hosts")
            }
            _ => None,
        }
    }

    /// The hosts that the fault names.
    pub(super) fn hosts(self) -> Vec<HostId> {
        match self {
            Self::Blackout => Vec::new(),
            Self::Cut(one, other) | Self::CutOneWay(one, other) | Self::SwapAddresses(one, other) => {
                vec![one, other]
            }
            Self::Kill(host)
            | Self::PowerCut(host)
            | Self::KillInWrite(host, _)
            | Self::PowerCutInWrite(host, _)
            | Self::Stop(host)
            | Self::Pause(host)
            | Self::Isolate(host)
            | Self::DropIncoming(host)
            | Self::DropOutgoing(host)
            | Self::Flap(host, _)
            | Self::SlowNetwork(host, _)
            | Self::Reset(host)
            | Self::SlowDisk(host, _)
            | Self::HungDisk(host)
            | Self::FullDisk(host)
            | Self::FailingDisk(host)
            | Self::Rot(host)
            | Self::FailingReads(host)
            | Self::ReplacedFiles(host)
            | Self::NoDescriptors(host)
            | Self::ClockDrift(host, _)
            | Self::ClockAhead(host, _)
            | Self::ClockBehind(host, _) => vec![host],
        }
    }

    pub(super) const fn is_of_network(self) -> bool {
        matches!(
            self,
            Self::Isolate(_)
                | Self::Cut(..)
                | Self::CutOneWay(..)
                | Self::DropIncoming(_)
                | Self::DropOutgoing(_)
                | Self::Flap(..)
                | Self::SlowNetwork(..)
                | Self::Reset(_)
                | Self::SwapAddresses(..)
        )
    }

    /// Whether this fault applies to `host`. A `Blackout` names no host, and applies to all that are in
    /// service, so it does not interrupt a node's very first start.
    pub(in crate::driver) fn affects(self, host: &Host) -> bool {
        self.hosts().contains(&host.id)
            || (self == Self::Blackout && host.is_in_service.load(Ordering::Relaxed))
    }

    /// Whether this fault can delay a call to `host`, or the start or stop of its node. Clock faults do not.
    /// Neither do `Reset`, `Rot` and `ReplacedFiles`, which act once although they count as active until they
    /// are healed.
    pub(in crate::driver) fn may_delay(self, host: &Host) -> bool {
        let is_harmless = matches!(
            self,
            Self::Reset(_)
                | Self::Rot(_)
                | Self::ReplacedFiles(_)
                | Self::ClockDrift(..)
                | Self::ClockAhead(..)
                | Self::ClockBehind(..)
        );
        !is_harmless && self.affects(host)
    }

    /// Whether this fault keeps the node on `host` from restarting until it is healed.
    pub(in crate::driver) fn prevents_start(self, host: &Host) -> bool {
        matches!(self, Self::Kill(_) | Self::PowerCut(_) | Self::Blackout | Self::Stop(_) | Self::Pause(_))
            && self.affects(host)
    }

    pub(super) fn drops_packets(self, from: HostId, to: HostId) -> bool {
        let partitions = [
            Self::Isolate(from),
            Self::Isolate(to),
            Self::Cut(from, to),
            Self::Cut(to, from),
            Self::CutOneWay(from, to),
            Self::DropOutgoing(from),
            Self::DropIncoming(to),
            Self::PowerCut(to),
            Self::Blackout,
        ];
        from != to && partitions.contains(&self)
    }
}
