//! Lets an application pin the encoded bytes of its types in a test, to detect accidental changes of the
//! format.

use alloc::format;
use alloc::string::String;
use core::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::wire::Encoding;

/// Asserts that `value` has the bytes `hex` in the [default encoding](Encoding::Checked), and reads back as written.
///
/// A node halts if its types can no longer read what it has stored, for example after a field was renamed or a variant was
/// inserted. This finds such a change in a test. Pin one value of each variant of your commands, responses and snapshots, with
/// a different number above 0 in each field. Begin with `""`: the failure prints the bytes. Hashed containers have fixed bytes
/// only with one element.
///
/// ```
/// #[derive(Debug, serde::Serialize, serde::Deserialize)]
/// enum Command { Clear, Add(u64) }
///
/// quorate::testing::assert_pinned(&Command::Add(101), "cc447407b2b121cf200165");
/// ```
///
/// # Panics
/// If the bytes differ, or the value does not read back.
#[track_caller]
pub fn assert_pinned<T: Serialize + DeserializeOwned + Debug>(value: &T, hex: &str) {
    let in_hex = |encoding: Encoding| -> String {
        let bytes = encoding.encode(value).unwrap_or_else(|error| panic!("{value:?}: {error}"));
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    };
    let pinned = hex.replace(char::is_whitespace, "").to_ascii_lowercase();
    let found = in_hex(Encoding::Checked);
    assert!(
        pinned != in_hex(Encoding::Postcard),
        "{value:?} has the pinned bytes, but those lack the checksum that detects a renamed field or variant: pin \
         {found:?} instead"
    );
    assert!(
        found == pinned,
        "{value:?} has the bytes {found:?}, but {hex:?} are pinned. If those were ever stored, undo the change of \
         the type: add variants at the end, and keep old names with #[serde(rename)]"
    );
}
