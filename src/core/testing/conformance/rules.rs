//! The rules of the conformance suite, with one test for each. A driver does not fail just for being slow,
//! because the only deadline is the generous [`PATIENCE`].

use core::time::Duration;

use super::Observation::{self, Admitted, Drew, Expired, Loaded, Mark, Received, Started};
use super::probe::{self, ADAPTED, CELL, DRAW, ELAPSED, LOG, REFUSED, UNADAPTED, WITH_ORIGIN};
use super::{Disk, Driver, NODES, Probe};
use crate::durable::Record;
use crate::id::NodeId;
use crate::machine::Release::{self, AfterPersist, Immediate};
use crate::machine::{Effect, EffectOf};
use crate::time::Delay;

const ONE: NodeId = NODES[0];
const TWO: NodeId = NODES[1];
/// How long to wait for a notice that must arrive.
const PATIENCE: Duration = Duration::from_secs(60);
/// How long to wait for a notice that must not arrive, or may be lost.
const MOMENT: Duration = Duration::from_millis(50);

type Outcome = Result<(), String>;
type Test = fn(&mut dyn Driver) -> Outcome;

pub(super) const ALL: &[(&str, Test)] = &[
    ("a node does not sleep while an output is ready", stays_awake),
    ("requests and notices keep their order", order),
    ("a notice waits for the records before it", notices_wait),
    ("an immediate effect does not wait for the disk", immediate_effects),
    ("a message waits for the records before it", messages_wait),
    ("a message to the node itself waits for the records before it", loopback),
    ("a load returns the records before it", loads),
    ("a write does not overtake a load", writes_follow_loads),
    ("a timer expires once, and not early", timers),
    ("a cancelled or replaced timer does not expire", cancelled_timers),
    ("acknowledged records survive a crash", recovery),
    ("no effect follows a failed write", failed_write),
    ("messages reach a peer that has restarted", reconnects),
    ("admit_message sees the current origin of the sender", origins),
    ("a message that is not admitted is not stepped", admission),
    ("for_peer adapts each message to the capabilities of its receiver", adaptation),
    ("each node and each start draws other random numbers", random_numbers),
    ("the clock is read after an input has arrived", fresh_clock),
];

pub(super) fn run(driver: &mut dyn Driver, test: Test) -> Outcome {
    NODES.into_iter().for_each(|node| driver.start(node));
    let started = NODES.into_iter().try_for_each(|node| expect(driver, node, &Started(None, Vec::new())));
    let outcome = started.and_then(|()| test(driver));
    NODES.into_iter().for_each(|node| driver.crash(node));
    outcome
}

fn stays_awake(driver: &mut dyn Driver) -> Outcome {
    // No timer is set and no message arrives. So a driver that goes to sleep after the write, without
    // checking for released outputs, never delivers the notice.
    driver.request(ONE, vec![put(1), mark(1, AfterPersist)]);
    expect(driver, ONE, &Mark(1))
}

fn order(driver: &mut dyn Driver) -> Outcome {
    for pair in 0..32 {
        driver.request(ONE, vec![mark(2 * pair, AfterPersist), put(pair), mark(2 * pair + 1, AfterPersist)]);
    }
    (0..64).try_for_each(|number| expect(driver, ONE, &Mark(number)))?;
    expect_nothing(driver, ONE)
}

fn notices_wait(driver: &mut dyn Driver) -> Outcome {
    driver.set_disk(ONE, Disk::Paused);
    driver.request(ONE, vec![put(1), mark(1, AfterPersist)]);
    // This second step writes nothing, but its notice must still wait for the record of the first.
    driver.request(ONE, vec![mark(2, AfterPersist)]);
    expect_nothing(driver, ONE)?;
    driver.set_disk(ONE, Disk::Working);
    expect(driver, ONE, &Mark(1))?;
    expect(driver, ONE, &Mark(2))
}

