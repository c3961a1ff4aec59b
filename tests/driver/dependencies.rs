//! The features of the driver bring in no dependency that they do not need.
//!
//! These tests are in this package because `cargo tree --offline` can only list dependencies that have been downloaded.

#[path = "../support/dependencies.rs"]
mod dependencies;

use dependencies::{dependencies, unexpected_packages};

#[test]
fn the_driver_brings_no_heavy_dependency() {
    let tree = dependencies(&["--features", "std"]);
    let heavy =
        ["stateright", "clap", "indicatif", "tokio", "proptest", "rand", "criterion", "libfuzzer-sys"];
    assert_eq!(unexpected_packages(&tree, |name| !heavy.contains(&name)), [""; 0]);
}

#[cfg(all(feature = "http", feature = "metrics", feature = "tls", feature = "tracing"))]
#[test]
fn the_driver_comes_without_redb() {
    let tree = dependencies(&["--features", "http,metrics,tls,tracing"]);
    assert!(tree.contains("\ntokio ") && tree.contains("\nrustls "), "{tree}");
    assert_eq!(unexpected_packages(&tree, |name| name != "redb"), [""; 0]);
}
