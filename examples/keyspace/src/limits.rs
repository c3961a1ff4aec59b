//! The options that bound resources: those of the whole keyspace, and those of one node's clients.

use std::ops::RangeInclusive;
use std::time::Duration;

use clap::value_parser;
use quorate::driver::coordination::{CoordinationError, KeyspaceNode};
use quorate_operator::{parse_duration, parse_seconds, parse_size};

/// The descriptors that clients cannot use, because the store, the peers and the operator need them.
const RESERVED_DESCRIPTORS: u64 = 128;

#[derive(Clone, Copy, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Limits of the whole cluster, which this node sets when it starts")]
pub(crate) struct ClusterLimits {
    /// Refuses writes that would grow the keys and values beyond this size.
    #[arg(long, value_name = "SIZE", value_parser = parse_size::<u64>)]
    max_bytes: Option<u64>,
    /// Compacts old revisions beyond this size.
    #[arg(long, value_name = "SIZE", value_parser = parse_size::<u64>)]
    max_history_bytes: Option<u64>,
    /// Refuses longer leases. A number without a unit means seconds.
    #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
    max_ttl: Option<Duration>,
    /// Refuses a transaction with more conditions, or with more operations in one branch.
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(1..=1024))]
    max_txn_ops: Option<u32>,
    /// Refuses a write that deletes, compares or reads more keys. A lease has at most as many.
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u64).range(1..))]
    max_keys_per_write: Option<u64>,
}

impl ClusterLimits {
    /// Repeats until the cluster has a leader. If the keyspace refuses the limits, the node stops.
    pub(crate) async fn set(self, node: KeyspaceNode) -> Result<(), String> {
        loop {
            match self.try_set(&node).await {
                Ok(()) => return Ok(()),
                Err(CoordinationError::Refused(refusal)) => {
                    node.service().shutdown_gracefully();
                    return Err(refusal.to_string());
                }
                Err(_) => tokio::time::sleep(Duration::from_secs(1)).await,
            }
        }
    }

    async fn try_set(self, node: &KeyspaceNode) -> Result<(), CoordinationError> {
        let mut limits = node.status().await?.limits;
        limits.max_bytes = self.max_bytes.unwrap_or(limits.max_bytes);
        limits.max_history_bytes = self.max_history_bytes.unwrap_or(limits.max_history_bytes);
        limits.max_ttl = self.max_ttl.unwrap_or(limits.max_ttl);
        limits.max_txn_ops = self.max_txn_ops.unwrap_or(limits.max_txn_ops);
        limits.max_keys_per_write = self.max_keys_per_write.unwrap_or(limits.max_keys_per_write);
        node.set_limits(limits).await.map(drop)
    }
}

#[derive(Clone, Copy, clap::Args)]
pub(crate) struct RequestLimit {
    /// Refuses larger requests. Give all nodes the same value.
    #[arg(long, value_name = "SIZE", default_value = "1.5MiB", value_parser = size_in(1024..=32 << 20))]
    max_request_bytes: u32,
}

impl RequestLimit {
    pub(crate) fn bytes(self) -> usize {
        self.max_request_bytes as usize
    }

    /// A message is read up to this size, so that a client receives etcd's error for a request that is a little too large. It is also
    /// the size of the largest command in the log.
    pub(crate) fn message_bytes(self) -> usize {
        self.bytes() + (512 << 10)
    }
}

#[derive(Clone, Copy, clap::Args)]
#[command(next_help_heading = "Limits of this node's clients")]
pub(crate) struct ClientLimits {
    /// Further connections wait. The limit of open files may allow fewer.
    #[arg(long, value_name = "COUNT", default_value_t = 100_000, value_parser = value_parser!(u32).range(1..=10_000_000))]
    max_connections: u32,
    /// The calls and streams that one connection may have open.
    #[arg(long, value_name = "COUNT", default_value_t = 10_000, value_parser = value_parser!(u32).range(1..))]
    pub(crate) max_concurrent_streams: u32,
    /// Refuses further watches on one stream.
    #[arg(long, value_name = "COUNT", default_value_t = 100_000, value_parser = value_parser!(u32).range(1..))]
    pub(crate) max_watches_per_stream: u32,
    /// The unread requests of one gRPC connection. Each of its streams may use a 256th, and then waits.
    #[arg(long, value_name = "SIZE", default_value = "64MiB", value_parser = size_in(16 << 20..=1 << 30))]
    pub(crate) max_unread_bytes: u32,
    /// The time between two reports of progress to a quiet watch that has asked for them. A number without a unit
    /// means milliseconds.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = progress_interval)]
    watch_progress_interval: Duration,
}

impl ClientLimits {
    pub(crate) fn max_connections(self) -> usize {
        #[cfg(unix)]
        let descriptors = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        #[cfg(not(unix))]
        let descriptors = None::<u64>;
        let available = descriptors.unwrap_or(u64::MAX).saturating_sub(RESERVED_DESCRIPTORS);
        available.clamp(1, self.max_connections.into()) as usize
    }

    /// The window of one stream in HTTP/2's flow control.
    ///
    /// The library h2 charges up to 256 bytes for each unread frame, and closes the connection at half of its window. A renewal has
    /// about 15 bytes. With this ratio, flow control pauses a client first, even if seven of its streams are full of renewals.
    pub(crate) fn stream_window_bytes(self) -> u32 {
        self.max_unread_bytes / 256
    }

    pub(crate) fn progress_interval(self) -> Duration {
        self.watch_progress_interval
    }
}

fn size_in(range: RangeInclusive<u32>) -> impl Fn(&str) -> Result<u32, String> + Clone {
    move |text| {
        let bytes = u32::try_from(parse_size::<u64>(text)?).ok().filter(|bytes| range.contains(bytes));
        bytes.ok_or_else(|| format!("give {} to {} bytes", range.start(), range.end()))
    }
}

fn progress_interval(text: &str) -> Result<Duration, String> {
    let interval = text.parse().map(Duration::from_millis).or_else(|_| parse_duration(text))?;
    let valid = Duration::from_millis(100)..=Duration::from_millis(u32::MAX.into());
    valid.contains(&interval).then_some(interval).ok_or_else(|| "give 100ms to 49 days".to_owned())
}
