//! The worlds of TCC: several small clusters, each explored exhaustively.
//!
//! `by_level` picks a bound for the quick, standard and deep check. The arguments of `Limits::faults` are the
//! most messages in flight, crashes and duplicates.

use super::TccSpec;
use crate::commit::new_disk;
use quorate_check::check::{Level, Protocol, by_level};
use quorate_check::world::Limits;

/// TCC (try, confirm, cancel) with all of its worlds.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    let source = "Pardon and Pautasso, Towards Distributed Atomic Transactions over RESTful Services, 2011";
    Protocol::new("tcc", source)
        .world("two-services", "two services that reserve or refuse, with crashes", two_services)
        .world("failing", "a service that fails to carry out decisions, with operators", failing)
        .world("expiring", "reservations that expire", expiring)
        .world("tombstones", "more finished transactions than tombstones", tombstones)
        .world("new-disk", new_disk::VARIES, new_disk::setup::<new_disk::Tcc>)
        .liveness("settles", "one transaction, with lost messages and crashes", settles)
        .simulated(TccSpec::sampled)
}

/// The basic protocol: one transaction over two services, which must both confirm or both cancel.
fn two_services(level: Level) -> (TccSpec, Limits) {
    (TccSpec::new(2, 1), Limits::faults(by_level(level, 2, 3, 4), 2, by_level(level, 1, 1, 2)))
}

/// Confirms and cancels may fail. Covers retries, stuck transactions, and what operators can do about them.
fn failing(level: Level) -> (TccSpec, Limits) {
    let spec = TccSpec { fails: true, operates: true, ..TccSpec::new(by_level(level, 1, 2, 2), 1) };
    (spec, Limits::faults(by_level(level, 2, 2, 3), by_level(level, 2, 1, 2), by_level(level, 1, 0, 1)))
}

/// Reservations may expire, so a confirm can arrive too late. Checks that this is reported as damage.
fn expiring(level: Level) -> (TccSpec, Limits) {
    let spec = TccSpec { refuses: false, ..TccSpec::new(by_level(level, 1, 2, 2), 1) };
    (
        spec.with_lapses(),
        Limits::faults(by_level(level, 2, 2, 3), by_level(level, 2, 1, 2), by_level(level, 1, 0, 1)),
    )
}

/// A service keeps only one tombstone, so the second finished transaction raises its low watermark. Checks
/// that a delayed try is still not executed.
fn tombstones(level: Level) -> (TccSpec, Limits) {
    let spec = TccSpec { refuses: false, ..TccSpec::new(1, by_level(level, 2, 2, 3)) };
    let spec = spec.configured(|config| config.commit.max_tombstones = 1);
    (spec, Limits::faults(by_level(level, 2, 2, 3), by_level(level, 0, 1, 1), by_level(level, 0, 0, 1)))
}

/// The liveness world: once the faults stop, the transaction finishes and nothing stays reserved.
fn settles(level: Level) -> (TccSpec, Limits) {
    let spec = TccSpec { refuses: false, ..TccSpec::new(by_level(level, 1, 1, 2), 1) };
    (spec, Limits::faults(2, by_level(level, 1, 2, 1), 0))
}
