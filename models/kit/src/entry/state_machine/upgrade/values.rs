//! Passes commands, responses and snapshots between releases, as bytes.
//!
//! The two releases have different types, so we cannot compare their values directly. We encode the value of
//! one release, decode it as the type of the other, and compare the hashes there.

use std::any::type_name;

use quorate::replicated::{ActiveLevel, Data, PartOf};
use quorate::wire::Encoding;

use super::Upgradable;
use super::mistake::{UpgradeMistake, Violated};
use crate::hash::fingerprint;
use crate::state_machine::Value;

/// The level of the cluster. From level 2 on, a state machine learns the id offset. Ours is not zero, so that
/// a release that begins to add it to its ids behaves differently.
pub(super) const LEVEL: ActiveLevel = ActiveLevel::new(2, 1 << 40);

/// Which release writes a value, and which reads it.
#[derive(Clone, Copy)]
pub(super) enum ReleaseDirection {
    OldToNew,
    NewToOld,
    NewToNew,
}

impl ReleaseDirection {
    /// Encodes `value` as the release `Writer` does, and decodes it as a `T`. `what` names the value.
    pub(super) fn pass<Writer: Upgradable, T: Data>(
        self,
        value: &impl Data,
        what: &dyn Fn() -> String,
    ) -> Result<T, UpgradeMistake> {
        let (writer, reader, violated) = match self {
            Self::OldToNew => ("old", "new", Violated::NewReadsOld),
            Self::NewToOld => ("new", "old", Violated::OldReadsNew),
            Self::NewToNew => ("new", "new", Violated::ReadBack),
        };
        // Plain postcard would hide two swapped fields from us, if both releases only store them and write
        // them back. So we always add the checksum. Whatever decodes with it also decodes to the same value
        // without it, so this covers the data that was written before there were checksums, too.
        let encoding =
            if Writer::ENCODING == Encoding::Postcard { Encoding::Checked } else { Writer::ENCODING };
        let bytes = encoding.encode(value).map_err(|error| {
            Violated::ReadBack.because(format!("the {writer} release cannot write {}: {error}", what()))
        })?;
        Encoding::decode(&bytes).map_err(|error| {
            let (what, target) = (what(), type_name::<T>());
            violated.because(format!(
                "the {writer} release writes {what}, which the {reader} release cannot read as a `{target}`: {error}"
            ))
        })
    }

    /// A replica of `Reader` that has restored a snapshot of `state`, which is at `version`.
    pub(super) fn restore<Writer: Upgradable, Reader: Upgradable>(
        self,
        state: &Writer,
        version: u32,
    ) -> Result<Reader, UpgradeMistake> {
        let mut replica = empty_at::<Reader>(version);
        for part in state.snapshot() {
            let part: PartOf<Reader> =
                self.pass::<Writer, _>(&part, &|| format!("a snapshot of {state:?}"))?;
            replica.restore(part);
        }
        replica.set_level(LEVEL);
        Ok(replica)
    }
}

/// The empty state at `version`. As in a real replica, version 0 is not announced.
pub(super) fn empty_at<S: Upgradable>(version: u32) -> S {
    let mut state = S::default().empty();
    if version > 0 {
        state.set_version(version);
    }
    state
}

/// A command of the user's lists, as each release reads it.
pub(super) struct ListedCommand<Old: Upgradable, New: Upgradable> {
    /// `None` if the command waits for a version that the old release lacks.
    pub(super) old: Option<Old::Command>,
    pub(super) new: New::Command,
    /// The command can enter the log once this version is active.
    pub(super) version: u32,
}

impl<Old: Upgradable, New: Upgradable> ListedCommand<Old, New> {
    /// A command that a node of the old release accepts.
    pub(super) fn of_old(old: Old::Command) -> Result<Self, UpgradeMistake> {
        let version = supported_version::<Old>(&old)?;
        let new = pass_command::<Old, New>(ReleaseDirection::OldToNew, &old)?;
        // A new node accepts the same command, and encodes it in its own way. Unless it holds the command
        // back, the old nodes must read that too.
        let new_version = supported_version::<New>(&new)?;
        if new_version <= Old::VERSION {
            let returned = pass_command::<New, Old>(ReleaseDirection::NewToOld, &new)?;
            ensure_unchanged(&old, &returned, Violated::NewReadsOld)?;
        }
        Ok(Self { old: Some(old), new, version: version.min(new_version) })
    }

    /// A command that a node of the new release accepts.
    pub(super) fn of_new(new: New::Command) -> Result<Self, UpgradeMistake> {
        let version = supported_version::<New>(&new)?;
        ensure_unchanged(
            &new,
            &pass_command::<New, New>(ReleaseDirection::NewToNew, &new)?,
            Violated::ReadBack,
        )?;
        if version > Old::VERSION {
            return Ok(Self { old: None, new, version });
        }
        let old = pass_command::<New, Old>(ReleaseDirection::NewToOld, &new)?;
        ensure_unchanged(
            &new,
            &pass_command::<Old, New>(ReleaseDirection::OldToNew, &old)?,
            Violated::OldReadsNew,
        )?;
        Ok(Self { old: Some(old), new, version })
    }
}

/// The version that `command` needs. Fails if its release never reaches that version.
fn supported_version<S: Upgradable>(command: &S::Command) -> Result<u32, UpgradeMistake> {
    let (needed, supported) = (S::version_of(command), S::VERSION);
    if needed <= supported {
        return Ok(needed);
    }
    Err(Violated::Constants.because(format!(
        "`version_of` {command:?} is {needed}, but the `VERSION` of `{}` is {supported}, so the command would wait \
         for ever: raise `VERSION`",
        type_name::<S>()
    )))
}

fn pass_command<Writer: Upgradable, Reader: Upgradable>(
    direction: ReleaseDirection,
    command: &Writer::Command,
) -> Result<Reader::Command, UpgradeMistake> {
    let what = || format!("the command {command:?} (its `version_of` is {})", Writer::version_of(command));
    direction.pass::<Writer, _>(command, &what)
}

fn ensure_unchanged<C: Value>(command: &C, returned: &C, violated: Violated) -> Result<(), UpgradeMistake> {
    if fingerprint(command) == fingerprint(returned) {
        return Ok(());
    }
    Err(violated.because(format!("the command {command:?} is read and written back as {returned:?}")))
}
