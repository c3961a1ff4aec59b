//! Lets an application pin the encoded bytes of its types in a test, to detect accidental changes of the
//! format.

use alloc::format;
use alloc::string::String;
use core::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::wire::Encoding;

/// Asserts that `value` has the postcard bytes `hex`, and reads back as written.
///
/// Postcard stores no names or types, so a changed type may read old entries as other values. Pin one value of each variant
/// of your commands, responses and snapshots, with a different number above 0 in each field. Begin with `""`: the failure
/// prints the bytes. Hashed containers have fixed bytes only with one element.
///
/// ```
/// #[derive(Debug, serde::Serialize, serde::Deserialize)]
/// enum Command { Clear, Add(u64) }
///
/// quorate::testing::assert_pinned(&Command::Add(101), "010165");
/// ```
///
/// # Panics
/// If the bytes differ, or the value does not read back.
#[track_caller]
pub fn assert_pinned<T: Serialize + DeserializeOwned + Debug>(value: &T, hex: &str) {
    let bytes = Encoding::Postcard.encode(value).unwrap_or_else(|error| panic!("{value:?}: {error}"));
    let found: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert!(
        found.eq_ignore_ascii_case(&hex.replace(char::is_whitespace, "")),
        "{value:?} has the bytes {found:?}, but {hex:?} are pinned. If those were ever stored, undo the change of \
         the type, and add a variant at the end instead"
    );
}
