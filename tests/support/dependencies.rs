//! Lists what the package `quorate` depends on.

use std::process::Command;

/// The packages in `tree` that are not `allowed`. `tree` is the output of `cargo tree --prefix none`.
pub(crate) fn unexpected_packages(tree: &str, allowed: impl Fn(&str) -> bool) -> Vec<&str> {
    let names = tree.lines().filter_map(|line| line.split_whitespace().next());
    names.filter(|name| !allowed(name)).collect()
}

/// The normal dependencies of the crate with these features, which must be among those of this test.
pub(crate) fn dependencies(features: &[&str]) -> String {
    let mut command = Command::new(option_env!("CARGO").unwrap_or("cargo"));
    command.args(["tree", "--package", "quorate", "--edges", "normal", "--prefix", "none"]);
    command.args(["--offline", "--locked"]).args(features).current_dir(env!("CARGO_MANIFEST_DIR"));
    let output = command.output().expect("cargo runs");
    assert!(output.status.success(), "{command:?} fails: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
