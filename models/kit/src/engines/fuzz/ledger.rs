//! Fuzzes the ledger against a reference implementation, with arbitrary effects of a machine and arbitrary driver
//! actions.

mod reference;

use std::time::Duration;

use arbitrary::{Arbitrary, Result as Drawn, Unstructured};
use quorate::durable::Record;
use quorate::id::{CellId, LogId, NodeId};
use quorate::ledger::{Batch, Ledger, LedgerOf, Output, PendingEffect};
use quorate::machine::{Context, Effect, EffectOf, InputOf, Machine, Release};
use quorate::time::{Delay, Time};

use super::start::summarised;
use super::{Outcome, decode, decode_mutated};
use reference::{ReferenceLedger, ReferenceTimers};

const ME: NodeId = NodeId(1);
/// The maximum number of effects in one generated step.
const EFFECTS_MAX: usize = 6;
/// How many different timers the generated effects use.
const TIMERS: u8 = 6;

/// A dummy machine that only supplies the ledger's types, and is never stepped. Its records and outputs are
/// serial numbers, so that we can check their order.
#[derive(Clone, Debug)]
struct Numbered;

impl Machine for Numbered {
    type Config = ();
    type Message = u32;
    type Timer = u8;
    type Request = ();
    type Cell = u32;
    type Entry = u32;
    type Notice = u32;

    fn step(&mut self, _: InputOf<Self>, _: &mut impl Context<Self>) {}
}

/// An output that leaves the ledger.
type Out = Output<u32, u32>;

/// Drives a ledger as `bytes` determine. Its outputs with their order and time, its batches, its pending effects and
/// its expiring timers must be the same as in the reference ledger. Encoded and decoded, it must be the same ledger.
///
/// # Errors
/// The violated property.
pub fn ledger(bytes: &[u8]) -> Outcome {
    summarised::<LedgerOf<Numbered>, _>("fuzz::ledger", "the ledger agrees with a reference", || {
        let mut u = Unstructured::new(bytes);
        let mut driver = Driver::default();
        while !u.is_empty() {
            let Ok(act) = driver.arbitrary_action(&mut u) else { break };
            driver.act(&act).map_err(|what| format!("{what}, after {act:?}"))?;
            driver.compare().map_err(|what| format!("{what}, after {act:?}"))?;
        }
        driver.finish()?;
        Ok(driver.acts)
    })
}

/// Decodes a ledger, possibly after a few edits. A decoded ledger must be consistent, so that a driver can continue
/// with it. Needs the feature `arbitrary` of `quorate`.
///
/// # Errors
/// The violated property.
pub fn ledger_state(bytes: &[u8]) -> Outcome
where
    for<'a> Ledger<u32, u8, u32, u32, u32>: Arbitrary<'a>,
{
    summarised::<LedgerOf<Numbered>, _>("fuzz::ledger_state", "a decoded ledger is consistent", || {
        let Some(mut read) = decode_mutated::<LedgerOf<Numbered>>(bytes)? else { return Ok(0) };
        if matches!(read.pending().next(), Some(PendingEffect::Output(_))) {
            return Err(format!("an output waits for nothing: {read:?}"));
        }
        let names: Vec<u8> = read.timers().iter().map(|(timer, _)| timer).collect();
        if !names.is_sorted_by(|one, other| one < other) {
            return Err(format!("a timer is set twice: {read:?}"));
        }
        let mut left = 0;
        while read.next_output().is_some() {
            left += 1;
        }
        while read.expire(Time(u64::MAX)).is_some() {}
        let records = read.pending().filter(|held| matches!(held, PendingEffect::Record(_))).count();
        let outputs = read.pending().count() - records;
        // No batch can begin if nothing is pending, or if the ledger was encoded in the middle of a write, which
        // then never completes. Otherwise one batch must cover all pending records, and release all outputs.
        let Some(batch) = read.begin_batch(usize::MAX) else { return Ok(left + 1) };
        if batch.records() != records || read.batch().count() != records {
            return Err(format!("a batch of {} of {records} records", batch.records()));
        }
        read.complete(batch);
        let released = std::iter::from_fn(|| read.next_output()).count();
        if read.has_pending() || released != outputs {
            return Err(format!("{released} of {outputs} outputs left after the last record"));
        }
        Ok(left + released as u64 + 1)
    })
}

