//! Fuzzes the parts of admission control that `Policy` does not use, each against its documented rules.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate::resilience::adaptive::{self, AdaptiveLimit, Signal};
use quorate::resilience::backpressure::{Buffer, Overflow, Pushed};
use quorate::resilience::breaker::{Breaker, State, UntrackedConfig};
use quorate::resilience::bulkhead::{self, Admission, Bulkhead, Event};
use quorate::resilience::rate_limit::{KeyedRateLimiter, Quota, RateLimiter, Refusal};
use quorate::resilience::{Outcome as CallOutcome, Token};
use quorate::time::{Delay, Time};
use quorate_check::fuzz::{Outcome, one_of};
use quorate_check::spec::ensure;

/// The first byte selects the part, the second configures it, and each further two are an operation.
///
/// # Errors
/// The violated property.
pub fn parts(bytes: &[u8]) -> Outcome {
    one_of(bytes, &[adaptive, keyed, untracked, bulkhead, buffer])
}

fn split(bytes: &[u8]) -> (u32, impl Iterator<Item = (u32, u32)>) {
    let (setup, rest) = bytes.split_first().unwrap_or((&0, &[]));
    (u32::from(*setup), rest.as_chunks::<2>().0.iter().map(|pair| (pair[0].into(), pair[1].into())))
}

fn millis(count: u32) -> Duration {
    Duration::from_millis(count.into())
}

fn adaptive(bytes: &[u8]) -> Outcome {
    let (setup, operations) = split(bytes);
    let mut config = adaptive::Config::default();
    config.min = 1 + setup % 4;
    config.initial = config.min + setup / 4 % 8;
    let max_calls = config.initial + setup / 32;
    let mut limit = AdaptiveLimit::new(config, max_calls).map_err(|error| error.to_string())?;
    let mut now = Time::ZERO;
    let mut changes = 0;
    for (kind, latency) in operations {
        let signal = match kind % 8 {
            0 => Signal::Overloaded,
            1 => Signal::Unsuccessful,
            _ => Signal::Succeeded,
        };
        let began = now;
        now = now.after(millis(latency));
        let before = limit.limit();
        // Record the same signal up to eight times, which is half a round, so that short inputs complete
        // rounds too.
        (0..=kind / 32).for_each(|_| limit.record(signal, 1 + kind / 8 % 4 * 3, began, now));
        let after = limit.limit();
        ensure((config.min..=max_calls).contains(&after), "the limit stays between min and max_calls")?;
        ensure(after <= before + 1, "a round raises the limit by at most one")?;
        ensure(4 * after + 3 >= 3 * before, "a round lowers the limit by at most a quarter")?;
        changes += u64::from(after != before);
    }
    Ok(changes)
}

/// Compares a `KeyedRateLimiter` with a reference that has a plain limiter for each key and never evicts one.
fn keyed(bytes: &[u8]) -> Outcome {
    let quota_of =
        |number: u32| Quota::new(1, millis(1 + number % 4), 1 + number / 4 % 4).map_err(|it| it.to_string());
    let (setup, operations) = split(bytes);
    let mut quota = quota_of(setup)?;
    let max_keys = 1 + setup as usize / 64;
    let mut keyed = KeyedRateLimiter::new(quota, max_keys).map_err(|error| error.to_string())?;
    let mut reference = BTreeMap::<u32, RateLimiter>::new();
    let mut now = Time::ZERO;
    let mut admitted = 0;
    for (kind, number) in operations {
        now = now.after(millis(kind / 64));
        if kind % 16 == 0 {
            quota = quota_of(number)?;
            keyed.set_quota(quota, now);
            reference.values_mut().for_each(|limiter| limiter.set_quota(quota, now));
            continue;
        }
        let key = number % 8;
        let cells = 1 + number / 64;
        let result = keyed.check(&key, cells, now);
        if result == Err(Refusal::TooManyKeys) {
            let active = reference.values().filter(|limiter| limiter.available(now) < quota.burst());
            ensure(active.count() >= max_keys, "a new key is refused only if no retained key is idle")?;
            continue;
        }
        let expected = reference.entry(key).or_insert_with(|| RateLimiter::new(quota)).check(cells, now);
        ensure(result == expected.map(drop), "each key has the limit of a limiter of its own")?;
        ensure(keyed.keys() <= max_keys, "at most max_keys are retained")?;
        admitted += u64::from(result.is_ok());
    }
    Ok(admitted)
}

