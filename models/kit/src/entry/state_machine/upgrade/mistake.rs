//! The properties of an upgrade, and the message for a violation of each.

use std::fmt;

use crate::assertion::shortened;
use crate::encoding_properties::{self, ANSWERS_AGREE, SNAPSHOTS_PRESERVE_BEHAVIOUR, VALUES_READ_BACK};

const CONSTANTS: &str = "the new release can start on the data of the old one";
const NEW_READS_OLD: &str = "the new release reads what the old one writes";
const OLD_READS_NEW: &str = "the old release reads what the new one writes before the activation";
const ALIKE: &str = "both releases behave alike before the activation";
const NO_PANIC: &str = "neither release panics";

/// The properties that a check which passes has verified.
pub(super) const PROPERTIES: [&str; 8] = [
    CONSTANTS,
    VALUES_READ_BACK,
    NEW_READS_OLD,
    OLD_READS_NEW,
    ALIKE,
    SNAPSHOTS_PRESERVE_BEHAVIOUR,
    ANSWERS_AGREE,
    NO_PANIC,
];

/// A violated property.
#[derive(Clone, Copy)]
pub(super) enum Violated {
    Constants,
    ReadBack,
    NewReadsOld,
    OldReadsNew,
    Alike,
    Snapshots,
    Answers,
    NoPanic,
}

impl Violated {
    /// `detail` shows the values that violate this property.
    pub(super) fn because(self, detail: String) -> UpgradeMistake {
        let shared = |property| (property, encoding_properties::remedy(property));
        let (property, remedy) = match self {
            Self::Constants => (CONSTANTS, None),
            Self::NoPanic => (NO_PANIC, None),
            Self::ReadBack => shared(VALUES_READ_BACK),
            Self::Snapshots => shared(SNAPSHOTS_PRESERVE_BEHAVIOUR),
            Self::Answers => shared(ANSWERS_AGREE),
            Self::NewReadsOld => (NEW_READS_OLD, Some(KEEP_THE_LAYOUT)),
            Self::OldReadsNew => (OLD_READS_NEW, Some(DELAY_THE_USE)),
            Self::Alike => (ALIKE, Some(GATE_THE_BEHAVIOUR)),
        };
        UpgradeMistake {
            verdict: format!("VIOLATED: {property}"),
            detail: Some(detail),
            remedy,
            trace: Vec::new(),
        }
    }
}

const KEEP_THE_LAYOUT: &str = "Keep the names and the order of fields and variants, and add variants at the end. \
    `#[serde(rename)]` keeps an old name. A new field needs `#[serde(default)]`, and `Encoding::SelfDescribing` in \
    both releases";
const DELAY_THE_USE: &str = "Raise `VERSION`, and return it from `version_of` for each command that uses a new field \
    or variant. In responses and snapshots, use them only after `set_version`. Omit an unused field with \
    `skip_serializing_if`. Keep the names and the order of the existing fields and variants";
const GATE_THE_BEHAVIOUR: &str = "Raise `VERSION`, and keep the old behaviour until `set_version` is called with the \
    new version. If you have deleted the code for an earlier version, raise `MIN_VERSION`. Neither release may depend \
    on a clock, or on the order of a `HashMap`";

/// Why the check of an upgrade fails.
pub(super) struct UpgradeMistake {
    verdict: String,
    detail: Option<String>,
    remedy: Option<&'static str>,
    /// The steps that lead to the mistake. Empty if the mistake does not depend on a log.
    trace: Vec<String>,
}

impl UpgradeMistake {
    /// No log has met the `condition`, without which the check is vacuous.
    pub(super) fn never_reached(condition: &str, remedy: &'static str) -> Self {
        let verdict = format!("NEVER REACHED: {condition}");
        Self { verdict, detail: None, remedy: Some(remedy), trace: Vec::new() }
    }

    pub(super) fn after(self, trace: Vec<String>) -> Self {
        Self { trace, ..self }
    }
}

impl fmt::Display for UpgradeMistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.verdict)?;
        for line in self.detail.as_deref().into_iter().chain(self.remedy) {
            write!(f, "\n{}", shortened(line))?;
        }
        if !self.trace.is_empty() {
            f.write_str("\na shortest trace:")?;
        }
        (1..).zip(&self.trace).try_for_each(|(number, step)| write!(f, "\n{number:>4}. {}", shortened(step)))
    }
}
