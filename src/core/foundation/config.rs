//! Configuration types that all protocols share: `Member` pairs a node id with its configuration, and
//! `ConfigError` describes an invalid field.

use alloc::string::String;
use alloc::sync::Arc;
use core::fmt;

use crate::id::NodeId;

/// One node and its configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "made by the embedder")]
pub struct Member<C> {
    /// This node. A process that plays several roles runs one machine for each, with different ids.
    pub me: NodeId,
    /// The configuration, which the nodes of one process can share. Timing and limits may differ from node to node.
    pub config: Arc<C>,
}

/// An invalid field of a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_structs, reason = "a field and a sentence; there is nothing to add")]
pub struct ConfigError {
    /// The name of the field.
    pub field: &'static str,
    /// Its value or what is wrong with it, and the remedy: a sentence that begins with the field.
    pub problem: String,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.field, self.problem)
    }
}

impl core::error::Error for ConfigError {}

/// Returns a [`ConfigError`] from the function unless the condition holds.
#[doc(hidden)]
#[macro_export]
macro_rules! __require {
    ($valid:expr, $field:expr, $($problem:tt)+) => {
        if !$valid {
            let problem = ::alloc::format!($($problem)+);
            return Err($crate::config::ConfigError { field: $field, problem });
        }
    };
}
#[allow(unused_imports, reason = "for the protocols, which are features")]
pub(crate) use __require as require;

/// Gives each of these private fields of a configuration a getter and a setter, under the feature `check`.
///
/// The fields are internal tuning, so applications do not set them. A world or a test needs small values,
/// because it could not reach a compaction or a full queue otherwise. serde still reads and writes the
/// fields, so a configuration file that names one keeps its meaning.
#[allow(unused_macros, reason = "for the protocols, which are features")]
macro_rules! tuning {
    ($config:ty { $($field:ident / $setter:ident: $type:ty,)+ }) => {
        /// Internal tuning, for model checks and tests. These methods may change in any release.
        #[cfg(feature = "check")]
        impl $config {
            $(
                #[doc = concat!("The value of `", stringify!($field), "`.")]
                #[must_use]
                pub const fn $field(&self) -> $type {
                    self.$field
                }

                #[doc = concat!("Sets `", stringify!($field), "`.")]
                pub const fn $setter(&mut self, value: $type) {
                    self.$field = value;
                }
            )+
        }
    };
}
#[allow(unused_imports, reason = "for the protocols, which are features")]
pub(crate) use tuning;
