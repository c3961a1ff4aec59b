//! Flags: enabled or disabled. A set is a map from elements to flags.

use super::store::{Entries, dot_store, forward_to_store};
use super::{Change, DotStore, LwwRegister, Refusal};

/// The per-element flag of a set, which says whether the set contains that element.
pub(super) trait Flag: DotStore<Op = bool> {
    /// Whether the flag can never be enabled again once it is disabled. Its tombstone enforces that, so it
    /// must never be collected.
    const IS_FINAL: bool = false;

    fn is_enabled(&self) -> bool;
}

dot_store! {
    /// A flag that is enabled if it is enabled and disabled concurrently. The operation is the new state.
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | enable, disable | enabled |
    pub EnableWinsFlag<>(Entries<()>)
}

impl EnableWinsFlag {
    /// Whether the flag is enabled. It is not at first.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        !self.0.is_empty()
    }
}

impl DotStore for EnableWinsFlag {
    type Op = bool;

    fn apply(&mut self, enabled: bool, change: &mut Change<'_>) -> Result<Self, Refusal> {
        // Disabling removes only the entries that this replica has seen. The entry of a concurrent enable
        // survives, so the enable wins.
        Ok(Self(if enabled { self.0.replace((), change) } else { self.0.clear(change) }))
    }

    forward_to_store!();
}

dot_store! {
    /// A flag that is disabled if it is enabled and disabled concurrently. The operation is the new state.
    ///
    /// | concurrently | result |
    /// |---|---|
    /// | enable, disable | disabled |
    pub DisableWinsFlag<>(Entries<bool>)
}

impl DisableWinsFlag {
    /// Whether the flag is enabled. It is not at first.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        !self.0.is_empty() && self.0.values().all(|enabled| *enabled)
    }
}

impl DotStore for DisableWinsFlag {
    type Op = bool;

    fn apply(&mut self, enabled: bool, change: &mut Change<'_>) -> Result<Self, Refusal> {
        Ok(Self(self.0.replace(enabled, change)))
    }

    forward_to_store!();
}

dot_store! {
    /// A flag that is never disabled: the element of a grow-only set.
    pub(super) GrowFlag<>(Entries<()>)
}

impl DotStore for GrowFlag {
    type Op = bool;

    fn apply(&mut self, enabled: bool, change: &mut Change<'_>) -> Result<Self, Refusal> {
        match (enabled, self.0.is_empty() || change.is_in_map) {
            (false, _) => Err(Refusal::Final),
            (true, true) => Ok(Self(self.0.replace((), change))),
            (true, false) => Ok(Self::default()),
        }
    }

    forward_to_store!();
}

dot_store! {
    /// A flag that is enabled at most once and disabled at most once: the element of a two-phase set.
    pub(super) TwoPhaseFlag<>(Entries<bool>)
}

impl DotStore for TwoPhaseFlag {
    type Op = bool;

    fn apply(&mut self, enabled: bool, change: &mut Change<'_>) -> Result<Self, Refusal> {
        let is_new = self.0.is_empty();
        match (enabled, self.is_enabled()) {
            (true, false) if !is_new => Err(Refusal::Final),
            (true, true) | (false, false) if !is_new && !change.is_in_map => Ok(Self::default()),
            _ => Ok(Self(self.0.replace(enabled, change))),
        }
    }

    forward_to_store!();
}

impl Flag for EnableWinsFlag {
    fn is_enabled(&self) -> bool {
        self.is_enabled()
    }
}

impl Flag for DisableWinsFlag {
    fn is_enabled(&self) -> bool {
        self.is_enabled()
    }
}

impl Flag for GrowFlag {
    fn is_enabled(&self) -> bool {
        !self.0.is_empty()
    }
}

impl Flag for TwoPhaseFlag {
    const IS_FINAL: bool = true;

    fn is_enabled(&self) -> bool {
        !self.0.is_empty() && self.0.values().all(|enabled| *enabled)
    }
}

impl Flag for LwwRegister<bool> {
    fn is_enabled(&self) -> bool {
        self.value() == Some(&true)
    }
}
