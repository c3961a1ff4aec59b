//! Fuzzing of the small parts that drivers call outside of machines, each against its contract.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use quorate::coordination::UnixMillis;
use quorate::coordination::ids::{IdConfig, IdError, Minter, Snowflake};
use quorate::id::{GroupId, NodeId};
use quorate::internal::coordination::{Dispenser, WorkerMark};
use quorate::internal::replicated::{Content, Letter, Parcels, SnapshotTurns, WriterCount};
use quorate::replicated::Message;
use quorate::resilience::{self, policy::Shedder};
use quorate::sharding::{Key, KeyRange, SLOTS, slot_of};
use quorate::time::Time;
use quorate_check::fuzz::{Outcome, one_of};
use quorate_check::spec::ensure;

/// The first byte selects the part.
///
/// # Errors
/// The violated property.
#[inline]
pub fn driver_parts(bytes: &[u8]) -> Outcome {
    one_of(bytes, &[local_ids, shedder, last_key, hash_slots, parcels, writer_count, snapshot_turns])
}

/// A generator with a local mark restarts, and its clock jumps. Its ids ascend, and its callers are answered in order.
fn local_ids(bytes: &[u8]) -> Outcome {
    const WORKER: u64 = 3;
    let config = IdConfig::default();
    let minter = Minter::new(config).map_err(|error| error.to_string())?;
    let new_mark = |worker| WorkerMark::new(&config, worker).map_err(|error| error.to_string());
    let mut mark = new_mark(WORKER)?;
    let mut dispenser = Dispenser::new(minter.clone());
    let mut now = UnixMillis(config.layout.epoch.0 + 1_000_000);
    let mut waiting = VecDeque::new();
    let mut ids = Vec::<Snowflake>::new();
    for (caller, &[act, amount]) in bytes.as_chunks().0.iter().enumerate().take(100) {
        match act % 10 {
            0 => now.0 += u64::from(amount) * 50,
            1 => now.0 -= u64::from(amount) * 30,
            2 => {
                ensure(dispenser.close() == std::mem::take(&mut waiting), "closing returns all callers")?;
                ensure(dispenser.is_closed() && dispenser.wait(caller).is_err(), "no caller waits in vain")?;
                mark = WorkerMark::from_bytes(&mark.to_bytes()).ok_or("a mark is unreadable")?;
                let worker = u64::from(amount % 4);
                let is_accepted = mark.check_same(&new_mark(worker)?).is_ok();
                ensure(is_accepted == (worker == WORKER), "only its own worker may use a mark")?;
                if amount > 200 {
                    mark.raise_to_floor(&config, now).map_err(|error| error.to_string())?;
                }
                dispenser = Dispenser::new(minter.clone());
            }
            3..=5 if dispenser.is_reserving() => {
                let result = match amount {
                    0..32 => Err(IdError::Io("the disk has failed".into())),
                    _ => mark.reserve(dispenser.minter(), now).map(Some),
                };
                let mut is_in_order = true;
                dispenser.on_reserved(result, now, |caller, id| {
                    is_in_order &= waiting.pop_front() == Some(caller);
                    ids.extend(id.ok());
                });
                ensure(is_in_order, "callers are answered in order")?;
            }
            _ => {
                if let Some(id) = dispenser.mint(now) {
                    ensure(waiting.is_empty(), "no caller overtakes a waiting one")?;
                    ids.push(id);
                } else {
                    ensure(dispenser.wait(caller).is_ok(), "an open dispenser accepts callers")?;
                    waiting.push_back(caller);
                }
                dispenser.start_reserving(now);
            }
        }
        ensure(waiting.is_empty() || dispenser.is_reserving(), "a waiting caller has a reservation")?;
    }
    ensure(ids.is_sorted_by(|a, b| a < b), "ids ascend across restarts")?;
    ensure(ids.iter().all(|id| config.layout.parts(*id).worker == WORKER), "an id names its worker")?;
    Ok(ids.len() as u64)
}

/// The shedder excuses only a timeout of an attempt that the caller's deadline has shortened.
fn shedder(bytes: &[u8]) -> Outcome {
    use resilience::Outcome::{Cancelled, Failed, Ignored, Succeeded};
    let full = Duration::from_millis(255);
    let mut shedder = Shedder::default();
    let attempts = bytes.as_chunks().0;
    for &[outcome, took, given] in attempts {
        let outcome = [Succeeded, Failed, Ignored, Cancelled][usize::from(outcome % 4)];
        let [took, given] = [took, given].map(|millis| Duration::from_millis(millis.into()));
        let is_timeout = outcome == Failed && took * 2 >= given;
        let judged = shedder.judge(outcome, took, given, full);
        let is_excused = is_timeout && given < full && judged == Ignored;
        ensure(judged == outcome || is_excused, "only a shortened attempt is excused")?;
        ensure(!is_timeout || given * 2 >= full || is_excused, "a much shortened attempt is no failure")?;
    }
    Ok(attempts.len() as u64)
}

