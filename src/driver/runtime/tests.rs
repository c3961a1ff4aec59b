//! Tests of the executor, the thread pool and the table of waiting callers.

use core::future::pending;
use core::time::Duration;
use std::sync::Arc;

use super::monitor::{Monitor, block_for};
use super::{Callers, Executor, NoRoom, OnDrop, Pool, Runtime, Throttle};
use crate::id::RequestId;

const PATIENCE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

fn reaches(count: &Monitor<usize>, expected: usize) -> bool {
    block_for(PATIENCE, count.until(|count| (*count == expected).then_some(()))).is_some()
}

#[test]
fn an_earlier_timer_ends_the_wait_for_a_later_one() {
    let executor = Executor::start(&Runtime::Threads, "test").unwrap();
    let mut later = executor.sleep(HOUR);
    assert_eq!(block_for(Duration::from_millis(20), &mut later), None);

    let woken = Arc::new(Monitor::new(0));
    let counted = Arc::clone(&woken);
    let earlier = executor.sleep(Duration::from_millis(20));
    executor.spawn(async move {
        earlier.await;
        counted.change(|count| *count += 1);
    });
    assert!(reaches(&woken, 1));
    executor.close();
    assert_eq!(block_for(Duration::ZERO, later), Some(()));
}

#[test]
fn a_panic_closes_the_executor_and_drops_its_futures() {
    let executor = Executor::start(&Runtime::Threads, "test").unwrap();
    let dropped = Arc::new(Monitor::new(0));
    let spawn_waiter = || {
        let dropped = Arc::clone(&dropped);
        let counter = OnDrop(move || dropped.change(|count| *count += 1));
        executor.spawn(async move {
            let _counter = counter;
            pending::<()>().await;
        });
    };
    spawn_waiter();
    executor.spawn(async { panic!("a planned panic") });
    assert!(reaches(&dropped, 1));
    assert!(executor.is_closed());
    spawn_waiter();
    assert_eq!(dropped.read(|count| *count), 2);
}

#[test]
fn a_pool_runs_jobs_side_by_side_up_to_its_limit() {
    let pool = Pool::new(&Runtime::Threads, "test", 2);
    let begun = Arc::new(Monitor::new(0));
    let released = Arc::new(Monitor::new(0));
    for _ in 0..3 {
        let begun = Arc::clone(&begun);
        let released = Arc::clone(&released);
        pool.run(move || {
            begun.change(|count| *count += 1);
            reaches(&released, 1);
            panic!("a planned panic");
        });
    }
    assert!(reaches(&begun, 2));
    assert_eq!(block_for(Duration::from_millis(50), begun.until(|count| (*count > 2).then_some(()))), None);
    released.change(|count| *count = 1);
    assert!(reaches(&begun, 3), "a thread survives the panic of its job");
    pool.stop();
}

#[test]
fn a_table_of_callers_is_bounded_and_reuses_no_id() {
    let mut callers = Callers::new(1);
    assert_eq!(callers.insert('a'), Ok(RequestId(1)));
    assert_eq!(callers.insert('b'), Err(('b', NoRoom::Full)));
    assert!(callers.take_all().eq(['a']));
    assert_eq!(callers.insert('c'), Ok(RequestId(2)));
    assert!(callers.close().eq(['c']));
    assert_eq!(callers.insert('d'), Err(('d', NoRoom::Closed)));
}

#[test]
fn a_throttle_admits_each_kind_once_in_an_interval() {
    let mut throttle = Throttle::new(HOUR);
    assert_eq!(['a', 'b', 'a'].map(|kind| throttle.admits(kind)), [true, true, false]);
    let mut throttle = Throttle::new(Duration::ZERO);
    assert_eq!(['a', 'a'].map(|kind| throttle.admits(kind)), [true, true]);
}
