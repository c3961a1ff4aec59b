//! Runs the demo: three processes that agree after a partition. Also starts on the store of a released commit.

use std::process::Command;

use example_support::{Processes, free_ports, unpack};

#[test]
fn the_demo_ends_with_equal_lists() {
    let output = Command::new(env!("CARGO_BIN_EXE_todo")).output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.trim_end().ends_with("All agree."), "{text}\n{output:?}");
}

#[test]
fn a_released_replica_passes_its_list_to_an_empty_one() {
    let directory = tempfile::tempdir().unwrap();
    unpack("959a843b", "todo", directory.path()).unwrap();
    let (processes, port) = (Processes::new(env!("CARGO_BIN_EXE_todo"), directory.path()), free_ports(3));
    for (id, peer) in [(1, 2), (2, 1)] {
        let args = format!(
            "node --id {id} --listen 127.0.0.1:{} --peer {peer}=127.0.0.1:{}",
            port + id,
            port + peer
        );
        let dir = format!("--dir={}/{id}", directory.path().display());
        processes.start(id, args.split(' ').chain([dir.as_str()])).unwrap();
    }
    let has_list = |id| processes.log(id).ends_with("[ ] coffee, [x] milk\n");
    processes.wait("the list", || (1..=2).all(has_list).then_some(())).unwrap();
}
