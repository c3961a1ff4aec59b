//! Levels, bounds, kinds of properties and reductions: the plain types that both worlds and reports use.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// How large the bounds of a check are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// All checks together take minutes. For every change.
    #[default]
    Quick,
    /// The large worlds as well. For a nightly run.
    Standard,
    /// As large as the memory of a workstation allows.
    Deep,
}

/// Selects a bound by level.
pub const fn by_level<T: Copy>(level: Level, quick: T, standard: T, deep: T) -> T {
    match level {
        Level::Quick => quick,
        Level::Standard => standard,
        Level::Deep => deep,
    }
}

/// Bounds by name (`nodes`, `terms`, `requests`, `crashes`, `duplicates`, `in_flight`, ..). `None` means
/// unlimited.
pub type Bounds = BTreeMap<&'static str, Option<u64>>;

/// The kind of a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Holds in every reachable state.
    Always,
    /// Holds in at least one reachable state: the check is not vacuous.
    Sometimes,
    /// Holds at some state of every path.
    Eventually,
}

impl Kind {
    /// The kind in one word.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Always => "always",
            Self::Sometimes => "sometimes",
            Self::Eventually => "eventually",
        }
    }
}

/// What the scope summary (see `scope_summary.rs`) needs to know about a search, beyond the public fields of its
/// `Report`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Remarks {
    /// The claims of the spec that this kind of search does not check.
    pub(crate) skipped: Vec<(&'static str, Kind)>,
    /// Whether the spec has `Waiver::SkippedClaims`.
    pub(crate) may_skip: bool,
    /// Whether the spec has `Waiver::UnmetPremises`.
    pub(crate) may_miss_premises: bool,
    /// Lines about what else has limited the search.
    pub(crate) notes: Vec<String>,
    /// The line about equal messages, if some have merged.
    pub(crate) merge_note: Option<&'static str>,
    /// The properties that the report lists, although the search never evaluated them.
    pub(crate) unevaluated: Vec<&'static str>,
    pub(crate) is_up_to_symmetry: bool,
    /// Whether the call that returned the report has printed its summary, so that an assertion need not.
    pub(crate) is_printed: bool,
}

impl Remarks {
    pub(crate) const NONE: Self = Self {
        skipped: Vec::new(),
        may_skip: false,
        may_miss_premises: false,
        notes: Vec::new(),
        merge_note: None,
        unevaluated: Vec::new(),
        is_up_to_symmetry: false,
        is_printed: false,
    };
}

/// Remarks travel inside a `Coverage`. Users compare those by their public fields, so all remarks are equal.
impl PartialEq for Remarks {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Remarks {}

/// State-space reductions, which lose no violations. All are on by default. They can be switched off to measure
/// what each one saves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reductions {
    /// Symmetry: worlds that differ only by the names of their nodes count as one
    /// ([`symmetry`](crate::symmetry)).
    pub symmetry: bool,
    /// Messages without effect are removed from the network
    /// ([`Spec::is_without_effect`](crate::spec::Spec::is_without_effect)).
    pub messages_without_effect: bool,
    /// A message is dropped only when an action would otherwise exceed the limit on messages in flight. If
    /// neither that nor duplicates are limited, delivered messages stay in flight
    /// ([`Spec::faults_are_invisible`](crate::spec::Spec::faults_are_invisible)).
    pub late_losses: bool,
    /// After a step that sent nothing, the node's records become durable (or it crashes) before any other
    /// node acts ([`Spec::flushes_atomically`](crate::spec::Spec::flushes_atomically)).
    pub atomic_flushes: bool,
    /// Worlds are visited in the order of faults spent, and skipped if already visited with fewer faults
    /// ([`Spec::faults_are_invisible`](crate::spec::Spec::faults_are_invisible)).
    pub layers: bool,
}

impl Reductions {
    /// All reductions.
    pub const ALL: Self = Self {
        symmetry: true,
        messages_without_effect: true,
        late_losses: true,
        atomic_flushes: true,
        layers: true,
    };
    /// No reductions.
    pub const NONE: Self = Self {
        symmetry: false,
        messages_without_effect: false,
        late_losses: false,
        atomic_flushes: false,
        layers: false,
    };
}
