//! The service Watch: many watches on one stream.
//!
//! One task reads all watches of a stream, and sends their events and progress. So progress never overtakes an event. It
//! polls only the watches that were woken, so idle ones cost nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use etcd_protocol as etcd;
use etcd_protocol::{EventType, Filter, Request, WatchResponse};
use prost::Message;
use quorate::coordination::keyspace::{EventPage, KeyEvent, KeyRange, KeyspaceError, Revision};
use quorate::driver::coordination::{CoordinationError, Watch};
use tokio::time::{Instant, sleep};
use tokio_stream::StreamExt;
use tonic::Status;

use crate::api::{Api, Outbox, Requests};
use crate::errors::{compacted, failed};
use crate::kv::key_value;

/// The id in a response that concerns all watches of the stream, or none.
const NO_WATCH: i64 = -1;
/// A request for progress waits for watches that are behind, and looks at them this often.
const PROGRESS_RETRY: Duration = Duration::from_millis(20);

struct Watcher {
    watch: Watch,
    waker: Waker,
    options: etcd::WatchCreate,
    /// Whether it has had no event in this interval of progress.
    is_quiet: bool,
    _counted: Arc<()>,
}

struct Watchers<'a> {
    api: &'a Api,
    outbox: &'a Outbox,
    by_id: BTreeMap<i64, Watcher>,
    woken: Arc<Mutex<Woken>>,
    /// Watches that compaction has ended. Their ids stay in use until the client cancels them.
    compacted: BTreeSet<i64>,
    next_id: i64,
    /// The replica's revision at an unanswered request for progress.
    owed_progress: Option<Revision>,
}

/// The watches that may have a page, and the task of their stream.
#[derive(Default)]
struct Woken {
    ids: BTreeSet<i64>,
    task: Option<Waker>,
}

struct WatchWaker {
    id: i64,
    woken: Arc<Mutex<Woken>>,
}

impl Wake for WatchWaker {
    fn wake(self: Arc<Self>) {
        let mut woken = lock(&self.woken);
        woken.ids.insert(self.id);
        let task = woken.task.take();
        drop(woken);
        task.into_iter().for_each(Waker::wake);
    }
}

fn lock(woken: &Mutex<Woken>) -> MutexGuard<'_, Woken> {
    woken.lock().unwrap_or_else(PoisonError::into_inner)
}

type Pages = Vec<(i64, Result<EventPage, CoordinationError>)>;

impl Api {
    pub(crate) async fn watch(
        &self,
        first: etcd::WatchRequest,
        mut requests: Requests,
        outbox: &Outbox,
    ) -> Result<(), Status> {
        let mut watchers = Watchers {
            api: self,
            outbox,
            by_id: BTreeMap::new(),
            woken: Arc::default(),
            compacted: BTreeSet::new(),
            next_id: 0,
            owed_progress: None,
        };
        watchers.request(first).await?;
        let interval = self.limits.progress_interval();
        let mut reports = tokio::time::interval_at(Instant::now() + interval, interval);
        reports.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        // The watches continue after the client's last request.
        let mut is_open = true;
        while is_open || !watchers.by_id.is_empty() {
            watchers.answer_progress().await?;
            let owes_progress = watchers.owed_progress.is_some();
            tokio::select! {
                request = requests.try_next(), if is_open => match request? {
                    Some(Request::Watch(request)) => watchers.request(request).await?,
                    _ => is_open = false,
                },
                pages = poll_fn(|context| watchers.poll_pages(context)) => {
                    for (id, page) in pages {
                        watchers.deliver(id, page).await?;
                    }
                }
                _ = reports.tick() => watchers.report_progress().await?,
                () = async { sleep(PROGRESS_RETRY).await }, if owes_progress => {}
            }
        }
        Ok(())
    }
}

