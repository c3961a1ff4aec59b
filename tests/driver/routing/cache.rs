//! The asynchronous cache over a slow storage, on a paused clock.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::driver::routing::{Cache, CacheError, Storage};
use quorate::routing::flights::{Config, Entry};
use tokio::task::JoinHandle;

type Answer = Result<Option<u32>, CacheError<&'static str>>;

/// A value whose time to live is 0.
const UNCACHEABLE: u32 = 99;

/// A storage and a source. The delays are in seconds.
#[derive(Default)]
struct Backend {
    entries: Mutex<BTreeMap<u8, Entry<u32>>>,
    /// The delay between the next read and its answer.
    next_read: AtomicU64,
    write: AtomicU64,
    removal: AtomicU64,
    /// The value at the source; 0 for none.
    source: AtomicU32,
    loads: AtomicU32,
}

struct Slow(Arc<Backend>);

impl Storage<u8, u32> for Slow {
    type Error = ();

    async fn get(&self, key: &u8) -> Option<Entry<u32>> {
        let entry = self.0.entries.lock().unwrap().get(key).cloned();
        sleep(self.0.next_read.swap(0, SeqCst)).await;
        entry
    }

    /// Like a request to a server, the write lands even if this future is dropped.
    async fn put(&self, key: u8, entry: Entry<u32>) {
        let backend = Arc::clone(&self.0);
        let write = tokio::spawn(async move {
            sleep(backend.write.load(SeqCst)).await;
            backend.entries.lock().unwrap().insert(key, entry);
        });
        write.await.unwrap();
    }

    async fn remove(&self, key: &u8) -> Result<(), ()> {
        sleep(self.0.removal.load(SeqCst)).await;
        self.0.entries.lock().unwrap().remove(key);
        Ok(())
    }

    async fn clear(&self) -> Result<(), ()> {
        self.remove(&0).await
    }

    fn fresh_for(&self, _: &u8, value: &u32) -> Option<Duration> {
        (*value == UNCACHEABLE).then_some(Duration::ZERO)
    }
}

#[derive(Clone)]
struct Fixture {
    cache: Cache<u8, u32, &'static str, Slow>,
    backend: Arc<Backend>,
}

impl Fixture {
    /// A load reads the source, and then takes two seconds.
    fn get(&self) -> JoinHandle<Answer> {
        let Self { cache, backend } = self.clone();
        tokio::spawn(async move {
            let loader = move || async move {
                backend.loads.fetch_add(1, SeqCst);
                let value = backend.source.load(SeqCst);
                sleep(2).await;
                Ok((value > 0).then_some(value))
            };
            cache.get_or_load(0, loader).await
        })
    }

    async fn value(&self) -> Option<u32> {
        self.get().await.unwrap().unwrap()
    }

    fn loads(&self) -> u32 {
        self.backend.loads.load(SeqCst)
    }

    async fn change(&self, value: u32, all: bool) {
        self.backend.source.store(value, SeqCst);
        if all { self.cache.invalidate_all().await } else { self.cache.invalidate(0).await }.unwrap();
    }
}

async fn sleep(seconds: u64) {
    if seconds > 0 {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
    }
}

fn scenario(test: impl AsyncFnOnce(Fixture)) {
    scenario_with(Config::default(), test);
}

fn scenario_with(mut config: Config, test: impl AsyncFnOnce(Fixture)) {
    (config.stale_for, config.early_refresh_percent, config.max_callers) = (Duration::from_secs(60), 0, 20);
    let backend = Arc::new(Backend { source: 1.into(), ..Backend::default() });
    let cache = Cache::new(config, Slow(Arc::clone(&backend))).unwrap();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        tokio::time::timeout(Duration::from_secs(3600), test(Fixture { cache, backend })).await.unwrap();
    });
}

#[test]
fn callers_share_one_load_up_to_the_limit() {
    scenario(async |it| {
        for (at, caller) in Vec::from_iter((0..21).map(|_| it.get())).into_iter().enumerate() {
            assert_eq!(
                caller.await.unwrap(),
                if at < 20 { Ok(Some(1)) } else { Err(CacheError::Overloaded) }
            );
        }
        assert_eq!((it.value().await, it.loads()), (Some(1), 1));
    });
}

#[test]
fn a_read_that_missed_just_before_a_store_does_not_load() {
    scenario(async |it| {
        it.backend.next_read.store(10, SeqCst);
        let (slow, fast) = (it.get(), it.get());
        assert_eq!((fast.await.unwrap(), slow.await.unwrap(), it.loads()), (Ok(Some(1)), Ok(Some(1)), 1));
    });
}

#[test]
fn an_invalidated_load_is_neither_joined_nor_stored() {
    for all in [false, true] {
        scenario(async |it| {
            let old = it.get();
            sleep(1).await;
            it.change(2, all).await;
            let new = it.get();
            assert_eq!(old.await.unwrap(), Ok(Some(1)));
            assert!(it.backend.entries.lock().unwrap().is_empty());
            assert_eq!((new.await.unwrap(), it.value().await, it.loads()), (Ok(Some(2)), Some(2), 2));
        });
    }
}

