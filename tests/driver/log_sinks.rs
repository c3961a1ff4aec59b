//! Log sinks that hang. They belong to the whole process, so this test has a binary of its own.

use std::fmt::Debug;
use std::sync::Mutex;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use quorate::crdt::GCounter;
use quorate::driver::crdt::Setup;
use quorate::driver::{Endpoint, LogQueue};
use quorate::id::{ClusterId, NodeId};
use tracing::field::Field;
use tracing::{Event, Level, Subscriber, span};

const PATIENCE: Duration = Duration::from_secs(60);
/// The subscriber hangs while this is locked.
static STALL: Mutex<()> = Mutex::new(());

struct Forwarder(Sender<String>);

impl Subscriber for Forwarder {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        *metadata.level() <= Level::INFO
    }
    fn event(&self, event: &Event<'_>) {
        drop(STALL.lock());
        event.record(&mut |_: &Field, value: &dyn Debug| drop(self.0.send(format!("{value:?}"))));
    }
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

/// Runs a node from its start to its end, and prints 1,030 lines meanwhile. Returns how many were dropped.
fn run_node() -> u64 {
    let directory = tempfile::tempdir().unwrap();
    let address: Endpoint = "127.0.0.1:0".parse().unwrap();
    let setup = Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), address)]);
    let node = setup.open::<GCounter>(directory.path()).unwrap();
    (0..1030).for_each(|_| LogQueue::stderr().print("a line"));
    node.change(1).wait().unwrap();
    node.shutdown();
    node.join().unwrap();
    node.health().metrics.log_lines_dropped
}

#[test]
#[ignore = "the next test runs it, and reads its output"]
fn a_node_runs_beside_hung_sinks() {
    let (forward, events) = channel();
    tracing::subscriber::set_global_default(Forwarder(forward)).unwrap();
    let stall = STALL.lock().unwrap();
    let stderr = std::io::stderr().lock();
    let (done, outcome) = channel();
    std::thread::spawn(move || done.send(run_node()));
    // The thread that writes may have taken the first line from the queue.
    assert!(matches!(outcome.recv_timeout(PATIENCE), Ok(5 | 6)));

    drop((stall, stderr));
    for expected in ["started", "stopped"] {
        assert_eq!(events.recv_timeout(PATIENCE).unwrap(), expected);
    }
    if std::env::var_os("UNTIL_STDIN_CLOSES").is_some() {
        std::io::stdin().lines().for_each(drop);
    }
}

#[test]
fn each_line_is_written_or_counted() {
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    let mut command = Command::new(std::env::current_exe().unwrap());
    command.arg("--ignored").env("UNTIL_STDIN_CLOSES", "1");
    let mut child = command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let (found, note) = channel();
    std::thread::spawn(move || found.send(lines.enumerate().find(|(_, line)| line != "a line")));
    let note = note.recv_timeout(PATIENCE);
    assert!(child.wait().unwrap().success());
    let (written, note) = note.unwrap().unwrap();
    assert!(note.starts_with(&format!("quorate: {} lines were dropped", 1030 - written)), "{note}");
}