impl Watchers<'_> {
    async fn request(&mut self, request: etcd::WatchRequest) -> Result<(), Status> {
        match (request.create_request, request.cancel_request, request.progress_request) {
            (Some(options), None, None) => self.create(options).await?,
            (None, Some(etcd::WatchCancel { watch_id }), None) => {
                if self.by_id.remove(&watch_id).is_some() || self.compacted.remove(&watch_id) {
                    let revision = self.api.view(true).await?.revision();
                    self.outbox
                        .send(WatchResponse { canceled: true, ..self.response(watch_id, revision) })
                        .await?;
                }
            }
            (None, None, Some(_)) => self.owed_progress = Some(self.api.view(true).await?.revision()),
            _ => return Err(Status::invalid_argument("a WatchRequest must have exactly one request")),
        }
        Ok(())
    }

    async fn create(&mut self, mut options: etcd::WatchCreate) -> Result<(), Status> {
        // As in etcd, a watch from now starts at this replica's revision, and so needs no quorum. If the replica is behind, the
        // watch has some earlier events too, and still misses no later one.
        let revision = self.api.node.view_local().await.map_err(failed)?.revision();
        if options.key.is_empty() {
            options.key.push(0);
        }
        if let Some(cancel_reason) = self.refusal(&options) {
            let refused = WatchResponse {
                created: true,
                canceled: true,
                cancel_reason,
                ..self.response(NO_WATCH, revision)
            };
            return self.outbox.send(refused).await;
        }
        let id = if options.watch_id == 0 { self.unused_id() } else { options.watch_id };
        let start = if options.start_revision == 0 {
            revision.next()
        } else {
            Revision(options.start_revision.cast_unsigned())
        };
        let keys = KeyRange::new(std::mem::take(&mut options.key), std::mem::take(&mut options.range_end));
        let watch = self.api.node.watch_from(keys, start);
        let waker = Waker::from(Arc::new(WatchWaker { id, woken: Arc::clone(&self.woken) }));
        // A watch learns its waker at its first poll.
        waker.wake_by_ref();
        self.by_id.insert(
            id,
            Watcher { watch, waker, options, is_quiet: true, _counted: Arc::clone(&self.api.watchers) },
        );
        self.outbox.send(WatchResponse { created: true, ..self.response(id, revision) }).await
    }

    fn unused_id(&mut self) -> i64 {
        while self.is_in_use(self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    fn is_in_use(&self, id: i64) -> bool {
        self.by_id.contains_key(&id) || self.compacted.contains(&id)
    }

    fn refusal(&self, options: &etcd::WatchCreate) -> Option<String> {
        let max_watches = self.api.limits.max_watches_per_stream as usize;
        Some(if !matches!(options.range_end[..], [] | [0]) && options.key >= options.range_end {
            "mvcc: watcher range is empty".to_owned()
        } else if options.watch_id != 0 && self.is_in_use(options.watch_id) {
            "mvcc: duplicate watch ID provided on the WatchStream".to_owned()
        } else if options.watch_id == NO_WATCH {
            format!("watch_id {NO_WATCH} stands for all watches: choose another")
        } else if options.start_revision < 0 {
            compacted().message().to_owned()
        } else if self.by_id.len() + self.compacted.len() >= max_watches {
            format!("the stream has {max_watches} watches: cancel some, or raise --max-watches-per-stream")
        } else {
            return None;
        })
    }

    /// At most one page of each watch, so that a busy watch starves no other.
    fn poll_pages(&mut self, context: &mut Context<'_>) -> Poll<Pages> {
        let mut woken = lock(&self.woken);
        woken.task = Some(context.waker().clone());
        let ids = std::mem::take(&mut woken.ids);
        drop(woken);

        let mut pages = Vec::new();
        for id in ids {
            let Some(watcher) = self.by_id.get_mut(&id) else { continue };
            if let Poll::Ready(page) = watcher.watch.poll_next(&mut Context::from_waker(&watcher.waker)) {
                pages.push((id, page));
                // It may have another page, and has not stored its waker.
                watcher.waker.wake_by_ref();
            }
        }
        if pages.is_empty() { Poll::Pending } else { Poll::Ready(pages) }
    }

    async fn deliver(&mut self, id: i64, page: Result<EventPage, CoordinationError>) -> Result<(), Status> {
        let page = match page {
            Ok(page) => page,
            Err(CoordinationError::Refused(KeyspaceError::Compacted { compacted, .. })) => {
                self.by_id.remove(&id);
                self.compacted.insert(id);
                let compact_revision = compacted.0.cast_signed();
                return self
                    .outbox
                    .send(WatchResponse {
                        canceled: true,
                        compact_revision,
                        ..self.response(id, Revision(0))
                    })
                    .await;
            }
            Err(error) => return Err(failed(error)),
        };
        let empty = self.response(id, page.revision);
        let Some(watcher) = self.by_id.get_mut(&id) else { return Ok(()) };
        let (mut response, mut bytes) = (empty.clone(), 0);
        for event in page.events.iter().filter_map(|event| translate(event, &watcher.options, page.compacted))
        {
            let size = event.encoded_len();
            if watcher.options.fragment && bytes > 0 && bytes + size > self.api.request_limit.bytes() {
                self.outbox.send(WatchResponse { fragment: true, ..response }).await?;
                (response, bytes) = (empty.clone(), 0);
            }
            bytes += size;
            response.events.push(event);
        }
        if response.events.is_empty() {
            return Ok(());
        }
        watcher.is_quiet = false;
        self.outbox.send(response).await
    }

    /// Reports the revision up to which all watches have sent their events, once none is behind.
    async fn answer_progress(&mut self) -> Result<(), Status> {
        let Some(owed) = self.owed_progress else { return Ok(()) };
        // `None`, for a watch that is behind, is the minimum.
        match self.by_id.values().map(|watcher| watcher.watch.progress()).min() {
            Some(Some(revision)) if revision >= owed => {
                self.outbox.send(self.response(NO_WATCH, revision)).await?
            }
            Some(_) => return Ok(()),
            None => {}
        }
        self.owed_progress = None;
        Ok(())
    }

    async fn report_progress(&mut self) -> Result<(), Status> {
        let mut reports = Vec::new();
        for (id, watcher) in &mut self.by_id {
            if std::mem::replace(&mut watcher.is_quiet, true) && watcher.options.progress_notify {
                reports.extend(watcher.watch.progress().map(|revision| (*id, revision)));
            }
        }
        for (id, revision) in reports {
            self.outbox.send(self.response(id, revision)).await?;
        }
        Ok(())
    }

    fn response(&self, watch_id: i64, revision: Revision) -> WatchResponse {
        WatchResponse { header: self.api.header(revision), watch_id, ..WatchResponse::default() }
    }
}

/// `None` for an event that the watch filters out.
fn translate(
    event: &KeyEvent,
    options: &etcd::WatchCreate,
    compacted: Option<Revision>,
) -> Option<etcd::Event> {
    let (kind, filter) = if event.is_delete() {
        (EventType::Delete, Filter::NoDelete)
    } else {
        (EventType::Put, Filter::NoPut)
    };
    // The previous value of an event at the compacted revision counts as compacted.
    let previous = event.previous.as_ref().filter(|_| options.prev_kv && compacted != Some(event.revision()));
    (!options.filters.contains(&(filter as i32))).then(|| etcd::Event {
        kind: kind as i32,
        kv: Some(key_value(&event.entry)),
        prev_kv: previous.map(key_value),
    })
}