#[test]
fn an_invalidation_waits_for_the_write_of_a_dropped_caller() {
    scenario(async |it| {
        it.backend.write.store(10, SeqCst);
        let old = it.get();
        sleep(3).await;
        old.abort();
        sleep(1).await;
        it.change(2, false).await;
        sleep(20).await;
        assert_eq!(it.value().await, Some(2));
    });
}

#[test]
fn an_entry_read_during_its_removal_is_not_shared_after_it() {
    scenario(async |it| {
        // The first read misses, and answers at second 5. By then another caller has stored the old value.
        it.backend.next_read.store(5, SeqCst);
        let (early, _) = (it.get(), it.value().await);
        sleep(1).await;
        it.backend.next_read.store(20, SeqCst);
        it.backend.removal.store(4, SeqCst);
        it.change(2, false).await;
        assert_eq!((it.value().await, early.await.unwrap()), (Some(2), Ok(Some(1))));
    });
}

#[test]
fn a_lost_loader_hands_over_to_one_waiter() {
    for fault in ["dropped", "panics", "hangs", "is not polled"] {
        scenario(async |it| {
            let cache = it.cache.clone();
            let first = tokio::spawn(async move {
                let mut load = Box::pin(cache.get_or_load(0, move || async move {
                    sleep(2).await;
                    assert_ne!(fault, "panics");
                    pending().await
                }));
                if fault == "is not polled" {
                    assert!(tokio::time::timeout(Duration::from_secs(1), &mut load).await.is_err());
                    pending::<()>().await;
                }
                load.await
            });
            let waiters = [(); 5].map(|()| it.get());
            sleep(1).await;
            if fault == "dropped" {
                first.abort();
            }
            for waiter in waiters {
                assert_eq!(waiter.await.unwrap(), Ok(Some(1)), "{fault}");
            }
            assert_eq!(it.loads(), 1, "{fault}");
            assert!(fault != "hangs" || first.await.unwrap() == Err(CacheError::TimedOut));
        });
    }
}

#[test]
fn a_key_fills_although_every_caller_gives_up() {
    scenario(async |it| {
        let impatient = it.get();
        sleep(1).await;
        impatient.abort();
        sleep(2).await;
        assert_eq!((it.value().await, it.loads()), (Some(1), 1));
    });
}

#[test]
fn the_waiters_of_a_hung_source_do_not_time_out_in_turn() {
    scenario(async |it| {
        let began = tokio::time::Instant::now();
        let callers = [(); 20].map(|()| {
            let cache = it.cache.clone();
            tokio::spawn(async move { cache.get_or_load(0, pending).await })
        });
        for caller in callers {
            assert_eq!(caller.await.unwrap(), Err(CacheError::TimedOut));
        }
        assert!(began.elapsed() <= 3 * Config::default().load_timeout);
    });
}

#[test]
fn an_error_is_shared_but_not_stored() {
    scenario(async |it| {
        let waiter = it.get();
        let failed = it.cache.get_or_load(0, || async {
            sleep(1).await;
            Err("down")
        });
        let error = Err(CacheError::Failed(Arc::new("down")));
        assert_eq!((&failed.await, &waiter.await.unwrap()), (&error, &error));
        assert_eq!(it.value().await, Some(1));
    });
}

#[test]
fn a_stale_value_is_served_while_one_refresh_runs() {
    scenario(async |it| {
        it.value().await;
        it.backend.source.store(2, SeqCst);
        sleep(61).await;
        assert_eq!([it.value().await, it.value().await], [Some(1); 2]);
        sleep(3).await;
        assert_eq!((it.value().await, it.loads()), (Some(2), 2));
        it.backend.source.store(3, SeqCst);
        sleep(121).await;
        assert_eq!(it.value().await, Some(3));
    });
}

#[test]
fn absence_is_cached_briefly() {
    scenario(async |it| {
        it.backend.source.store(0, SeqCst);
        assert_eq!(it.value().await, None);
        it.backend.source.store(1, SeqCst);
        assert_eq!(it.value().await, None);
        sleep(5).await;
        assert_eq!(it.value().await, Some(1));
    });
}

#[test]
fn failed_refreshes_pause_but_a_miss_loads() {
    scenario(async |it| {
        it.value().await;
        sleep(61).await;
        for _ in 0..250 {
            let backend = Arc::clone(&it.backend);
            let failing = move || async move {
                backend.loads.fetch_add(1, SeqCst);
                Err("down")
            };
            assert_eq!(it.cache.get_or_load(0, failing).await, Ok(Some(1)));
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(it.loads(), 1 + 3, "one refresh in each second");
        it.change(2, false).await;
        assert_eq!(it.value().await, Some(2));
    });
}

#[test]
fn a_refresh_that_stores_nothing_ends_the_stale_value() {
    let mut config = Config::default();
    config.absent_for = Duration::ZERO;
    for (source, expected) in [(0, None), (UNCACHEABLE, Some(UNCACHEABLE))] {
        scenario_with(config, async |it| {
            it.value().await;
            it.backend.source.store(source, SeqCst);
            sleep(61).await;
            assert_eq!(it.value().await, Some(1));
            sleep(3).await;
            assert_eq!(it.value().await, expected);
            assert!(it.backend.entries.lock().unwrap().is_empty());
        });
    }
}