/// An action of the machine or of its driver.
#[derive(Debug)]
enum DriverAction {
    Step(Vec<EffectOf<Numbered>>, u32),
    Begin(usize),
    Complete,
    /// The write fails.
    Fail,
    /// Takes up to this many outputs.
    TakeOutputs(usize),
    Clock(u64),
    Expire,
    /// Calls `Context::choose`. The fields are the random number that the driver supplies, and the number of
    /// alternatives.
    Choose(u32, u32),
    /// Encodes and decodes the ledger.
    Reload,
}

#[derive(Debug)]
struct Driver {
    ledger: LedgerOf<Numbered>,
    batch: Option<Batch>,
    now: Time,
    serial: u32,
    reference: ReferenceLedger,
    timers: ReferenceTimers,
    acts: u64,
}

impl Default for Driver {
    fn default() -> Self {
        Self {
            ledger: Ledger::new(ME),
            batch: None,
            now: Time::ZERO,
            serial: 0,
            reference: ReferenceLedger::default(),
            timers: ReferenceTimers::default(),
            acts: 0,
        }
    }
}

impl Driver {
    fn arbitrary_action(&mut self, u: &mut Unstructured<'_>) -> Drawn<DriverAction> {
        Ok(match u.int_in_range(0..=31)? {
            0..=11 => {
                let effects = (0..u.int_in_range(0..=EFFECTS_MAX)?).map(|_| self.arbitrary_effect(u));
                DriverAction::Step(effects.collect::<Drawn<_>>()?, u.arbitrary()?)
            }
            12..=16 => DriverAction::Begin(if u.arbitrary()? { usize::MAX } else { u.int_in_range(0..=4)? }),
            17..=21 => DriverAction::Complete,
            22..=25 => DriverAction::TakeOutputs(u.int_in_range(0..=7)?),
            26 => DriverAction::Clock(u.arbitrary()?),
            27 | 28 => DriverAction::Expire,
            29 => DriverAction::Choose(u.arbitrary()?, u.arbitrary()?),
            30 => DriverAction::Reload,
            _ => DriverAction::Fail,
        })
    }

