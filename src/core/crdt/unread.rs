//! A zero-sized stand-in for `document/unread.rs`. Values that this release cannot decode are kept only
//! inside a `Document`, so without the feature `derive` there are none to store.
#![allow(clippy::unused_self, clippy::ptr_arg, reason = "the methods of `document/unread.rs`")]

use alloc::vec::Vec;

use super::{Change, Join};
use crate::clock::{Dot, Timestamp};

/// Would hold the entries and keys of a store that this release cannot decode. Without `derive`, it is always
/// empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Unread;

impl Unread {
    pub(super) const NONE: Self = Self;

    pub(super) const fn is_empty(&self) -> bool {
        true
    }

    pub(super) const fn is_vacant(&self) -> bool {
        true
    }

    pub(super) const fn clear(&mut self, _: &mut Change<'_>) -> Self {
        Self
    }

    pub(super) const fn join(&mut self, _: &Self, _: &Join<'_>) {}

    pub(super) const fn is_changed_by(&self, _: &Self, _: &Join<'_>) -> bool {
        false
    }

    pub(super) const fn latest_write(&self) -> Option<(Timestamp, Dot)> {
        None
    }

    pub(super) const fn dots(&self, _: &mut Vec<Dot>) {}
}
