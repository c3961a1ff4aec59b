//! Fails each read, write or sync of a long operation in turn.

use std::fmt::Debug;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::driver::NodeError;
use quorate::testing::simulation::{Daemon, Fault, Sim, SimNode, Simulation};

/// Paths, each with its content.
pub type Files = Vec<(PathBuf, Vec<u8>)>;

/// The store of an idle node, as the files of `directory`.
pub fn copy_store(node: &SimNode<impl Daemon>, directory: &str) -> Files {
    let copy = |path: PathBuf| {
        (Path::new(directory).join(path.file_name().unwrap()), node.read_file(&path).unwrap())
    };
    node.files("/data").unwrap().into_iter().map(copy).collect()
}

/// The settings for [`Workstation::fail_each_call`], whose virtual time grows with the square of the calls.
pub fn on_a_slow_disk() -> Simulation {
    crate::scenario(0..1).repeat_first(0).time_limit(Duration::from_secs(48 * 3600))
}

/// The host of an operator. It runs no node, so each call of its disk belongs to the operation under test.
pub struct Workstation {
    sim: Sim,
    node: SimNode<Idle>,
}

struct Idle;

impl Daemon for Idle {
    fn stop(&self) {}

    async fn ended(&self) -> Result<(), NodeError> {
        std::future::pending().await
    }
}

impl Workstation {
    pub fn new(sim: Sim, files: Files) -> Self {
        let nodes = sim.nodes(1, move |boot| {
            if boot.is_first() {
                files.iter().try_for_each(|(path, bytes)| boot.write_file(path, bytes))?;
            }
            Ok(Idle)
        });
        Self { sim, node: nodes.any() }
    }

    pub fn run<T: Debug>(&self, operation: impl FnOnce() -> T) -> T {
        self.sim.block_on(self.node.call(async |_| operation())).unwrap()
    }

    #[cfg(feature = "sharding")]
    pub fn read_file(&self, path: &str) -> Vec<u8> {
        self.node.read_file(path).unwrap()
    }

    /// Runs `operation` once for each of its reads and syncs, which then fails, and last without a fault. Each run writes to a new
    /// path that begins with `prefix`. Returns the paths and the results of the runs that report success, after a power cut.
    pub fn fail_each_call<T: Debug, E: Debug>(
        &self,
        prefix: &str,
        operation: impl Fn(&str) -> Result<T, E>,
    ) -> Vec<(String, T)> {
        // Each call takes this long, so the time of a fault selects one call.
        const CALL_TIME: Duration = Duration::from_millis(200);
        let sim = self.sim;
        let host = self.node.host();
        let faults = [Fault::FailingReads(host), Fault::FailingDisk(host)];
        let mut successes = Vec::new();
        sim.inject(Fault::SlowDisk(host, CALL_TIME));
        for turn in 0.. {
            let delay = CALL_TIME * turn + CALL_TIME / 2;
            let fault_time = sim.now() + delay;
            let fault = sim.spawn(async move {
                sim.sleep(delay).await;
                faults.into_iter().for_each(|fault| sim.inject(fault));
                sim.sleep(CALL_TIME).await;
                faults.into_iter().for_each(|fault| sim.heal(fault));
            });
            let path = format!("{prefix}-{turn}");
            let result = self.run(|| operation(&path));
            let was_spared = sim.now() < fault_time;
            sim.block_on(fault).unwrap();
            if was_spared {
                assert!(successes.len() < turn as usize, "no fault has failed the operation");
                successes.push((path, result.unwrap()));
                break;
            }
            successes.extend(result.map(|result| (path, result)));
        }
        sim.inject(Fault::PowerCut(host));
        sim.heal_all();
        sim.block_on(self.node.started());
        successes
    }
}

/// A stream that passes few bytes at a time, and fails one call.
pub struct FailingStream<T> {
    pub inner: T,
    calls_left: Option<usize>,
}

impl<T> FailingStream<T> {
    const PIECE_BYTES: usize = 200;

    pub const fn after(calls: usize, inner: T) -> Self {
        Self { inner, calls_left: Some(calls) }
    }

    pub const fn has_failed(&self) -> bool {
        self.calls_left.is_none()
    }

    fn count_call(&mut self) -> io::Result<()> {
        let fails = self.calls_left == Some(0);
        self.calls_left = self.calls_left.and_then(|calls| calls.checked_sub(1));
        if fails { Err(io::Error::other("the stream has failed")) } else { Ok(()) }
    }
}

impl<T: Read> Read for FailingStream<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.count_call()?;
        let length = buffer.len().min(Self::PIECE_BYTES);
        self.inner.read(&mut buffer[..length])
    }
}

impl<T: Write> Write for FailingStream<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.count_call()?;
        self.inner.write(&bytes[..bytes.len().min(Self::PIECE_BYTES)])
    }

    fn flush(&mut self) -> io::Result<()> {
        self.count_call()?;
        self.inner.flush()
    }
}

/// Fails each write and each flush of `back_up` in turn, which must report that. Returns the flushed bytes of a run without a fault.
pub fn fail_each_write<T: Debug, E: Debug>(back_up: impl Fn(&mut dyn Write) -> Result<T, E>) -> Vec<u8> {
    let mut calls = 0;
    loop {
        let mut file = FailingStream::after(calls, io::BufWriter::new(Vec::new()));
        let result = back_up(&mut file);
        assert_eq!(result.is_err(), file.has_failed(), "call {calls}: {result:?}");
        if result.is_ok() {
            return file.inner.get_ref().clone();
        }
        calls += 1;
    }
}
