//! Leaderless registers.

use quorate::id::RequestId;
use quorate::leaderless::{Config, Error, Launch, Notice, Registers, Request, Status};

use super::*;

type Table = Registers<String, Blob>;

const LIMIT: usize = 6944;
const KEY_LIMIT: usize = 992;

fn launch(me: NodeId, random: u64) -> Launch {
    Launch::new(me, Config::new(CLUSTER, NODES), random)
}

/// The longest keys precede the largest entries.
fn key(job: u64) -> String {
    format!("{:02}", job % 40).repeat(if job.is_multiple_of(2) { KEY_LIMIT / 2 } else { 1 })
}

fn put(key: String, value: Blob) -> Request<String, Blob> {
    Request::Put { id: RequestId(value.job), key, value }
}

/// Writes, and then rebuilds a member that has lost its disk.
fn write_and_rebuild(writes: u64, value: fn(u64, usize) -> Blob) -> Fleet<Table> {
    let mut fleet = Fleet::<Table>::new(3, launch);
    fleet.work(
        0..writes,
        |fleet, job| fleet.net.ask(fleet.node_for(job), put(key(job), value(job, LIMIT - key(job).len()))),
        |fleet, _, notice| {
            if let Notice::Written { id, result: Ok(()) } = notice {
                fleet.finish(id.0);
            }
        },
    );
    fleet.net.hosts.remove(&THREE);
    fleet.restart(THREE);
    fleet.net.ask(THREE, Request::Rebuild);
    fleet.wait_for(THREE, |table| table.status() == Status::Counting);
    for key in (0..40).map(key) {
        let tag = |id| fleet.machine(id).local(&key).map(|version| version.tag);
        assert_eq!(tag(THREE), tag(ONE).max(tag(TWO)));
    }
    fleet
}

#[test]
fn registers_compact_and_rebuild() {
    assert!(write_and_rebuild(1000, Blob::new).has_compacted(ONE));
}

#[test]
fn values_with_wrong_sizes_share_no_long_chunk() {
    write_and_rebuild(40, Blob::understated);
}

#[test]
fn an_entry_or_key_that_fits_no_chunk_is_refused() {
    let mut fleet = Fleet::<Table>::new(3, launch);
    let mut limit_of = |request| match fleet.answer(ONE, request) {
        Some(Notice::Written { result: Err(Error::TooLarge { limit, .. }), .. }) => Some(limit),
        _ => None,
    };
    assert_eq!(Blob::too_large(LIMIT).map(|value| limit_of(put(String::new(), value))), [Some(LIMIT); 3]);
    assert_eq!(limit_of(put("k".repeat(KEY_LIMIT + 1), Blob::new(0, 1))), Some(KEY_LIMIT));
}

#[test]
fn a_stored_longer_key_can_be_deleted() {
    let mut fleet = Fleet::<Table>::new(3, launch);
    let key = "k".repeat(2000);
    let requests = [put(key.clone(), Blob::new(0, 1)), Request::Delete { id: RequestId(1), key }];
    for (max_bytes, request) in [Some(100_000), None].into_iter().zip(requests) {
        fleet.net.max_fragmented_bytes = max_bytes;
        fleet.restart(ONE);
        fleet.net.ask(ONE, request);
        fleet.first(|_, _, notice| matches!(notice, Notice::Written { result: Ok(()), .. }).then_some(()));
    }
}

#[test]
fn registers_need_their_own_id() {
    assert_needs_its_own_id::<Table>(|me| launch(me, 1));
}
