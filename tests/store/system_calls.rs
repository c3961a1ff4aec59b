//! The order of writes, syncs, renames and replies in a real process, as `strace` sees it.
//!
//! A simulation shows that the stores ask for the right syncs. Only this test shows that those requests reach the kernel.

mod order;
mod program;
mod trace;

use std::process::Command;
use std::{env, fs, io};

/// Tells the traced copy of this test where to write.
const ROOT: &str = "QUORATE_TRACED_ROOT";
/// A `?` allows a call that this architecture lacks.
const CALLS: &str =
    "trace=openat,write,pwrite64,fsync,fdatasync,?rename,?renameat,renameat2,?unlink,unlinkat,?mkdir,mkdirat";

#[test]
fn every_file_is_durable_before_it_counts() {
    if let Some(root) = env::var_os(ROOT) {
        return program::run(root.as_ref());
    }
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().canonicalize().unwrap();
    let trace = root.join("trace");
    let mut strace = Command::new("strace");
    strace.args(["-f", "--seccomp-bpf", "-y", "-s", "1024", "-e", CALLS, "-o"]).arg(&trace);
    strace.arg(env::current_exe().unwrap());
    strace.args(["--exact", "system_calls::every_file_is_durable_before_it_counts"]);
    let output = match strace.env(ROOT, &root).output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound && env::var_os("CI").is_none() => {
            return eprintln!("skipped: strace is not installed");
        }
        output => output.expect("strace runs"),
    };
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));

    let mut order = order::Order::default();
    let calls = trace::parse(&fs::read_to_string(trace).unwrap());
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
