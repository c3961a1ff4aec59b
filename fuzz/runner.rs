//! The fuzz targets of all enabled families in one libFuzzer program. The variable `FUZZ_TARGET` selects one.
//!
//! One program compiles the generic code that targets share once, and links once. `fuzz/build` builds it, and `fuzz/run` starts it.
#![no_main]
#![allow(dead_code, unreachable_pub, reason = "the included files have other uses for the rest")]

#[cfg(feature = "kv")]
#[path = "../examples/kv/tests/kills/bytes.rs"]
mod bytes;
#[cfg(feature = "kv")]
#[path = "../examples/kv/src/command.rs"]
mod command;
#[cfg(feature = "store")]
#[path = "../tests/driver/store/recovery.rs"]
mod recovery;
#[cfg(feature = "kv")]
#[path = "../examples/kv/src/resp.rs"]
mod resp;

use std::sync::LazyLock;

use quorate_check::fuzz::{Target, assert_ok};

/// The targets that `quorate-models` lacks.
const EXTERNAL_TARGETS: &[Target] = &[
    #[cfg(feature = "kv")]
    ("kv_requests", |input| bytes::requests(input).map(|_| 0)),
    #[cfg(feature = "store")]
    ("wal_recovery", |input| recovery::edit_and_open(input).map(|_| 0)),
];

static SELECTED: LazyLock<Target> = LazyLock::new(|| {
    let wanted = std::env::var("FUZZ_TARGET").unwrap_or_default();
    let mut targets = quorate_models::targets::targets();
    targets.extend(EXTERNAL_TARGETS);
    targets.into_iter().find(|(name, _)| *name == wanted).unwrap_or_else(|| {
        eprintln!("FUZZ_TARGET is '{wanted}', which this program lacks: run `bash fuzz/build {wanted}`");
        std::process::exit(2)
    })
});

libfuzzer_sys::fuzz_target!(init: LazyLock::force(&SELECTED), |input: &[u8]| assert_ok(SELECTED.1(input)));
