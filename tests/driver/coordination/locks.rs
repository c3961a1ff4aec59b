//! Locks, semaphores and elections on real nodes.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread;
use std::time::Duration;

use quorate::coordination::keyspace::{Get, KeyValue, KeyspaceError, LeaseId, Put, Txn};
use quorate::coordination::{Instance, RecipeError};
use quorate::driver::coordination::{KeyspaceCall, KeyspaceNode, LockGuard};

use crate::fixture::{Fixture, PATIENCE, eventually};

fn await_keys(node: &KeyspaceNode, prefix: &str, count: u64) {
    eventually("the queue", || {
        (node.range(Get::prefix(prefix)).wait().unwrap().count == count).then_some(())
    });
}

/// Starts a call that must have to wait.
fn begin<T>(
    call: impl IntoFuture<IntoFuture = KeyspaceCall<T, RecipeError>>,
) -> KeyspaceCall<T, RecipeError> {
    call.into_future().wait_timeout(Duration::ZERO).err().expect("the call waits")
}

fn finish<T>(call: KeyspaceCall<T, RecipeError>) -> Result<T, RecipeError> {
    call.wait_timeout(PATIENCE).expect("the call ends")
}

/// Returns the tokens in the order of their holds, and the most holders at once.
fn contend(fixture: &Fixture, permits: u32, clients: usize, rounds: usize) -> (Vec<u64>, usize) {
    let (tokens, holders, most) = (Mutex::new(Vec::new()), AtomicUsize::new(0), AtomicUsize::new(0));
    let work = |node: &KeyspaceNode| {
        for _ in 0..rounds {
            let guard = node.semaphore("a", permits).ttl(10 * PATIENCE).timeout(PATIENCE).wait().unwrap();
            most.fetch_max(holders.fetch_add(1, SeqCst) + 1, SeqCst);
            tokens.lock().unwrap().push(guard.token().0);
            thread::yield_now();
            holders.fetch_sub(1, SeqCst);
        }
    };
    thread::scope(|scope| {
        fixture.nodes.iter().cycle().take(clients).for_each(|node| drop(scope.spawn(|| work(node))));
    });
    await_keys(&fixture.nodes[0], "a/", 0);
    (tokens.into_inner().unwrap(), most.into_inner())
}

#[test]
fn many_contenders_hold_in_the_order_of_their_tokens() {
    let fixture = Fixture::new(3);
    let (tokens, most) = contend(&fixture, 1, 64, 2);
    assert!(tokens.len() == 128 && most == 1 && tokens.is_sorted_by(|a, b| a < b), "{most} {tokens:?}");
    for permits in [3, 17] {
        let (tokens, most) = contend(&fixture, permits, 24, 2);
        assert!(tokens.len() == 48 && most <= permits as usize);
    }
}

#[test]
fn a_semaphore_passes_on_the_permit_of_any_holder() {
    let fixture = Fixture::new(1);
    let node = &fixture.nodes[0];
    let [first, _second] = [(); 2].map(|()| node.semaphore("a", 2).wait().unwrap());
    assert!(node.semaphore("a", 2).if_free().wait().unwrap().is_none());
    assert_eq!(node.lock("a").wait().unwrap_err(), RecipeError::PermitsDiffer { ours: 1, theirs: 2 });
    await_keys(node, "a/", 2);
    let third = begin(node.semaphore("a", 2));
    await_keys(node, "a/", 3);
    drop(first);
    assert!(finish(third).unwrap().is_valid());
}

#[test]
fn a_try_and_a_cancellation_leave_no_key() {
    let fixture = Fixture::new(1);
    let node = &fixture.nodes[0];
    let guard = node.try_lock("a").wait().unwrap().unwrap();
    assert!(node.try_lock("a").wait().unwrap().is_none());
    assert_eq!(node.range(Get::prefix("a/")).wait().unwrap().count, 1);
    let cancelled = begin(node.lock("a").ttl(10 * PATIENCE));
    await_keys(node, "a/", 2);
    drop(cancelled);
    guard.release().wait().unwrap();
    eventually("no lease", || (node.status().wait().unwrap().leases == 0).then_some(()));
    assert!(node.try_lock("a").wait().unwrap().is_some());
}

