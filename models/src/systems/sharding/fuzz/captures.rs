//! What a node retains for the backups that run: their snapshots, and the bytes that a reader has not acknowledged.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::id::GroupId;
use quorate::internal::sharding::{Captures, Spool, Timing};
use quorate::time::Time;
use quorate_check::fuzz::Outcome;
use quorate_check::spec::ensure;

const RETAINED: &str = "a backup that renews its snapshots retains them";
const RELEASED: &str = "a backup has no snapshots after its end, or after a long silence";
const ADMITTED: &str = "a backup is refused only while four others run";
const FETCHED: &str = "a fetch returns the bytes at its offset, however often it is repeated";

const BACKUPS: u8 = 6;
const RUNNING_MAX: usize = 4;
const GROUP: GroupId = GroupId(1);
/// With the default intervals, a backup that was silent for this long may be displaced.
const LEASE: Duration = Duration::from_secs(8);
/// After this silence its snapshots expire.
const RETENTION: Duration = Duration::from_secs(60);

/// Each byte is a call of one of several backups, or lets time pass.
#[inline]
pub(super) fn captures(bytes: &[u8]) -> Outcome {
    let timing = Timing::default();
    let mut captures = Captures::default();
    let mut now = Time::ZERO;
    // The snapshot of each backup that may have one, and the time of its last call.
    let mut expected = BTreeMap::<u64, (usize, Time)>::new();
    for (snapshot, byte) in bytes.iter().enumerate() {
        let backup = u64::from(byte / 8 % BACKUPS);
        let is_running = |heard: Time| now.since(heard) < LEASE;
        match byte % 8 {
            0 => {
                captures.end(backup);
                expected.remove(&backup);
            }
            1 => {
                now = now.after(Duration::from_secs(u64::from(byte / 8)));
                captures.expire(now);
                expected.retain(|_, (_, heard)| now.since(*heard) < RETENTION);
            }
            // A backup asks each replica for a snapshot only once.
            2..=4 if !expected.contains_key(&backup) => {
                if captures.insert(backup, GROUP, snapshot, &timing, now) {
                    expected.insert(backup, (snapshot, now));
                } else {
                    let running = expected.values().filter(|(_, heard)| is_running(*heard));
                    ensure(running.count() >= RUNNING_MAX, ADMITTED)?;
                }
            }
            _ => {
                let found = captures.renew(backup, now).and_then(|snapshots| snapshots.get(&GROUP).copied());
                match expected.remove(&backup) {
                    None => ensure(found.is_none(), RELEASED)?,
                    Some((_, heard)) if found.is_none() => ensure(!is_running(heard), RETAINED)?,
                    Some((own, _)) => ensure(found == Some(own), RETAINED)?,
                }
                expected.extend(found.map(|own| (backup, (own, now))));
            }
        }
    }
    Ok(bytes.len() as u64)
}

/// Each byte is a fetch, whose answer may be lost. A copy of an earlier fetch may arrive late.
#[inline]
pub(super) fn spool(bytes: &[u8]) -> Outcome {
    let snapshot: Vec<u8> = (0..=u8::MAX).collect();
    let mut pieces = snapshot.chunks(7);
    let mut spool = Spool::default();
    let mut received = 0_usize;
    for byte in bytes {
        let is_late = byte % 4 == 0;
        let is_lost = byte % 4 == 1;
        let limit = usize::from(byte / 16) + 1;
        let offset = if is_late { received.saturating_sub(limit) } else { received };
        let encode = || Some(pieces.next().unwrap_or_default().to_vec());
        let Some(fetched) = spool.fetch(offset as u64, limit, encode) else {
            ensure(is_late, FETCHED)?;
            continue;
        };
        let rest = &snapshot[offset..];
        let is_right = rest.starts_with(&fetched) && fetched.is_empty() == rest.is_empty();
        ensure(is_right && fetched.len() <= limit, FETCHED)?;
        if !is_late && !is_lost {
            received += fetched.len();
        }
    }
    Ok(bytes.len() as u64)
}
