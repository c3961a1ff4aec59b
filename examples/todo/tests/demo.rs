//! Runs the demo: three processes that agree after a partition. Also starts on the store of a released commit.

#[allow(dead_code, reason = "the tests only parse")]
#[path = "../src/list.rs"]
mod list;

use std::path::Path;
use std::process::Command;

use example_support::{Processes, free_ports, unpack};
use quorate::crdt::Document;
use quorate::driver::crdt::{Setup, SyncedCrdt};
use quorate::id::{ClusterId, NodeId};

/// Starts process 1 or 2 in the directory of this number.
fn start(processes: &Processes, directory: &Path, port: u16, id: u16) {
    let args = format!(
        "node --id {id} --listen 127.0.0.1:{} --peer {}=127.0.0.1:{}",
        port + id,
        3 - id,
        port + 3 - id
    );
    let dir = format!("--dir={}/{id}", directory.display());
    processes.start(id, args.split(' ').chain([dir.as_str()])).unwrap();
}

/// Runs one of these nodes in this process, and executes a command. It prunes as often as it can.
fn execute(directory: &Path, port: u16, nodes: &[u16], line: &str) -> SyncedCrdt<Document<list::Board>> {
    let addresses = nodes.iter().map(|id| (NodeId((*id).into()), format!("127.0.0.1:{}", port + id)));
    let mut setup = Setup::new(ClusterId(2), NodeId(nodes[0].into()), addresses);
    setup.config.prune_after_epochs = 1;
    let replica = setup.open::<Document<list::Board>>(directory.join("board")).unwrap();
    replica.change_all(replica.read(|board| board.parse(line)).unwrap()).wait().unwrap();
    replica
}

fn stop(replica: &SyncedCrdt<Document<list::Board>>) {
    replica.shutdown();
    replica.join().unwrap();
}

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
    (1..=2).for_each(|id| start(&processes, directory.path(), port, id));
    let has_list = |id| processes.log(id).ends_with("[ ] coffee, [x] milk\n");
    processes.wait("the list", || (1..=2).all(has_list).then_some(())).unwrap();
}

#[test]
fn a_second_import_does_not_undo_a_removal() {
    let directory = tempfile::tempdir().unwrap();
    let (dir, port) = (directory.path(), free_ports(3));
    let processes = Processes::new(env!("CARGO_BIN_EXE_todo"), dir);
    let shows = |id, list: &str| {
        processes.wait(list, || processes.log(id).ends_with(&format!("\n{list}\n")).then_some(())).unwrap();
    };
    unpack("959a843b", "todo", dir).unwrap();
    (1..=2).for_each(|id| start(&processes, dir, port, id));
    shows(2, "[ ] coffee, [x] milk");
    processes.kill([1]);
    let replica = execute(&dir.join("1"), port, &[1, 2], "remove coffee");
    shows(2, "[x] milk");
    stop(&replica);
    std::fs::remove_dir_all(dir.join("1/board")).unwrap();
    start(&processes, dir, port, 1);
    shows(1, "[x] milk");
}

#[test]
fn the_user_of_an_old_backup_is_told_what_it_had() {
    let directory = tempfile::tempdir().unwrap();
    let (dir, port) = (directory.path(), free_ports(3));
    stop(&execute(&dir.join("1"), port, &[1, 2], "add unsent"));
    for _ in 0..8 {
        stop(&execute(&dir.join("later"), port, &[1], "add tea"));
    }
    let processes = Processes::new(env!("CARGO_BIN_EXE_todo"), dir);
    let prints = |id, text| processes.wait(text, || processes.log(id).contains(text).then_some(())).unwrap();
    start(&processes, dir, port, 2);
    let later = execute(&dir.join("later"), port, &[1, 2], "done tea");
    prints(2, "[x] tea");
    stop(&later);
    start(&processes, dir, port, 1);
    prints(1, "may have lost changes. The list was: [ ] unsent\n[x] tea\n");
}