fn immediate_effects(driver: &mut dyn Driver) -> Outcome {
    if driver.waits_for_disk() {
        driver.request(ONE, vec![put(1), mark(2, Immediate)]);
        expect(driver, ONE, &Mark(2))?;
        return transmit(driver, 0, Immediate);
    }
    driver.set_disk(ONE, Disk::Paused);
    driver.request(ONE, vec![put(1), mark(1, AfterPersist), mark(2, Immediate)]);
    let outcome = expect(driver, ONE, &Mark(2)).and_then(|()| transmit(driver, 0, Immediate));
    outcome
        .map_err(|found| found + ". If the loop waits on purpose, return true from `Driver::waits_for_disk`")
}

fn messages_wait(driver: &mut dyn Driver) -> Outcome {
    // Establish the connection first. Otherwise a message that is wrongly sent before the write completes
    // could be lost while connecting, and we would miss the violation.
    (0..2).try_for_each(|message| transmit(driver, message, AfterPersist))?;
    driver.set_disk(ONE, Disk::Paused);
    driver.request(ONE, vec![put(1), send(TWO, 4, AfterPersist), send(TWO, 5, AfterPersist)]);
    if driver.waits_for_disk() {
        while let Some(found) = driver.next_notice(TWO, MOMENT) {
            if !matches!(found, Received(ONE, 0..2)) {
                return Err(format!("{TWO}: expected only late copies, found {found:?}"));
            }
        }
    } else {
        (2..4).try_for_each(|message| transmit(driver, message, Immediate))?;
    }
    driver.set_disk(ONE, Disk::Working);
    transmit(driver, 6, AfterPersist)
}

fn loopback(driver: &mut dyn Driver) -> Outcome {
    driver.set_disk(ONE, Disk::Paused);
    driver.request(ONE, vec![put(1), send(ONE, 1, Immediate)]);
    expect_nothing(driver, ONE)?;
    driver.set_disk(ONE, Disk::Working);
    expect(driver, ONE, &Received(ONE, 1))
}

fn loads(driver: &mut dyn Driver) -> Outcome {
    driver.set_disk(ONE, Disk::Paused);
    driver.request(ONE, (1..=4).map(append).chain([Effect::Load { log: LOG, from: 2, upto: 3 }]).collect());
    expect_nothing(driver, ONE)?;
    driver.set_disk(ONE, Disk::Working);
    match driver.next_notice(ONE, PATIENCE) {
        Some(Loaded(2, entries)) if entries == [20] || entries == [20, 30] => {}
        found => return Err(format!("expected entry 2, or entries 2 and 3, found {found:?}")),
    }
    // A load may be short, so the one above also passes a driver that reads `from..upto`. With a single
    // entry, that driver returns nothing.
    driver.request(ONE, vec![Effect::Load { log: LOG, from: 3, upto: 3 }]);
    expect(driver, ONE, &Loaded(3, vec![30]))
        .map_err(|found| found + ". A load includes its last index: read `from..=upto`")?;
    driver.request(ONE, vec![Effect::Load { log: LOG, from: 5, upto: 9 }]);
    expect(driver, ONE, &Loaded(5, Vec::new()))
}

fn writes_follow_loads(driver: &mut dyn Driver) -> Outcome {
    // Wait until the entry is durable. A load that had to wait for it would leave only after the whole
    // batch, and that batch could include the truncation.
    driver.request(ONE, vec![append(1), mark(1, AfterPersist)]);
    expect(driver, ONE, &Mark(1))?;
    let truncate = Effect::Persist(Record::Truncate { log: LOG, from: 1 });
    driver.request(ONE, vec![Effect::Load { log: LOG, from: 1, upto: 1 }, truncate]);
    expect(driver, ONE, &Loaded(1, vec![10]))
        .map_err(|found| found + ". Pass loads and writes to the store in the order of their actions")
}

fn timers(driver: &mut dyn Driver) -> Outcome {
    if !driver.waits_for_disk() {
        driver.set_disk(ONE, Disk::Paused);
    }
    driver.request(ONE, vec![put(1), set_timer(1, MOMENT)]);
    expect_expiry(driver, 1)
}

