//! A hook for mutation testing, which tells whether the line that a mutant edited was executed. In the real
//! sources it is a stub.

/// Whether this process executed the edited line; `None` if there is none.
///
/// The command `mutants` replaces this file, in its copy of the sources, with one that reads the flag that
/// the edited line sets.
#[must_use]
pub fn reached() -> Option<bool> {
    None
}