#[test]
fn a_holder_whose_key_is_deleted_is_told_and_fenced() {
    let fixture = Fixture::new(1);
    let node = &fixture.nodes[0];
    let guard = node.lock("a").wait().unwrap();
    let write = || node.txn(Txn::new().when(guard.held()).then(Put::new("x", "1"))).wait().unwrap().succeeded;
    assert!(write() && guard.remaining() > Duration::ZERO);
    node.delete(guard.key()).wait().unwrap();
    assert_eq!(finish(guard.lost()), Err(RecipeError::KeyLost));
    assert!(!write() && !guard.is_valid() && guard.remaining().is_zero());
}

#[test]
fn a_lock_shares_its_queue_with_etcds_recipe() {
    let fixture = Fixture::new(1);
    let node = &fixture.nodes[0];
    let lease = node.grant(10 * PATIENCE).wait().unwrap();
    let key = format!("a/{:x}", lease.0);
    node.txn(Txn::new().then(Put::new(key.as_str(), "").lease(lease))).wait().unwrap();
    assert!(node.try_lock("a").wait().unwrap().is_none());
    let entry = node.enqueue("a", lease, "").wait().unwrap();
    assert_eq!(entry.key(), key.as_bytes());

    let second = node.grant(10 * PATIENCE).wait().unwrap();
    let cancelled = begin(node.enqueue("a", second, ""));
    await_keys(node, "a/", 2);
    drop(cancelled);
    await_keys(node, "a/", 1);
    let waiter = begin(node.enqueue("a", second, ""));
    await_keys(node, "a/", 2);
    node.revoke(second).wait().unwrap();
    assert_eq!(finish(waiter), Err(RecipeError::KeyLost));
    let unknown = RecipeError::Refused(KeyspaceError::LeaseNotFound(LeaseId(9)));
    assert_eq!(node.enqueue("a", LeaseId(9), "").wait(), Err(unknown));
}

#[test]
fn repeated_calls_that_are_all_cancelled_leave_no_key() {
    let fixture = Fixture::new(1);
    let node = &fixture.nodes[0];
    let _guard = node.lock("a").ttl(10 * PATIENCE).wait().unwrap();
    let lease = node.grant(10 * PATIENCE).wait().unwrap();
    let version = || node.get(format!("a/{:x}", lease.0)).wait().unwrap().map(|entry| entry.version());
    let calls = [1, 2].map(|count| {
        let call = begin(node.enqueue("a", lease, ""));
        eventually("the call's write", || (version() >= Some(count)).then_some(()));
        call
    });
    drop(calls);
    await_keys(node, "a/", 1);
}

/// Begins two calls with one lease at these nodes, behind a holder of the lock `name`.
fn repeat_call(nodes: [&KeyspaceNode; 2], name: &str) -> [KeyspaceCall<KeyValue, RecipeError>; 2] {
    let lease = nodes[0].grant(10 * PATIENCE).wait().unwrap();
    let key = format!("{name}/{:x}", lease.0);
    [0, 1].map(|earlier| {
        // The node learns the level before its call begins.
        nodes[earlier].status().wait().unwrap();
        let call = begin(nodes[earlier].enqueue(name, lease, ""));
        let is_written = |entry: &KeyValue| entry.version() > earlier as u64;
        eventually("the call's write", || nodes[0].get(key.as_str()).wait().unwrap().filter(is_written));
        call
    })
}

#[test]
fn locks_work_under_an_old_leader_and_after_its_upgrade() {
    let mut fixture = Fixture::mixed(vec![Some(1), None, None]);
    fixture.make_leader(0);
    let guard = fixture.nodes[1].lock("a").ttl(10 * PATIENCE).wait().unwrap();
    drop(repeat_call([&fixture.nodes[0], &fixture.nodes[2]], "a"));
    await_keys(&fixture.nodes[1], "a/", 1);
    let [first, second] = repeat_call([&fixture.nodes[1], &fixture.nodes[2]], "a");
    assert_eq!(fixture.nodes[1].service().health().status.level, 1);

    fixture.max_levels[0] = None;
    fixture.restart(0);
    eventually("level 3", || (fixture.nodes[0].service().health().status.level == 3).then_some(()));
    drop(guard);
    let entry = finish(second).unwrap();
    drop(first);
    assert!(fixture.nodes[0].try_lock("a").wait().unwrap().is_none());
    assert!(fixture.nodes[0].get(entry.key()).wait().unwrap().is_some());
}