fn cancelled_timers(driver: &mut dyn Driver) -> Outcome {
    let soon = MOMENT / 10;
    driver.request(
        ONE,
        vec![set_timer(1, soon), set_timer(2, soon), Effect::CancelTimer(1), set_timer(2, MOMENT)],
    );
    expect_expiry(driver, 2)
}

fn recovery(driver: &mut dyn Driver) -> Outcome {
    let cuts = [Record::Truncate { log: LOG, from: 4 }, Record::Discard { log: LOG, upto: 1 }];
    driver.request(ONE, (1..=5).map(append).chain(cuts.map(Effect::Persist)).collect());
    for (record, cell) in [(put(2), Some(2)), (Effect::Persist(Record::Remove { cell: CELL }), None)] {
        driver.request(ONE, vec![put(1), record, mark(1, AfterPersist)]);
        expect(driver, ONE, &Mark(1))?;
        restart(driver, ONE, &Started(cell, vec![(2, 20), (3, 30)]))?;
    }
    Ok(())
}

fn failed_write(driver: &mut dyn Driver) -> Outcome {
    driver.set_disk(ONE, Disk::Failing);
    for value in [1, 2] {
        driver.request(ONE, vec![put(value), mark(value, AfterPersist), send(TWO, value, AfterPersist)]);
        NODES.into_iter().try_for_each(|node| expect_nothing(driver, node))?;
    }
    restart(driver, ONE, &Started(None, Vec::new()))
}

fn reconnects(driver: &mut dyn Driver) -> Outcome {
    (0..2).try_for_each(|message| transmit(driver, message, AfterPersist))?;
    restart(driver, TWO, &Started(None, Vec::new()))?;
    (2..4).try_for_each(|message| transmit(driver, message, AfterPersist))
}

fn origins(driver: &mut dyn Driver) -> Outcome {
    // Connect first, so that the origin changes while the connection is open. This catches a driver that
    // sends the origin only when it connects.
    transmit(driver, 0, AfterPersist)?;
    let origin = Some(probe::origin(true));
    repeat_until(driver, &[WITH_ORIGIN], AfterPersist, &Admitted(origin), 0)
}

fn admission(driver: &mut dyn Driver) -> Outcome {
    // A `REFUSED` message that is lost in the network proves nothing, so try several times.
    (1..=4).try_for_each(|round| {
        repeat_until(driver, &[REFUSED, 2 * round], AfterPersist, &Received(ONE, 2 * round), 2 * round)
    })
}

fn adaptation(driver: &mut dyn Driver) -> Outcome {
    // Until the sender has learnt the receiver's capabilities, `for_peer` turns the message into 0. Ignore
    // those, and retry until `ADAPTED` arrives.
    repeat_until(driver, &[UNADAPTED], AfterPersist, &Received(ONE, ADAPTED), 0)
}

fn random_numbers(driver: &mut dyn Driver) -> Outcome {
    let first = draw(driver, ONE)?;
    if first == draw(driver, TWO)? {
        return Err(format!("{ONE} and {TWO} both drew {first:?}"));
    }
    // This call waits for a moment, so that a driver that seeds from the clock gets a new seed after the
    // restart.
    expect_nothing(driver, ONE)?;
    restart(driver, ONE, &Started(None, Vec::new()))?;
    if first == draw(driver, ONE)? {
        return Err(format!("{ONE} drew {first:?} again after a restart: give each start a new seed"));
    }
    Ok(())
}

