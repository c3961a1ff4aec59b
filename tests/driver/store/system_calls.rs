//! The order of writes, syncs, renames and replies in a real process, as `strace` sees it.
//!
//! A simulation shows that the stores ask for the right syncs. Only this test shows that those requests reach the kernel.

mod order;
mod program;
mod trace;

use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

use quorate::driver::Store;

use crate::{IDENTITY, OldStore, Wal, put};

/// Tells the traced copy of this test where to write.
const ROOT: &str = "QUORATE_TRACED_ROOT";
/// A `?` allows a call that this architecture lacks.
const CALLS: &str =
    "trace=openat,write,pwrite64,fsync,fdatasync,?rename,?renameat,renameat2,?unlink,unlinkat,?mkdir,mkdirat";

/// Runs `test` again under `strace`, and returns the trace. `None` if the test is skipped.
fn run_traced(test: &str, calls: &str, root: &Path) -> Option<String> {
    let trace = root.join("trace");
    let mut strace = Command::new("strace");
    strace.args(["-f", "--seccomp-bpf", "-y", "-s", "1024", "-e", calls, "-o"]).arg(&trace);
    strace.arg(env::current_exe().unwrap());
    strace.args(["--exact", &format!("system_calls::{test}")]);
    let output = match strace.env(ROOT, root).output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound && env::var_os("CI").is_none() => {
            eprintln!("skipped: strace is not installed");
            return None;
        }
        output => output.expect("strace runs"),
    };
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    Some(fs::read_to_string(trace).unwrap())
}

#[test]
fn every_file_is_durable_before_it_counts() {
    if let Some(root) = env::var_os(ROOT) {
        return program::run(root.as_ref());
    }
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().canonicalize().unwrap();
    OldStore::create(&root.join("database"), IDENTITY, &put("first"));
    let Some(trace) = run_traced("every_file_is_durable_before_it_counts", CALLS, &root) else { return };

    let mut order = order::Order::default();
    let calls = trace::parse(&trace);
    calls
        .into_iter()
        .filter(|(path, _)| path.starts_with(&root))
        .for_each(|(path, call)| order.check(path, call));

    // A rule proves nothing about a kind of file that the program has not written.
    let written = order.written_kinds(&root);
    for kind in program::KINDS_OF_FILES {
        assert!(written.contains(*kind), "{kind} is not among {written:?}");
    }
    assert_eq!(order.replies, program::REPLIES);
    assert!(order.deleted_segments > 0);
}

/// After a read of its times, the next sync of a file may also write its inode (multigrain timestamps).
#[test]
fn a_batch_does_not_read_the_times_of_its_files() {
    const BATCHES: usize = 32;
    if let Some(root) = env::var_os(ROOT) {
        let node = Path::new(&root).join("node");
        Wal::create(&node, IDENTITY, &[]).unwrap();
        let mut store = Wal::open(&node, IDENTITY).unwrap();
        return (0..BATCHES).for_each(|_| store.write(&put("value")).unwrap());
    }
    let root = tempfile::tempdir().unwrap();
    let test = "a_batch_does_not_read_the_times_of_its_files";
    let Some(trace) = run_traced(test, "trace=%%stat", root.path()) else { return };

    // An exact time for the head also gives the next write to the segment a new time.
    let calls = trace
        .lines()
        .filter(|line| [".log>", ".log\"", "quorate.wal"].iter().any(|name| line.contains(name)));
    let (with_times, without_times): (Vec<_>, Vec<_>) = calls.partition(|line| trace::requests_times(line));
    // Opening the store may read the times.
    assert!(with_times.len() < BATCHES, "each batch reads the times:\n{}", with_times.join("\n"));
    assert!(without_times.len() >= BATCHES, "a batch does not check its files:\n{trace}");
}
