//! Tests that each rule of the conformance suite detects a driver that violates it.

use super::probe::{REFUSED, UNADAPTED};
use super::*;
use crate::durable::Record;
use crate::machine::Release::{AfterPersist, Immediate};
use crate::machine::{Effect, Input};
use crate::testing::Random;
use crate::time::{Delay, Time};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    SleepsAfterWrite,
    Reorders,
    NotifiesEarly,
    BlocksOnDisk,
    SendsEarly,
    SendsAndThenWaits,
    LoopsBackEarly,
    LoadsTooMuch,
    OmitsLastEntry,
    LoadsLate,
    ExpiresEarly,
    IgnoresCancel,
    SkipsTruncation,
    RetriesWrite,
    NeverReconnects,
    OmitsOrigins,
    IgnoresAdmission,
    SkipsAdaptation,
    SharesSeed,
    HasStaleClock,
}
use Bug::*;

struct Broken(Cluster<Probe>, Bug);

impl Driver for Broken {
    fn start(&mut self, node: NodeId) {
        self.0.start(node);
        if self.1 == SharesSeed {
            self.0.node_mut(node).random = Random::Seeded(1);
        }
    }

    fn crash(&mut self, node: NodeId) {
        Driver::crash(&mut self.0, node);
        self.0.network.cut_off.extend((self.1 == NeverReconnects).then_some(node));
    }

    fn request(&mut self, node: NodeId, mut script: Script) {
        if self.1 == Reorders {
            script.reverse();
        }
        if self.1 == LoadsLate {
            script.sort_by_key(|effect| matches!(effect, Effect::Load { .. }));
        }
        script.retain_mut(|effect| {
            match (self.1, effect) {
                (NotifiesEarly, Effect::Notify { release, .. })
                | (SendsEarly | SendsAndThenWaits, Effect::Send { release, .. }) => *release = Immediate,
                (BlocksOnDisk, Effect::Send { release, .. }) => *release = AfterPersist,
                (LoopsBackEarly, Effect::Send { to, message, .. }) if *to == node => {
                    self.0.deliver_to(node, node, *message);
                }
                (IgnoresAdmission, Effect::Send { to, message: REFUSED, .. }) => {
                    self.0.deliver_to(*to, node, REFUSED);
                }
                (SkipsAdaptation, Effect::Send { to, message: UNADAPTED, .. }) => {
                    self.0.step(*to, Input::Message { from: node, message: UNADAPTED });
                }
                (LoadsTooMuch, Effect::Load { upto, .. }) => *upto += 1,
                (OmitsLastEntry, Effect::Load { upto, .. }) => *upto -= 1,
                (ExpiresEarly, Effect::SetTimer { after, .. }) => *after = Delay::exactly(Duration::ZERO),
                (IgnoresCancel, Effect::CancelTimer(_))
                | (SkipsTruncation, Effect::Persist(Record::Truncate { .. })) => return false,
                _ => {}
            }
            true
        });
        if self.1 == SleepsAfterWrite {
            let node = self.0.node_mut(node);
            node.feed(Input::Request(script));
            node.write_next();
            return;
        }
        if self.1 == HasStaleClock && self.0.node_mut(node).is_up() {
            let stale = self.0.node_mut(node);
            stale.now = Time::ZERO;
            stale.feed(Input::Request(script));
            return self.0.carry_out(node);
        }
        self.0.request(node, script);
        if self.1 == OmitsOrigins {
            for (from, to, message) in self.0.network.next_round() {
                self.0.deliver_to(to, from, message);
            }
        }
    }

    fn next_notice(&mut self, node: NodeId, timeout: Duration) -> Option<Observation> {
        self.0.next_notice(node, timeout)
    }

    fn waits_for_disk(&self) -> bool {
        self.1 == SendsAndThenWaits
    }

    fn set_disk(&mut self, node: NodeId, disk: Disk) {
        if (self.1, disk) != (RetriesWrite, Disk::Failing) {
            self.0.set_disk(node, disk);
        }
    }
}

#[test]
fn the_simulated_cluster_conforms() {
    assert_eq!(check(|| Cluster::new(1)), Ok(()));
}

#[test]
fn each_rule_detects_a_broken_driver() {
    let bugs = [
        SleepsAfterWrite,
        Reorders,
        NotifiesEarly,
        BlocksOnDisk,
        SendsEarly,
        LoopsBackEarly,
        LoadsTooMuch,
        LoadsLate,
        ExpiresEarly,
        IgnoresCancel,
        SkipsTruncation,
        RetriesWrite,
        NeverReconnects,
        OmitsOrigins,
        IgnoresAdmission,
        SkipsAdaptation,
        SharesSeed,
        HasStaleClock,
    ];
    let violated =
        bugs.map(|bug| check(|| Broken(Cluster::new(1), bug)).err().map(|violation| violation.rule));
    assert_eq!(violated.to_vec(), rules::ALL.iter().map(|(rule, _)| Some(*rule)).collect::<Vec<_>>());
}

#[test]
fn a_driver_that_waits_for_its_disk_may_not_send_early() {
    let violation = check(|| Broken(Cluster::new(1), SendsAndThenWaits)).err();
    assert_eq!(violation.map(|it| it.rule), Some("a message waits for the records before it"));
}

#[test]
fn a_load_without_its_last_entry_is_found() {
    let violation = check(|| Broken(Cluster::new(1), OmitsLastEntry)).unwrap_err();
    assert!(violation.found.ends_with("read `from..=upto`"), "{violation}");
}