    fn arbitrary_effect(&mut self, u: &mut Unstructured<'_>) -> Drawn<EffectOf<Numbered>> {
        self.serial += 1;
        let serial = self.serial;
        let release = if u.arbitrary()? { Release::Immediate } else { Release::AfterPersist };
        Ok(match u.int_in_range(0..=12)? {
            0..=2 => Effect::Persist(Record::Put { cell: CellId(0), value: serial }),
            3 => Effect::Persist(Record::append(LogId(0), serial.into(), serial)),
            4..=6 => Effect::Send { to: NodeId(u.int_in_range(0..=3)?), message: serial, release },
            7 | 8 => Effect::Notify { notice: serial, release },
            9 => Effect::Load { log: LogId(0), from: serial.into(), upto: u.arbitrary()? },
            10 | 11 => {
                let nanos = |u: &mut Unstructured<'_>| {
                    Ok(Duration::from_nanos(if u.ratio(1, 8)? {
                        u.arbitrary()?
                    } else {
                        u.int_in_range(0..=15)?
                    }))
                };
                let (min, max) = (nanos(u)?, nanos(u)?);
                Effect::SetTimer { timer: u.int_in_range(0..=TIMERS - 1)?, after: Delay { min, max } }
            }
            _ => Effect::CancelTimer(u.int_in_range(0..=TIMERS - 1)?),
        })
    }

    fn act(&mut self, act: &DriverAction) -> Result<(), String> {
        self.acts += 1;
        match act {
            DriverAction::Step(effects, draw) => {
                let mut port = self.ledger.context(self.now, || *draw);
                for effect in effects {
                    Context::<Numbered>::emit(&mut port, effect.clone());
                    self.reference.emit(ME, effect);
                    self.timers.emit(self.now, effect, *draw);
                }
            }
            DriverAction::Begin(at_most) => self.begin(*at_most)?,
            DriverAction::Complete => {
                if let Some(batch) = self.batch.take() {
                    self.ledger.complete(batch);
                    self.reference.complete();
                }
            }
            DriverAction::Fail => drop(self.batch.take()),
            DriverAction::TakeOutputs(most) => {
                for _ in 0..*most {
                    let (found, expected) = (self.ledger.next_output(), self.reference.next_output());
                    if found != expected {
                        return Err(format!("{found:?} left instead of {expected:?}"));
                    }
                }
            }
            DriverAction::Clock(now) => self.now = Time(*now),
            DriverAction::Expire => {
                let (found, expected) = (self.ledger.expire(self.now), self.timers.expire(self.now));
                if found != expected {
                    return Err(format!("{found:?} expired instead of {expected:?}"));
                }
            }
            DriverAction::Choose(draw, upto) => {
                let chosen = Context::<Numbered>::choose(&mut self.ledger.context(self.now, || *draw), *upto);
                if chosen >= (*upto).max(1) {
                    return Err(format!("{chosen} was chosen of {upto}"));
                }
            }
            DriverAction::Reload => self.reload()?,
        }
        Ok(())
    }

    fn begin(&mut self, at_most: usize) -> Result<(), String> {
        let begun = self.ledger.begin_batch(at_most);
        let expected = self.reference.begin(at_most);
        let found = begun.as_ref().map_or_else(Vec::new, |batch| {
            let records: Vec<_> = self.ledger.batch().cloned().collect();
            if batch.records() == records.len() { records } else { Vec::new() }
        });
        if found != expected {
            return Err(format!("a batch of {found:?} instead of {expected:?}"));
        }
        self.batch = begun.or(self.batch.take());
        Ok(())
    }

    /// Encodes and decodes the ledger. It must continue as before, including a batch that is being written.
    fn reload(&mut self) -> Result<(), String> {
        let mut bytes = Vec::new();
        quorate::wire::encode(&self.ledger, usize::MAX, &mut bytes).map_err(|error| error.to_string())?;
        let read = decode::<LedgerOf<Numbered>>(&bytes)?.ok_or("the ledger cannot be decoded")?;
        if read != self.ledger {
            return Err("the ledger is not decoded to the same value".to_owned());
        }
        self.ledger = read;
        Ok(())
    }

    /// Compares everything that can be observed without changing the ledger.
    fn compare(&self) -> Result<(), String> {
        if !self.ledger.pending().eq(self.reference.waiting()) {
            let (found, expected): (Vec<_>, Vec<_>) =
                (self.ledger.pending().collect(), self.reference.waiting().collect());
            return Err(format!("{found:?} waits instead of {expected:?}"));
        }
        if self.ledger.has_pending() != self.reference.waiting().next().is_some() {
            return Err("`has_pending` contradicts `pending`".to_owned());
        }
        if !self.ledger.timers().iter().eq(self.timers.set())
            || self.ledger.next_due() != self.timers.next_due()
        {
            return Err(format!("{:?} are set instead of {:?}", self.ledger.timers(), self.timers));
        }
        let under_way = self.ledger.batch().count();
        if under_way != self.reference.batch_len() {
            return Err(format!(
                "{under_way} records are under way instead of {}",
                self.reference.batch_len()
            ));
        }
        Ok(())
    }

    /// Flushes everything at the end of a run. All outputs must then have left, unless a write has failed, in
    /// which case the outputs behind it must stay pending forever.
    fn finish(&mut self) -> Result<(), String> {
        self.act(&DriverAction::Complete)?;
        self.act(&DriverAction::Begin(usize::MAX))?;
        self.act(&DriverAction::Complete)?;
        self.act(&DriverAction::TakeOutputs(self.serial as usize + 1))?;
        self.compare()?;
        if self.ledger.has_pending() && self.ledger.batch().next().is_none() {
            return Err("something waits, and nothing is being written".to_owned());
        }
        Ok(())
    }
}