fn fresh_clock(driver: &mut dyn Driver) -> Outcome {
    driver.request(ONE, vec![mark(1, Immediate)]);
    expect(driver, ONE, &Mark(1))?;
    // Let time pass while `ONE` waits for an input. We use a timer of the other node for that, because a
    // driver in virtual time need not advance its clock while no timer is set.
    driver.request(TWO, vec![set_timer(1, 2 * MOMENT)]);
    match driver.next_notice(TWO, PATIENCE) {
        Some(Expired(1, _)) => {}
        found => return Err(format!("{TWO}: expected timer 1, found {found:?}")),
    }
    // Demand only half of the time, to allow for a coarse clock.
    driver.request(ONE, vec![mark(ELAPSED, Immediate)]);
    match driver.next_notice(ONE, PATIENCE) {
        Some(Mark(millis)) if Duration::from_millis(millis) >= MOMENT => Ok(()),
        Some(Mark(millis)) => Err(format!(
            "{ONE} saw {millis} ms between two requests that were {:?} apart: read the clock after waiting",
            2 * MOMENT
        )),
        found => Err(format!("{ONE}: expected a mark, found {found:?}")),
    }
}

fn draw(driver: &mut dyn Driver, node: NodeId) -> Result<[u32; 4], String> {
    driver.request(node, vec![send(node, DRAW, AfterPersist)]);
    match driver.next_notice(node, PATIENCE) {
        Some(Drew(numbers)) => Ok(numbers),
        found => Err(format!("{node}: expected random numbers, found {found:?}")),
    }
}

/// Sends `message` from `ONE` to `TWO` until it arrives. Messages with lower numbers are late duplicates and
/// are ignored. A message with a higher number was released too early, which is an error.
fn transmit(driver: &mut dyn Driver, message: u64, release: Release) -> Outcome {
    repeat_until(driver, &[message], release, &Received(ONE, message), message)
}

/// Resends `messages` from `ONE` to `TWO` until `TWO` reports `expected`. Received messages with a number up
/// to `ignored` are skipped, and any other notice is an error.
fn repeat_until(
    driver: &mut dyn Driver,
    messages: &[u64],
    release: Release,
    expected: &Observation,
    ignored: u64,
) -> Outcome {
    for _ in 0..PATIENCE.as_millis() / MOMENT.as_millis() {
        driver.request(ONE, messages.iter().map(|message| send(TWO, *message, release)).collect());
        while let Some(found) = driver.next_notice(TWO, MOMENT) {
            match found {
                _ if found == *expected => return Ok(()),
                Received(ONE, number) if number <= ignored => {}
                _ => return Err(format!("{TWO}: expected {expected:?}, found {found:?}")),
            }
        }
    }
    Err(format!("{TWO}: expected {expected:?}, but it never arrived"))
}

fn restart(driver: &mut dyn Driver, node: NodeId, expected: &Observation) -> Outcome {
    driver.crash(node);
    driver.start(node);
    expect(driver, node, expected)
}

fn expect(driver: &mut dyn Driver, node: NodeId, expected: &Observation) -> Outcome {
    match driver.next_notice(node, PATIENCE) {
        Some(found) if found == *expected => Ok(()),
        found => Err(format!("{node}: expected {expected:?}, found {found:?}")),
    }
}

fn expect_nothing(driver: &mut dyn Driver, node: NodeId) -> Outcome {
    driver
        .next_notice(node, MOMENT)
        .map_or(Ok(()), |found| Err(format!("{node}: expected no notice, found {found:?}")))
}

fn expect_expiry(driver: &mut dyn Driver, timer: u8) -> Outcome {
    match driver.next_notice(ONE, PATIENCE) {
        Some(Expired(found, after)) if found == timer && after >= MOMENT => expect_nothing(driver, ONE),
        found => Err(format!("expected timer {timer} after at least {MOMENT:?}, found {found:?}")),
    }
}

fn put(value: u64) -> EffectOf<Probe> {
    Effect::Persist(Record::Put { cell: CELL, value })
}

fn append(index: u64) -> EffectOf<Probe> {
    Effect::Persist(Record::append(LOG, index, index * 10))
}

fn mark(number: u64, release: Release) -> EffectOf<Probe> {
    Effect::Notify { notice: Mark(number), release }
}

fn send(to: NodeId, message: u64, release: Release) -> EffectOf<Probe> {
    Effect::Send { to, message, release }
}

fn set_timer(timer: u8, after: Duration) -> EffectOf<Probe> {
    Effect::SetTimer { timer, after: Delay::exactly(after) }
}
