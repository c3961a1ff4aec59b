//! What `cargo run` says about `cargo verify` is true. It cannot ask the registry, which takes too long to build.

use quorate_check::check::Level;

const SOURCE: &str = concat!(include_str!("../first/left/lib.rs"), include_str!("../first/right/lib.rs"));

/// The protocol and the name of each world that plain `cargo verify` explores.
fn quick_worlds() -> Vec<(&'static str, &'static str)> {
    let checks = quorate_models::registry().protocols.into_iter().flat_map(|protocol| protocol.checks);
    let quick = checks.filter(|check| check.min_level() == Level::Quick);
    quick.map(|check| (check.protocol(), check.name())).collect()
}

/// For each call of `function` in `text`: its first string, and the text up to the next call.
fn calls<'a>(text: &'a str, function: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    text.split(function).skip(1).map(|call| (call.split('"').nth(1).unwrap(), call))
}

#[test]
fn the_first_worlds_are_quick_worlds_of_five_protocols() {
    let quick = quick_worlds();
    let mut protocols = Vec::new();
    for (protocol, text) in calls(SOURCE, " protocol(") {
        for (world, _) in calls(text, ".world(") {
            assert!(quick.contains(&(protocol, world)), "`cargo verify` has no {protocol}/{world}");
            protocols.push(protocol);
        }
    }
    protocols.dedup();
    assert_eq!(protocols, ["raft", "commit", "breaker", "saga", "crdt"]);
}
