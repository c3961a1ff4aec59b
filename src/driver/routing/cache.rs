//! `Cache`, a read-through cache with single-flight loading. It runs the core's [`Flights`] machine on tokio,
//! in front of a `Storage` that the user provides.

use core::error::Error;
use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use super::{Moment, Rng, choose};
use crate::config::ConfigError;
use crate::driver::runtime::monitor::Channel;
use crate::driver::runtime::on_tokio::{detach, timeout};
use crate::driver::runtime::{lock, wall_clock};
use crate::id::RequestId;
use crate::machine::{Effect, Input, Machine, Recorder};
use crate::retryable::Retryable;
use crate::routing::flights::{Config, Entry, Flights, Freshness, Notice, Request};
use crate::time::Time;

/// Where a [`Cache`] stores its entries: a concurrent map such as moka's, or a server. It bounds its own size, and may evict any
/// entry at any time.
///
/// **A write must not take effect after its future has ended.** The cache always runs writes to their end.
pub trait Storage<K, V>: Send + Sync + 'static {
    /// Why entries could not be removed.
    type Error: Send + Sync + 'static;

    /// Reads an entry. Return `None` if the read fails.
    fn get(&self, key: &K) -> impl Future<Output = Option<Entry<V>>> + Send;

    /// Writes an entry. A write that fails only causes another load.
    fn put(&self, key: K, entry: Entry<V>) -> impl Future<Output = ()> + Send;

    /// Removes an entry.
    fn remove(&self, key: &K) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Removes all entries.
    fn clear(&self) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// The time to live of this value, in place of [`Config::fresh_for`]. With 0 the value is not stored, but the callers that
    /// wait for its load still receive it.
    fn fresh_for(&self, _key: &K, _value: &V) -> Option<Duration> {
        None
    }
}

/// Why a [`Cache`] has no value, or an invalidation is incomplete.
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CacheError<E> {
    /// The error of the loader, which its waiters share; for an invalidation, the error of the storage.
    Failed(Arc<E>),
    /// This caller's own load took longer than [`Config::load_timeout`], or it waited twice that time for the loads of others.
    TimedOut,
    /// There are [`Config::max_callers`].
    Overloaded,
}

impl<E> Clone for CacheError<E> {
    fn clone(&self) -> Self {
        match self {
            Self::Failed(error) => Self::Failed(Arc::clone(error)),
            Self::TimedOut => Self::TimedOut,
            Self::Overloaded => Self::Overloaded,
        }
    }
}

impl<E> Retryable for CacheError<E> {
    fn may_have_run(&self) -> bool {
        match self {
            Self::Failed(_) | Self::TimedOut => true,
            Self::Overloaded => false,
        }
    }

    fn is_transient(&self) -> bool {
        true
    }
}

impl<E: fmt::Display> fmt::Display for CacheError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(error) => error.fmt(f),
            Self::TimedOut => f.write_str("the load took longer than load_timeout"),
            Self::Overloaded => f.write_str("the cache has max_callers waiting: retry later, or raise it"),
        }
    }
}

impl<E: fmt::Debug + fmt::Display> Error for CacheError<E> {}

/// A read-through cache with [single-flight loading](crate::routing::flights), for keys `K`, values `V` and errors `E` of the
/// source. Clones share the flights. All methods need a tokio runtime with timers.
///
/// Loads and invalidations are ordered among the clones of one cache. Another process that uses the same storage is not ordered
/// with them: it may store an old value after an invalidation here, until that value expires. [`Entry::expires`] counts from the
/// Unix epoch.
pub struct Cache<K, V, E, S>(Arc<Inner<K, V, E, S>>);

type Loaded<V, E> = Result<Option<V>, CacheError<E>>;
/// The result of a load, as `Flights` hands it to each waiter. It is in an `Arc` so that the user's `Clone`
/// implementation never runs while we hold the lock.
type SharedResult<V, E> = Arc<Loaded<V, E>>;
type Mailbox<V, E> = Arc<Channel<Notice<SharedResult<V, E>>>>;

struct Inner<K, V, E, S> {
    config: Config,
    storage: S,
    /// The same instant on the monotonic clock and as time since the Unix epoch. `now` adds the elapsed
    /// monotonic time to the latter, which gives Unix time that never jumps.
    origin: (Moment, Time),
    state: Mutex<State<K, V, E>>,
}

struct State<K, V, E> {
    flights: Flights<K, SharedResult<V, E>>,
    mailboxes: BTreeMap<RequestId, Mailbox<V, E>>,
    next_id: RequestId,
    rng: Rng,
}