fn untracked(bytes: &[u8]) -> Outcome {
    let (setup, operations) = split(bytes);
    let limit = 1 + setup % 8;
    let mut config = UntrackedConfig::consecutive(limit);
    config.open_for = Delay::exactly(millis(100));
    let mut breaker = Breaker::untracked(config).map_err(|error| error.to_string())?;
    let mut now = Time::ZERO;
    let mut consecutive = 0;
    let mut openings = 0;
    for (kind, number) in operations {
        now = now.after(millis(number));
        let has_failed = kind % 4 != 0;
        if breaker.state() == State::Closed {
            let calls = 1 + kind / 64;
            consecutive = if has_failed { consecutive + calls } else { 0 };
            let opens = breaker.record(calls, has_failed, || now, |_| 0).is_some();
            ensure(
                opens == (consecutive >= limit),
                "a breaker opens exactly after its consecutive failures",
            )?;
            openings += u64::from(opens);
        } else if let Ok(token) = breaker.acquire(now, |_| 0) {
            consecutive = 0;
            let outcome = if has_failed { CallOutcome::Failed } else { CallOutcome::Succeeded };
            breaker.finish(token, outcome, now, |_| 0).map_err(|error| error.to_string())?;
        }
        breaker.check()?;
    }
    Ok(openings)
}

fn bulkhead(bytes: &[u8]) -> Outcome {
    let (setup, operations) = split(bytes);
    let config = bulkhead::Config { max_calls: 1 + setup % 3, max_waiting: setup / 64 };
    let mut bulkhead = Bulkhead::new(config).map_err(|error| error.to_string())?;
    let mut running = Vec::<Token>::new();
    let mut waiting = VecDeque::<(Token, Time)>::new();
    let mut now = Time::ZERO;
    let mut ended = 0;
    for (kind, number) in operations {
        now = now.after(millis(kind / 64));
        if kind % 3 == 0 && !running.is_empty() {
            let token = running.remove(number as usize % running.len());
            bulkhead.finish(token.clone()).map_err(|error| error.to_string())?;
            ensure(bulkhead.finish(token).is_err(), "a token ends once")?;
            ended += 1;
        } else {
            let max_wait = millis(number % 8);
            match bulkhead.acquire(max_wait, now) {
                Ok(Admission::Running(token)) => running.push(token),
                Ok(Admission::Waiting(token)) => waiting.push_back((token, now.after(max_wait))),
                Err(_) => ensure(running.len() == config.max_calls as usize, "only a full bulkhead refuses")?,
            }
        }
        while let Some(event) = bulkhead.poll(now) {
            match event {
                Event::Started(token) => {
                    ensure(
                        waiting.pop_front().is_some_and(|it| it.0 == token),
                        "calls start in their order",
                    )?;
                    running.push(token);
                }
                Event::TimedOut(token) => waiting.retain(|(other, due)| *other != token || *due > now),
            }
        }
        ensure(waiting.iter().all(|(_, due)| *due > now), "no call waits beyond its time")?;
        ensure(
            (bulkhead.running(), bulkhead.waiting()) == (running.len(), waiting.len()),
            "no call is lost",
        )?;
        ensure(running.len() <= config.max_calls as usize, "at most max_calls run")?;
    }
    Ok(ended)
}

fn buffer(bytes: &[u8]) -> Outcome {
    let (setup, operations) = split(bytes);
    let overflows = [Overflow::Block, Overflow::DropOldest, Overflow::DropNewest, Overflow::Refuse];
    let max_items = 1 + setup as usize / 64;
    let mut buffer =
        Buffer::new(max_items, overflows[setup as usize % 4]).map_err(|error| error.to_string())?;
    // The reference model: the items that were pushed, and have been neither popped nor handed back to the
    // producer.
    let mut pending = VecDeque::new();
    let mut consumed = 0;
    for (item, (kind, _)) in operations.enumerate() {
        if kind % 3 == 0 {
            ensure(buffer.pop() == pending.pop_front(), "the consumer receives each stored item, in order")?;
            consumed += 1;
            continue;
        }
        pending.push_back(item);
        if let Pushed::Dropped(lost) | Pushed::Blocked(lost) | Pushed::Refused(lost) = buffer.push(item) {
            ensure(pending.len() > max_items, "only a full buffer returns an item")?;
            pending.retain(|item| *item != lost);
        }
        ensure(pending.len() + buffer.room() == max_items, "a buffer holds at most max_items")?;
    }
    Ok(consumed)
}
