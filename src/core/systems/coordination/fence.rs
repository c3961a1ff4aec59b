//! Fencing tokens, and their check at the resource that a lock protects.
//!
//! A holder can pause between its check of the lock and its write, for longer than any TTL. Only the resource can refuse
//! that write. After Burrows, "The Chubby lock service", 2006, section 2.4.

use serde::{Deserialize, Serialize};

use crate::id::id;

id!(
    /// The number of one acquisition. Each later holder of a lock has a higher one. It is the revision that created the
    /// holder's key, which `etcdctl lock` passes as `ETCD_LOCK_REV`.
    FencingToken(u64),
    ""
);

/// The highest token that a resource has accepted. Use one fence for each lock.
///
/// Check and write atomically, and store the fence durably with the data, before you reply. A new holder should pass the
/// fence before its first *read* too: until then its predecessor can still write. In SQL the same check is
/// `UPDATE t SET value = $1, fence = $2 WHERE id = $3 AND fence <= $2`.
///
/// The holders of a semaphore act at the same time, so a fence would refuse all but the latest.
///
/// ```
/// use quorate::coordination::{Fence, FencingToken};
///
/// let mut fence = Fence::default();
/// assert!(fence.admit(FencingToken(34)).is_ok());
/// assert!(fence.admit(FencingToken(34)).is_ok());
/// assert!(fence.admit(FencingToken(33)).is_err());
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fence(FencingToken);

impl Fence {
    /// The fence of a resource that has stored `highest`.
    #[must_use]
    pub const fn new(highest: FencingToken) -> Self {
        Self(highest)
    }

    /// The token to store.
    #[must_use]
    pub const fn highest(&self) -> FencingToken {
        self.0
    }

    /// Accepts a request with this token, and refuses all lower tokens from now on.
    ///
    /// # Errors
    /// A higher token was accepted. The fence is unchanged.
    pub fn admit(&mut self, token: FencingToken) -> Result<(), StaleToken> {
        if token < self.0 {
            return Err(StaleToken { token, highest: self.0 });
        }
        self.0 = token;
        Ok(())
    }
}

/// A request came from a former holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
#[error("token {token} is below {highest}: the lock has a later holder; acquire it again")]
pub struct StaleToken {
    /// The token of the request.
    pub token: FencingToken,
    /// The highest token that the resource has accepted.
    pub highest: FencingToken,
}
