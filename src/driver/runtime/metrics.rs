//! Metrics: the counters of one node. Its tasks share them, readers get a snapshot.

use core::time::Duration;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use super::lock;
use super::log::dropped_lines;
use crate::durable::Identity;

/// The upper bounds of the buckets for the duration of batches, in microseconds.
pub(in crate::driver) const BUCKET_MICROS: [u64; 12] =
    [250, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 1_000_000, 3_000_000, 10_000_000];

macro_rules! counters {
    ($($(#[doc = $doc:literal])* $name:ident),* $(,)?) => {
        /// Counters of a node's activity since its start. Each counter is exact, but they are not read at the same
        /// instant.
        ///
        /// With the feature `metrics`, each is also reported as `quorate_<name>_total` with the labels `cluster` and `node`,
        /// and the duration of each batch as the histogram `quorate_batch_seconds`. Install the recorder before the node starts.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct Metrics {
            $($(#[doc = $doc])* pub $name: u64,)*
            /// Lines and events that a [`LogQueue`](crate::driver::LogQueue) has dropped. This counter belongs to the whole process, so the
            /// feature `metrics` reports it without labels.
            pub log_lines_dropped: u64,
            pub(in crate::driver) batch_times: BatchTimes,
        }

        impl Metrics {
            /// The name and the value of each counter.
            pub fn counters(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
                [$((stringify!($name), self.$name),)* ("log_lines_dropped", self.log_lines_dropped)].into_iter()
            }
        }

        /// The counters that the tasks update.
        #[derive(Debug)]
        pub(in crate::driver) struct Counters {
            $(pub(in crate::driver) $name: Counter,)*
            batch_times: Mutex<BatchTimes>,
            #[cfg(feature = "metrics")]
            batch_seconds: metrics::Histogram,
        }

        impl Counters {
            #[cfg_attr(not(feature = "metrics"), allow(unused_variables, reason = "only labels need the identity"))]
            pub(in crate::driver) fn new(identity: Identity) -> Self {
                #[cfg(feature = "metrics")]
                let labels = [("cluster", identity.cluster.0.to_string()), ("node", identity.node.0.to_string())];
                Self {
                    $($name: Counter {
                        count: AtomicU64::new(0),
                        #[cfg(feature = "metrics")]
                        exported: metrics::counter!(concat!("quorate_", stringify!($name), "_total"), &labels),
                    },)*
                    batch_times: Mutex::default(),
                    #[cfg(feature = "metrics")]
                    batch_seconds: metrics::histogram!("quorate_batch_seconds", &labels),
                }
            }

            pub(in crate::driver) fn snapshot(&self) -> Metrics {
                let batch_times = *lock(&self.batch_times);
                let log_lines_dropped = dropped_lines();
                Metrics { $($name: self.$name.count.load(Ordering::Relaxed),)* log_lines_dropped, batch_times }
            }
        }
    };
}

impl Counters {
    /// Counts a batch whose write and sync took `time`.
    pub(in crate::driver) fn on_batch(&self, time: Duration) {
        #[cfg(feature = "metrics")]
        self.batch_seconds.record(time);
        self.batches.increment();
        let bucket = BUCKET_MICROS.partition_point(|bound| Duration::from_micros(*bound) < time);
        let mut times = lock(&self.batch_times);
        times.counts[bucket] += 1;
        times.sum = times.sum.saturating_add(time);
    }
}

/// A histogram of the time taken to write and fsync a batch. The extra last bucket counts the batches that
/// exceed every bound in [`BUCKET_MICROS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::driver) struct BatchTimes {
    pub(in crate::driver) counts: [u64; BUCKET_MICROS.len() + 1],
    pub(in crate::driver) sum: Duration,
}

/// One counter.
#[derive(Debug)]
pub(in crate::driver) struct Counter {
    count: AtomicU64,
    #[cfg(feature = "metrics")]
    exported: metrics::Counter,
}

impl Counter {
    pub(in crate::driver) fn add(&self, count: usize) {
        let count = u64::try_from(count).unwrap_or(u64::MAX);
        self.count.fetch_add(count, Ordering::Relaxed);
        #[cfg(feature = "metrics")]
        self.exported.increment(count);
    }

    pub(in crate::driver) fn increment(&self) {
        self.add(1);
    }
}

counters! {
    /// Inputs processed by the machine.
    steps,
    /// Requests passed to the machine.
    requests,
    /// Requests refused because the node was busy.
    requests_busy,
    /// Notices sent to the application.
    notices,
    /// Batches made durable, with one write and one sync each.
    batches,
    /// Records made durable.
    records,
    /// Ranges read from logs.
    loads,
    /// Frames written to connections, without keep-alives.
    frames_sent,
    /// Bytes of those frames, headers included.
    bytes_sent,
    /// Writes to connections, each of one or more frames.
    writes,
    /// Messages dropped because the receiver's queue was full, or the receiver was unreachable or unknown.
    messages_dropped,
    /// Messages dropped because they are longer than [`Limits::message_bytes`](crate::driver::Limits::message_bytes), or
    /// cannot be encoded. A machine that sends such messages makes no progress with them: raise this limit, or lower
    /// the machine's own limit.
    messages_too_long,
    /// Frames received and passed to the machine.
    frames_received,
    /// Connections closed because a frame was of another cluster, for another node or from an unknown one. A replica of a CRDT also
    /// counts each report that two processes have the id of one peer.
    rejected_identity,
    /// Connections closed because a frame claimed to be longer than allowed.
    rejected_too_long,
    /// Connections closed because a frame or its message was damaged or had an unknown format.
    rejected_damaged,
    /// Connections closed because of a certificate, another error of TLS, or plain text where TLS is required. A node whose
    /// certificate a peer refuses may count nothing: look at that peer.
    rejected_tls,
    /// Reloads of the TLS files that were refused, one each second. Meanwhile the old files and their authorities remain in use.
    tls_reloads_failed,
    /// Connections accepted.
    connections_accepted,
    /// Connections of peers that were accepted without TLS, and that no link has verified.
    connections_plain,
    /// Connections refused or [replaced](crate::driver::Limits::handshakes) because there were too many,
    /// or because no thread could be started.
    connections_refused,
    /// Connections closed because nothing arrived for three [keep-alive intervals](crate::driver::Limits::keep_alive), or a
    /// frame was [incomplete](crate::driver::Limits::frame_timeout) for too long, or the
    /// [handshake](crate::driver::Limits::handshake_timeout) took too long. Both sides of a connection count.
    connections_silent,
    /// Connections established to peers.
    connects,
    /// Connections established to peers that replace an earlier one.
    reconnects,
    /// Failed attempts to connect to a peer.
    connects_failed,
    /// Reads from the store that failed, and were repeated.
    reads_repeated,
    /// Scrubs that have read the whole store.
    scrubs,
    /// Damaged places that a scrub or a read has found.
    damage_found,
    /// Those of them that were written again, or are no longer needed.
    damage_repaired,
}