impl<K, V, E, S> Cache<K, V, E, S>
where
    K: Ord + Clone + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
    E: Send + Sync + 'static,
    S: Storage<K, V>,
{
    /// Creates a cache over `storage`.
    ///
    /// # Errors
    /// A field of `config` is invalid.
    pub fn new(config: Config, storage: S) -> Result<Self, ConfigError> {
        let (flights, mailboxes) = (Flights::new(config)?, BTreeMap::new());
        let state = Mutex::new(State { flights, mailboxes, next_id: RequestId(0), rng: Rng::new() });
        let since_epoch = wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default();
        Ok(Self(Arc::new(Inner {
            config,
            storage,
            origin: (Moment::now(), Time::ZERO.after(since_epoch)),
            state,
        })))
    }

    /// Sets the [pause after a failed refresh](Flights::set_refresh_pause) of a key. Default: 1 second.
    ///
    /// With the default, 1,000 reads in a second cause one query to a failing database. A key without a usable value always loads.
    pub fn set_refresh_pause(&self, pause: Duration) {
        lock(&self.0.state).flights.set_refresh_pause(pause);
    }

    /// Returns the stored value, or waits for the key's load, or runs `loader`. `Ok(None)` means that the source has no value.
    ///
    /// `loader` runs in a task of its own, so the key fills even if every caller gives up sooner. If it panics or times out, one
    /// waiter runs its own loader instead.
    ///
    /// If the value is stale or expires soon, it is returned at once, and `loader` may refresh it. An error of that refresh leaves
    /// the entry as it is, and the first caller after a [pause](Self::set_refresh_pause) tries again. A result whose time
    /// to live is 0 removes the entry.
    ///
    /// # Errors
    /// [`CacheError`]. Errors are not stored.
    pub async fn get_or_load<F>(
        &self,
        key: K,
        loader: impl FnOnce() -> F + Send + 'static,
    ) -> Result<Option<V>, CacheError<E>>
    where
        F: Future<Output = Result<Option<V>, E>> + Send + 'static,
    {
        if let Some(entry) = self.0.storage.get(&key).await {
            let draw = |upto| choose(&mut lock(&self.0.state).rng, upto);
            match self.0.config.freshness(&entry, self.0.now(), draw) {
                Freshness::Fresh => return Ok(entry.value),
                Freshness::Refresh => {
                    let caller = Caller::new(&self.0, |id| Request::Refresh { id, key: key.clone() });
                    if let Some(Notice::Load(_)) = caller.mailbox.pop().await {
                        drop(detach(caller.load(key, entry.expires, loader)));
                    }
                    return Ok(entry.value);
                }
                Freshness::Expired => {}
            }
        }
        let caller = Caller::new(&self.0, |id| Request::Get { id, key: key.clone() });
        // Wait for at most two timeouts: one for the current loader, and one for its replacement if it hangs.
        // Without a bound, each waiter would in turn become the loader and time out, and the last would wait
        // for all of them.
        for _ in 0..2 {
            match timeout(self.0.config.load_timeout, caller.mailbox.pop()).await {
                Some(Some(Notice::Load(_))) => return detach(caller.load(key, Time::ZERO, loader)).await,
                Some(Some(Notice::Answer(_, result))) => return Arc::unwrap_or_clone(result),
                Some(_) => return Err(CacheError::Overloaded),
                // A loader that blocks its thread cannot notice its own timeout, so we ask the machine to
                // replace it.
                None => self.0.step(Request::Poll(caller.id)),
            }
        }
        Err(CacheError::TimedOut)
    }

    /// Removes a key. Call it after you have changed the source. Once it has succeeded, no new caller receives a value whose
    /// load began before it. It waits for writes to the storage, but not for loads. Once polled, it continues if it is dropped.
    ///
    /// # Errors
    /// The old value may still be stored, so repeat the call.
    pub async fn invalidate(&self, key: K) -> Result<(), CacheError<S::Error>> {
        self.remove(Some(key)).await
    }

    /// [Invalidates](Self::invalidate) all keys.
    ///
    /// # Errors
    /// Old values may still be stored, so repeat the call.
    pub async fn invalidate_all(&self) -> Result<(), CacheError<S::Error>> {
        self.remove(None).await
    }

    async fn remove(&self, key: Option<K>) -> Result<(), CacheError<S::Error>> {
        let caller = Caller::new(&self.0, |id| Request::Invalidate { id, key: key.clone() });
        detach(async move {
            let Some(Notice::Invalidated(_)) = caller.mailbox.pop().await else {
                return Err(CacheError::Overloaded);
            };
            let removed = match &key {
                Some(key) => caller.cache.storage.remove(key).await,
                None => caller.cache.storage.clear().await,
            };
            caller.cache.step(Request::Detach(key));
            removed.map_err(|error| CacheError::Failed(Arc::new(error)))
        })
        .await
    }
}

impl<K, V, E, S> Clone for Cache<K, V, E, S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K, V, E, S> fmt::Debug for Cache<K, V, E, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").field("config", &self.0.config).finish_non_exhaustive()
    }
}

