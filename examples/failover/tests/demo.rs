//! Runs the demo, on four real processes.
#![cfg(unix)]

use std::process::Command;

#[test]
fn the_write_of_the_paused_primary_is_refused() {
    let output = Command::new(env!("CARGO_BIN_EXE_failover")).output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && text.contains("storage: refuses a request: token "),
        "{text}\n{output:?}"
    );
    let writes = text.lines().filter_map(|line| line.split_once("stores ")?.1.split_once(" for token "));
    let (values, tokens): (Vec<u64>, Vec<u64>) =
        writes.map(|(value, token)| (value.parse::<u64>().unwrap(), token.parse::<u64>().unwrap())).unzip();
    // No increment was lost or repeated across the failover.
    assert!(values.iter().copied().eq(1..=values.len() as u64), "{text}");
    assert!(tokens.is_sorted() && tokens.first() < tokens.last(), "{text}");
}
