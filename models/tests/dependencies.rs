//! A check in a test needs no command line, and builds none of its dependencies.

use std::collections::BTreeSet;
use std::process::Command;

/// The most packages of the checker without its command line. A user's test adds `quorate`.
const PACKAGES_MAX: usize = 55;

/// The name and the version of each package that the checker builds with these options.
fn packages(options: &[&str]) -> BTreeSet<(String, String)> {
    let mut command = Command::new(env!("CARGO"));
    command.args(["tree", "--package", "quorate-check", "--edges", "normal,build", "--prefix", "none"]);
    command.args(["--offline", "--locked"]).args(options).current_dir(env!("CARGO_MANIFEST_DIR"));
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?} fails: {}", String::from_utf8_lossy(&output.stderr));
    let package = |line: &str| {
        let mut words = line.split(' ').map(str::to_owned);
        words.next().zip(words.next())
    };
    String::from_utf8(output.stdout).unwrap().lines().filter_map(package).collect()
}

#[test]
fn only_the_default_features_bring_a_command_line() {
    let with = packages(&[]);
    let without = packages(&["--no-default-features", "--features", "state-machine"]);
    for wanted in ["clap", "indicatif", "maud", "plotters", "quick-junit", "toml"] {
        assert!(with.iter().any(|(name, _)| name == wanted), "the default features lack {wanted}");
        assert!(without.iter().all(|(name, _)| name != wanted), "a test builds {wanted}");
    }
    // Other systems need packages of their own.
    if cfg!(target_os = "linux") {
        assert!(without.len() <= PACKAGES_MAX, "a test builds {} packages: {without:?}", without.len());
    }
}