#[test]
fn a_holder_whose_key_has_lost_its_lease_is_fenced() {
    let fixture = Fixture::new(1);
    let node = &fixture.nodes[0];
    let old = node.campaign("a", "one").ttl(10 * PATIENCE).wait().unwrap();
    node.put(old.key(), "edited").wait().unwrap();
    let new = node.campaign("a", "two").ttl(10 * PATIENCE).wait().unwrap();
    let is_held = |guard: &LockGuard| node.txn(Txn::new().when(guard.held())).wait().unwrap().succeeded;
    assert_eq!([&old, &new].map(is_held), [false, true]);
}

#[test]
fn recipes_work_with_the_lowest_limit_of_transactions() {
    let fixture = Fixture::new(1);
    let node = &fixture.nodes[0];
    let mut limits = node.status().wait().unwrap().limits;
    limits.max_txn_ops = 1;
    node.set_limits(limits).wait().unwrap();
    node.campaign("a", "one").ttl(PATIENCE).wait().unwrap().proclaim("two").wait().unwrap();
    node.semaphore("b", 3).ttl(PATIENCE).wait().unwrap().release().wait().unwrap();
    node.register("c", Instance::new("host:1")).wait().unwrap().deregister().wait().unwrap();
    let lease = node.grant(10 * PATIENCE).wait().unwrap();
    let [first, second] = [(); 2].map(|()| node.enqueue("d", lease, "").wait().unwrap());
    assert_eq!(first.create_revision(), second.create_revision());
    assert_eq!(node.get(second.key()).wait(), Ok(Some(second)));
}

#[test]
fn an_old_plain_key_does_not_overtake_the_holder() {
    let fixture = Fixture::new(1);
    let node = &fixture.nodes[0];
    let lease = node.grant(10 * PATIENCE).wait().unwrap();
    let key = format!("a/{:x}", lease.0);
    node.put(key.as_str(), "").wait().unwrap();
    let guard = node.lock("a").ttl(10 * PATIENCE).wait().unwrap();
    let waiter = begin(node.enqueue("a", lease, ""));
    let entry =
        eventually("a lease", || node.get(key.as_str()).wait().unwrap().filter(|it| it.lease().is_some()));
    assert!(entry.create_revision().0 > guard.token().0);
    drop(guard);
    assert_eq!(finish(waiter), Ok(entry));
}

#[test]
fn nested_names_and_plain_keys_block_nobody() {
    let fixture = Fixture::new(1);
    let node = &fixture.nodes[0];
    node.put("a/data", "1").wait().unwrap();
    let guards = ["a/b", "ab", "a"].map(|name| node.try_lock(name).wait().unwrap().unwrap());
    assert_eq!(node.observe("a").wait().unwrap().unwrap().key(), guards[2].key());
}

#[test]
fn an_invalid_claim_names_its_field() {
    let fixture = Fixture::new(1);
    let node = &fixture.nodes[0];
    let claims = [
        (node.lock(""), "name"),
        (node.semaphore("a", 0), "permits"),
        (node.lock("a").ttl(Duration::ZERO), "ttl"),
    ];
    for (claim, field) in claims {
        assert!(matches!(claim.wait(), Err(RecipeError::Invalid(error)) if error.field == field));
    }
    let endless = node.lock("a").ttl(Duration::MAX).wait();
    assert!(matches!(endless, Err(RecipeError::Refused(KeyspaceError::TtlTooLarge { .. }))));
}

#[cfg(feature = "tokio")]
#[test]
fn tasks_on_one_thread_take_turns() {
    use quorate::driver::service::Setup;
    use quorate::id::{ClusterId, NodeId};

    let directory = tempfile::tempdir().unwrap();
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let setup = Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), "127.0.0.1:1")]);
        let setup = setup.listen_on(([127, 0, 0, 1], 0).into()).on_tokio();
        setup.create(&directory).unwrap();
        let node = KeyspaceNode::start(setup, &directory).unwrap().with_retry_timeout(PATIENCE);
        let increment = |node: KeyspaceNode| async move {
            let _guard = node.lock("a").ttl(PATIENCE).await.unwrap();
            let count = node.setting::<u32>("count");
            count.set(&(count.get().await.unwrap().unwrap_or(0) + 1)).await.unwrap();
        };
        for task in [(); 8].map(|()| tokio::spawn(increment(node.clone()))) {
            task.await.unwrap();
        }
        assert_eq!(node.setting::<u32>("count").get().await, Ok(Some(8)));
    });
}
