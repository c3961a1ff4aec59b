//! A keyspace continues from the directory that `KeyspaceNode::open` of `8ab20df7` or `02338dec` created.
//!
//! The snapshot has keys, their history, a long lease with a key, and a lock that is held. The log after it has a
//! transaction, and a short lease with a key. That lease expires during the test.

use std::time::Duration;

use quorate::coordination::keyspace::{
    Compare, Get, KeyEvent, KeyRange, KeyValue, LeaseId, Put, Revision, Txn,
};
use quorate::driver::coordination::KeyspaceNode;
use quorate::raft::Index;
use serde::{Deserialize, Serialize};

use crate::fixture::{
    Fixture, NODES, Network, PATIENCE, SMALL_LOG_BYTES, force_snapshot, ok, stop, wait_until,
};
use crate::snapshots::replay_and_restore;

const LONG_TTL: Duration = Duration::from_secs(24 * 3600);
const SHORT_TTL: Duration = Duration::from_secs(2);

#[derive(Serialize, Deserialize)]
struct Client {
    long_lease: LeaseId,
    lock_key: String,
}

fn open(fixture: &Fixture) -> KeyspaceNode {
    KeyspaceNode::open(fixture.store(NODES[0])).unwrap().with_retry_timeout(PATIENCE)
}

fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap()
}

fn write(fixture: &Fixture) {
    let node = open(fixture);
    let cluster = node.service().health().cluster;
    ok(node.put("app/mode", "on"));
    ok(node.put("app/old", "unused"));
    ok(node.delete(KeyRange::key("app/old")));
    let long_lease = ok(node.grant(LONG_TTL));
    ok(node.execute(Put::new("app/long", "up").lease(long_lease)));
    let guard = ok(node.lock("reports").ttl(LONG_TTL));
    fixture.save_client_state(&Client { long_lease, lock_key: text(guard.key()).to_owned() });
    // The node stops first, so the guard cannot release its lock.
    stop(node.service());
    drop(guard);

    let mut setup = Network::new().service_setup(cluster, NODES[0], &NODES[..1]);
    setup.config.compact_after_bytes = SMALL_LOG_BYTES;
    let node = KeyspaceNode::start(setup, fixture.store(NODES[0])).unwrap();
    ok(node.status());
    force_snapshot(node.service(), || _ = ok(node.renew(long_lease)));
    stop(node.service());

    let node = open(fixture);
    let swap = Txn::new().when(Compare::modified_at("app/mode", Revision(2)));
    ok(node.txn(swap.then(Put::new("app/mode", "off"))));
    let short_lease = ok(node.grant(SHORT_TTL));
    ok(node.execute(Put::new("app/short", "up").lease(short_lease)));
    assert!(ok(node.get("app/short")).is_some());
    stop(node.service());
}

fn describe_entry(entry: &KeyValue) -> String {
    let (created, modified) = (entry.create_revision().0, entry.mod_revision().0);
    let (key, value) = (text(entry.key()), text(entry.value()));
    format!("{key}={value}, version {}, revisions {created} to {modified}", entry.version())
}

fn describe_event(event: &KeyEvent) -> String {
    let (revision, key) = (event.revision().0, text(event.entry.key()));
    if event.is_delete() {
        format!("{revision}: delete {key}")
    } else {
        format!("{revision}: {key}={}", text(event.entry.value()))
    }
}

#[test]
fn a_keyspace_continues_with_its_history_leases_and_lock() {
    replay_and_restore("8ab20df7/keyspace", write, assert_keyspace_continues);
}

#[test]
fn a_keyspace_of_0_1_4_continues() {
    replay_and_restore("02338dec/keyspace", write, assert_keyspace_continues);
}

fn assert_keyspace_continues(fixture: &Fixture) {
    let Client { long_lease, lock_key } = fixture.client_state();
    let node = open(fixture);

    // A slow test may never see the key of the short lease. The history proves that the key existed.
    wait_until("the end of the short lease", || ok(node.get("app/short")).is_none());
    assert!(ok(node.service().status()).snapshot > Index(0));
    let view = ok(node.view());
    let history = view.events(&KeyRange::all(), Revision(1)).unwrap().events;
    assert_eq!(
        Vec::from_iter(history.iter().map(describe_event)),
        [
            "2: app/mode=on",
            "3: app/old=unused",
            "4: delete app/old",
            "5: app/long=up",
            &format!("6: {lock_key}="),
            "7: app/mode=off",
            "8: app/short=up",
            "9: delete app/short",
        ]
    );
    assert_eq!(
        Vec::from_iter(view.range(&Get::new(KeyRange::all())).unwrap().entries.iter().map(describe_entry)),
        [
            "app/long=up, version 1, revisions 5 to 5",
            "app/mode=off, version 2, revisions 2 to 7",
            &format!("{lock_key}=, version 1, revisions 6 to 6"),
        ]
    );
    assert_eq!(view.leases().count(), 2);

    assert_eq!(ok(node.renew(long_lease)), LONG_TTL);
    assert_eq!(ok(node.revoke(long_lease)), Revision(10));
    assert_eq!(ok(node.get("app/long")), None);

    // The old holder excludes others until its lease ends.
    assert!(ok(node.lock("reports").ttl(LONG_TTL).if_free()).is_none());
    ok(node.revoke(view.get(lock_key.as_bytes()).unwrap().lease().unwrap()));
    ok(ok(node.lock("reports").ttl(LONG_TTL)).release());
    stop(node.service());
}
