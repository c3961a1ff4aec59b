//! `Claim`, which describes what a contender wants to acquire, and how the contenders' keys are named.

use alloc::format;
use alloc::vec::Vec;

use super::RecipeError;
use crate::config::{ConfigError, require};
use crate::coordination::LeaseTerms;
use crate::coordination::keyspace::{KeyValue, LeaseId};

/// A request for a lock, a permit of a semaphore, a leadership, or an entry in the registry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Claim {
    /// The terms of its lease.
    pub terms: LeaseTerms,
    /// Whether it waits, as by default, or ends with [`RecipeError::Busy`].
    pub waits: bool,
    /// A lease that the caller renews, in place of a lease of its own. Contenders with one lease share one key, so they do
    /// not exclude each other. If the creation of the key has an unknown outcome, the key may remain until the lease ends.
    pub lease: Option<LeaseId>,
    /// The [level](crate::replicated::Status::level) that the cluster had before this claim began, or 0. It matters only with
    /// `lease`: from level 2 on, calls that share a key answer each other, so a cancelled call leaves the key exactly if
    /// another one still waits. Below it, only the latest call deletes the key. A wrong value never gives two holders.
    pub level: u32,
    pub(super) prefix: Vec<u8>,
    pub(super) value: Vec<u8>,
    /// `None` for an instance in the registry, which waits for nobody.
    pub(super) permits: Option<u32>,
}

impl Claim {
    /// An exclusive lock. `a` and `a/b` are independent locks.
    #[must_use]
    pub fn lock(name: impl AsRef<[u8]>) -> Self {
        Self::semaphore(name, 1)
    }

    /// One of `permits` permits. All contenders for the name must pass the same number.
    #[must_use]
    pub fn semaphore(name: impl AsRef<[u8]>, permits: u32) -> Self {
        Self::new(prefix_of(name.as_ref()), Vec::new(), Some(permits))
    }

    /// A leadership: a lock whose key shows `value` to observers.
    #[must_use]
    pub fn campaign(name: impl AsRef<[u8]>, value: impl Into<Vec<u8>>) -> Self {
        Self::new(prefix_of(name.as_ref()), value.into(), Some(1))
    }

    pub(in crate::systems::coordination) fn new(
        prefix: Vec<u8>,
        value: Vec<u8>,
        permits: Option<u32>,
    ) -> Self {
        Self { terms: LeaseTerms::default(), waits: true, lease: None, level: 0, prefix, value, permits }
    }

    /// Whether several calls may share our key, and the cluster's level guarantees that each of them answers
    /// challenges (see `challenge.rs`).
    pub(super) const fn has_challenges(&self) -> bool {
        self.lease.is_some() && self.level >= 2
    }

    /// Whether this is an instance in the service registry that manages its own lease.
    pub(super) const fn is_registration(&self) -> bool {
        self.permits.is_none() && self.lease.is_none()
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        require!(self.prefix != b"/", "name", "is empty: name the lock or the election");
        require!(self.permits != Some(0), "permits", "is 0: nobody could ever hold one");
        self.terms.validate()
    }

    /// `NAME/LEASE`, with the lease in hexadecimal. A semaphore appends `.PERMITS`.
    pub(super) fn key(&self, lease: LeaseId) -> Vec<u8> {
        let last = match self.permits {
            Some(permits @ 2..) => format!("{:x}.{permits}", lease.0),
            _ => format!("{:x}", lease.0),
        };
        [&self.prefix, last.as_bytes()].concat()
    }

    /// Checks the `older` contenders for a different number of permits. Fails if the oldest one differs.
    /// Otherwise returns the youngest one that differs, which we must wait for.
    ///
    /// That contender will usually fail on the same check. But if it reads the queue only after it has become
    /// the oldest, it sees no conflict and holds by its own number, so we cannot ignore it.
    pub(super) fn conflict_among<'a>(
        &self,
        older: &[&'a KeyValue],
    ) -> Result<Option<&'a KeyValue>, RecipeError> {
        if let Some(oldest) = older.iter().min_by_key(|entry| entry.create_revision()) {
            self.check_permits(oldest.key())?;
        }
        let conflicts = older.iter().copied().filter(|entry| self.check_permits(entry.key()).is_err());
        Ok(conflicts.max_by_key(|entry| entry.create_revision()))
    }

    /// Checks that the contender with the key `other` has the same number of permits.
    fn check_permits(&self, other: &[u8]) -> Result<(), RecipeError> {
        let suffix = other.get(self.prefix.len()..).and_then(|last| last.split(|byte| *byte == b'.').nth(1));
        let theirs = suffix.and_then(|digits| core::str::from_utf8(digits).ok()?.parse().ok()).unwrap_or(1);
        match self.permits {
            Some(ours) if ours != theirs => Err(RecipeError::PermitsDiffer { ours, theirs }),
            _ => Ok(()),
        }
    }
}

pub(in crate::systems::coordination) fn prefix_of(name: &[u8]) -> Vec<u8> {
    [name, b"/"].concat()
}

/// The entries directly below `prefix`. Deeper ones belong to other names.
pub(in crate::systems::coordination) fn children<'a>(
    prefix: &'a [u8],
    entries: impl IntoIterator<Item = &'a KeyValue>,
) -> impl Iterator<Item = &'a KeyValue> {
    entries
        .into_iter()
        .filter(move |entry| entry.key().strip_prefix(prefix).is_some_and(|last| !last.contains(&b'/')))
}