/// The last key of a range is the highest that a search through all short keys finds.
fn last_key(bytes: &[u8]) -> Outcome {
    // Bounds use the first four. So the byte below that of a bound is among these too.
    const BYTES: [u8; 6] = [0, 1, 2, 255, 254, 3];
    let Some(&[max_len, start_len, end_len, ref letters @ ..]) = bytes.first_chunk::<9>() else {
        return Ok(0);
    };
    let letters = letters.map(|letter| BYTES[usize::from(letter % 4)]);
    let start = Key::ordered(&letters[..usize::from(start_len % 4)]);
    let end = letters[3..].get(..usize::from(end_len % 5)).map(Key::ordered);
    let range = KeyRange { start, end };
    let max_len = usize::from(max_len % 3);
    let keys = BYTES.iter().flat_map(|a| BYTES.iter().flat_map(|b| [vec![], vec![*a], vec![*a, *b]]));
    let expected =
        keys.filter(|key| key.len() <= max_len).map(Key::ordered).filter(|key| range.contains(key));
    ensure(range.last(max_len) == expected.max(), "the last key is the highest short key of its range")?;
    Ok(1)
}

/// A name has the slot that the specification of Redis Cluster gives it.
fn hash_slots(bytes: &[u8]) -> Outcome {
    let name: String =
        bytes.iter().take(12).map(|byte| ['{', '}', 'a', 'b', 'c'][usize::from(byte % 5)]).collect();
    let tag = name.split_once('{').and_then(|(_, rest)| rest.split_once('}')).map(|(tag, _)| tag);
    let hashed = tag.filter(|tag| !tag.is_empty()).unwrap_or(&name);
    let shift = |crc: u16, _| if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
    let crc = hashed.bytes().fold(0, |crc, byte| (0..8).fold(crc ^ (u16::from(byte) << 8), shift));
    ensure(slot_of(name.as_bytes()) == crc % SLOTS, "the slot is the CRC16 of the hash tag")?;
    ensure(Key::slot(&name).slot_parts() == (crc % SLOTS, name.as_bytes()), "a key has its slot and name")?;
    Ok(1)
}

/// Each letter leaves once, for its receiver, with its urgency, and in order.
fn parcels(bytes: &[u8]) -> Outcome {
    let mut parcels = Parcels::default();
    let mut expected = BTreeMap::<_, Vec<Letter>>::new();
    for (number, byte) in (0..600).zip(bytes) {
        let to = NodeId((byte % 2).into());
        let is_urgent = *byte >= 64;
        let letter =
            Letter { group: GroupId((byte % 3).into()), origin: None, message: Message::Room(number) };
        expected.entry((to, is_urgent)).or_default().push(letter.clone());
        parcels.add(to, letter, is_urgent);
    }
    let mut sent = BTreeMap::<_, Vec<Letter>>::new();
    while let Some((to, batch, is_urgent)) = parcels.pop() {
        for parcel in batch {
            let Content::Letters(letters) = parcel.1 else { return Err("a letter became a note".into()) };
            ensure(is_urgent || letters.len() == 1, "a bulk letter travels alone")?;
            sent.entry((to, is_urgent)).or_default().extend(letters);
        }
    }
    ensure(sent == expected, "each letter is sent once, in order")?;
    Ok(sent.len() as u64)
}

/// The groups that write share one cache: their parts together never exceed it.
fn writer_count(bytes: &[u8]) -> Outcome {
    const GROUPS: u8 = 6;
    let mut writer_count = WriterCount::new(None);
    let mut busy = BTreeSet::new();
    for byte in bytes {
        let group = GroupId((byte % GROUPS).into());
        if *byte < 200 {
            let is_first = busy.insert(group);
            let divisor = writer_count.on_batch(group);
            ensure(divisor.is_some() == is_first, "a group gets its part with its first batch")?;
            let least = divisor.unwrap_or(usize::MAX).min(writer_count.writers());
            ensure(least >= busy.len(), "each writer is counted")?;
        } else {
            let survey = writer_count.survey(GROUPS.into(), Some((*byte).into()));
            let sharers = if busy.contains(&group) { busy.len() } else { GROUPS.into() };
            ensure((sharers..2 * sharers).contains(&survey.sharers(group)), "a part is fair within a half")?;
            ensure(!survey.is_paced || busy.len() > 1, "a single writer is not paced")?;
            busy.clear();
        }
    }
    Ok(bytes.len() as u64)
}

/// The chunks of the snapshots of all groups take turns, and use at most a quarter of the time.
fn snapshot_turns(bytes: &[u8]) -> Outcome {
    let mut turns = SnapshotTurns::default();
    let mut now = Time(0);
    let mut free_at = now;
    let chunks = bytes.as_chunks().0;
    for &[pause, chunk] in chunks {
        now = now.after(Duration::from_millis(pause.into()));
        let chunk = Duration::from_millis((chunk % 64).into());
        let begins = now.after(turns.reserve(chunk, now));
        ensure(begins == now.max(free_at), "a turn begins as soon as the previous one has ended")?;
        free_at = begins.after(4 * chunk);
    }
    Ok(chunks.len() as u64)
}
