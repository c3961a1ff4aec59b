//! Compares bytes with the files in `tests/data/golden`. With `QUORATE_BLESS=1`, a missing file is written.

use std::path::{Path, PathBuf};

pub(crate) fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../data/golden").join(format!("{name}.bin"))
}

/// Compares `bytes` with the golden file `name`.
pub(crate) fn same_bytes(name: &str, bytes: &[u8]) {
    let path = path(name);
    if !path.exists() && std::env::var_os("QUORATE_BLESS").is_some() {
        std::fs::write(&path, bytes).unwrap();
    }
    let golden = std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    assert_eq!(bytes, golden, "{name}: the encoding has changed");
}