impl<K: Ord + Clone, V, E, S> Inner<K, V, E, S> {
    fn now(&self) -> Time {
        self.origin.1.after(self.origin.0.elapsed())
    }

    /// Passes `request` to the `Flights` machine, and puts each notice in its caller's mailbox. Delivery
    /// wakes tasks, so it happens after the lock is released.
    fn step(&self, request: Request<K, SharedResult<V, E>>) {
        let mut deliveries = Vec::new();
        let mut state = lock(&self.state);
        let mut cx = Recorder::new(self.now(), &[]);
        state.flights.step(Input::Request(request), &mut cx);
        for effect in cx.effects {
            if let Effect::Notify { notice, .. } = effect {
                deliveries.push((state.mailboxes.get(&notice.id()).cloned(), notice));
            }
        }
        drop(state);
        for (mailbox, notice) in deliveries {
            if let Some(mailbox) = mailbox {
                mailbox.push(notice, usize::MAX);
            }
        }
    }
}

/// One get, refresh or invalidation that is registered with the `Flights` machine. Dropping it, even in a
/// panic, unregisters it, so that other callers don't keep waiting for it.
struct Caller<K: Ord + Clone, V, E, S> {
    cache: Arc<Inner<K, V, E, S>>,
    id: RequestId,
    mailbox: Mailbox<V, E>,
}

impl<K, V, E, S> Caller<K, V, E, S>
where
    K: Ord + Clone + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
    E: Send + Sync + 'static,
    S: Storage<K, V>,
{
    fn new(
        cache: &Arc<Inner<K, V, E, S>>,
        request: impl FnOnce(RequestId) -> Request<K, SharedResult<V, E>>,
    ) -> Self {
        let mailbox = Arc::new(Channel::new());
        let mut state = lock(&cache.state);
        let id = state.next_id;
        state.next_id.0 += 1;
        state.mailboxes.insert(id, Arc::clone(&mailbox));
        drop(state);
        let caller = Self { cache: Arc::clone(cache), id, mailbox };
        cache.step(request(id));
        caller
    }

    /// Runs `loader`, and stores the result if the machine permits that. If another flight has meanwhile
    /// stored a fresh entry that expires after `seen`, returns that instead. `seen` is the expiry of the
    /// entry that we are refreshing, or zero after a miss.
    async fn load<F>(self, key: K, seen: Time, loader: impl FnOnce() -> F) -> Loaded<V, E>
    where
        F: Future<Output = Result<Option<V>, E>>,
    {
        let (cache, began) = (&self.cache, self.cache.now());
        let load = async {
            match cache.storage.get(&key).await.filter(|entry| entry.expires > seen.max(cache.now())) {
                Some(entry) => (Ok(entry.value), false),
                None => (loader().await.map_err(|error| CacheError::Failed(Arc::new(error))), true),
            }
        };
        let (result, is_new) = timeout(cache.config.load_timeout, load).await.ok_or(CacheError::TimedOut)?;
        let fresh_for = match &result {
            Ok(Some(value)) if is_new => {
                cache.storage.fresh_for(&key, value).unwrap_or(cache.config.fresh_for)
            }
            Ok(None) if is_new => cache.config.absent_for,
            _ => Duration::ZERO,
        };
        // A refresh may succeed with a result that must not be cached. We then have to remove the old entry,
        // or it would be served until `stale_for` runs out.
        let outdates_entry = is_new && result.is_ok() && seen > Time::ZERO;
        cache.step(Request::Loaded {
            id: self.id,
            value: Arc::new(result.clone()),
            store: !fresh_for.is_zero() || outdates_entry,
        });
        if let (Some(Notice::Store(_)), Ok(value)) = (self.mailbox.pop().await, &result) {
            let now = cache.now();
            let entry = Entry::new(value.clone(), now.after(fresh_for), now.since(began));
            // Write in a detached task that owns `self`, whose drop reports `Stored`. So an invalidation
            // waits until the write has really finished, even if we stop waiting for it after `load_timeout`.
            let limit = cache.config.load_timeout;
            let write = async move {
                if fresh_for.is_zero() {
                    // We can ignore a failure: the stale entry stays, and the next read starts another
                    // refresh.
                    _ = self.cache.storage.remove(&key).await;
                } else {
                    self.cache.storage.put(key, entry).await;
                }
                drop(self);
            };
            let _ = timeout(limit, detach(write)).await;
        }
        result
    }
}

impl<K: Ord + Clone, V, E, S> Drop for Caller<K, V, E, S> {
    /// We don't track whether this caller is waiting, loading or writing, so send both `Cancel` and `Stored`.
    /// The machine ignores whichever does not apply.
    fn drop(&mut self) {
        self.cache.step(Request::Cancel(self.id));
        self.cache.step(Request::Stored(self.id));
        lock(&self.cache.state).mailboxes.remove(&self.id);
    }
}
