//! Reports of problems with the connections between nodes that only an operator can solve.

use core::fmt;
use core::panic::RefUnwindSafe;
use core::time::Duration;
use std::sync::{Arc, Mutex};

use crate::driver::runtime::{Throttle, lock, print_problem};
use crate::id::NodeId;

/// The minimum time between two lines on standard error for the same kind of error and peer. A node retries
/// connecting several times a second, which would otherwise flood the log.
const PRINT_INTERVAL: Duration = Duration::from_secs(60);

/// A problem with the connections between nodes. The node continues, and tries again. The text names the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("{text}")]
pub struct LinkError {
    /// What has failed.
    pub kind: LinkErrorKind,
    /// The peer that this node tried to reach. `None` for an incoming connection, and for a problem of this node.
    pub peer: Option<NodeId>,
    text: String,
}

/// The kind of a [`LinkError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum LinkErrorKind {
    /// A host name does not resolve.
    Unresolved,
    /// The node cannot accept connections: its link has failed, or most likely the process has no free file descriptor.
    Accept,
    /// The other side's certificate is not valid, or names another node or cluster.
    WrongCertificate,
    /// TLS has failed for another reason: the other side has refused this node's certificate, or has no TLS.
    Handshake,
    /// A connection is in plain text, but this node requires TLS. Or this node has TLS, but its mode still admits
    /// plain text.
    PlainText,
    /// This node's certificate files have changed, and are invalid. Or its secret has changed, which needs a restart.
    Reload,
    /// This node's certificate has expired, or will soon.
    Expiring,
    /// The peer is a host of many groups and this node is not, or the reverse.
    OtherKind,
    /// The sender belongs to another sharded cluster with the same cluster id.
    OtherCluster,
    /// A frame or a certificate names another sender than the [link](crate::driver::link) has verified.
    WrongSender,
    /// The application's [link](crate::driver::link) cannot connect, for another reason than a peer that is down.
    Connect,
    /// This node's own name resolves to a loopback address, at which its peers on other hosts cannot reach it.
    Loopback,
    /// The peer runs a release before 0.1.1. This node sends it no messages.
    Outdated,
    /// A node does not accept the key, the cluster id or the state machine of a client.
    ClientRejected,
}

impl LinkError {
    pub(in crate::driver) const fn new(kind: LinkErrorKind, peer: Option<NodeId>, text: String) -> Self {
        Self { kind, peer, text }
    }

    /// Whether to print this error now. Errors about our own certificate bypass the throttle. They are
    /// repeated only once an hour anyway, so suppressing one would hide it for that long.
    fn is_due(&self, throttle: &mut Throttle<(LinkErrorKind, Option<NodeId>)>) -> bool {
        matches!(self.kind, LinkErrorKind::Reload | LinkErrorKind::Expiring)
            || throttle.admits((self.kind, self.peer))
    }
}

/// Receives each [`LinkError`]. The default prints to standard error, at most one line a minute for each kind and peer.
/// It prints each new problem of this node's own certificate at once.
#[derive(Clone)]
pub struct OnLinkError {
    report: Arc<dyn Fn(LinkError) + Send + Sync + RefUnwindSafe>,
    #[cfg_attr(not(feature = "saga"), allow(dead_code, reason = "only sagas set a prefix"))]
    is_default: bool,
}

impl OnLinkError {
    /// Calls `report` in a task of the node, so it must not block: print with a [`LogQueue`](crate::driver::LogQueue).
    /// Any host that reaches the node's port can cause calls.
    pub fn new(report: impl FnMut(LinkError) + Send + 'static) -> Self {
        let report = Mutex::new(report);
        Self { report: Arc::new(move |error| lock(&report)(error)), is_default: false }
    }

    fn printing(prefix: String) -> Self {
        let mut throttle = Throttle::new(PRINT_INTERVAL);
        let print = move |error: LinkError| {
            if error.is_due(&mut throttle) {
                print_problem(&format_args!("{prefix}{error}"));
            }
        };
        Self { is_default: true, ..Self::new(print) }
    }

    /// Makes the default print `prefix` before each text. A function of the application is kept.
    #[cfg(feature = "saga")]
    pub(in crate::driver) fn prefix_default(&mut self, prefix: &str) {
        if self.is_default {
            *self = Self::printing(prefix.to_owned());
        }
    }

    pub(in crate::driver) fn report(&self, error: LinkError) {
        event!(warn, "{error}");
        (self.report)(error);
    }
}

impl Default for OnLinkError {
    fn default() -> Self {
        Self::printing(String::new())
    }
}

impl fmt::Debug for OnLinkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OnLinkError").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_problem_of_the_own_certificate_is_printed() {
        let mut throttle = Throttle::new(PRINT_INTERVAL);
        let mut printed = |kind| {
            ["first", "second"].map(|text| LinkError::new(kind, None, text.into()).is_due(&mut throttle))
        };
        assert_eq!(printed(LinkErrorKind::Reload), [true, true]);
        assert_eq!(printed(LinkErrorKind::Expiring), [true, true]);
        assert_eq!(printed(LinkErrorKind::Handshake), [true, false]);
    }
}
