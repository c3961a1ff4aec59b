//! One node of a simulation: the supervisor that restarts its process, and the calls of clients.

use core::fmt::{self, Debug, Write};
use core::panic::Location;
use core::time::Duration;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Boot, HostId, Sim};
use crate::driver::event_loop::error::NodeError;
use crate::driver::runtime::directory::Access;
use crate::driver::runtime::monitor::{Monitor, block_on};
use crate::driver::runtime::simulated::{Crash, Directory, File, Host, Process, Topic, wait_until};
use crate::driver::runtime::{OnDrop, either};
use crate::id::NodeId;

/// The maximum random delay before a client's call reaches its node.
const CALL_DELAY: Duration = Duration::from_millis(1);
/// How long a call to a node that is down takes to fail.
const REFUSAL_DELAY: Duration = Duration::from_millis(10);
const RESTART_DELAY: Duration = Duration::from_millis(200);
/// How long a process stays alive after its node has stopped, so that calls in progress can still read their
/// replies.
const EXIT_DELAY: Duration = Duration::from_millis(100);
/// How many bytes of a call's result the timeline shows, at most.
const RESULT_BYTES_MAX: usize = 120;

/// The handle of a running program, as its supervisor uses it. The handle of each adapter implements it. For a type of your own, forward
/// both methods to the handles in it.
pub trait Daemon: Send + Sync + 'static {
    /// Begins a graceful stop, as on `SIGTERM`.
    fn stop(&self);

    /// Waits until the program has ended, after a stop or by itself.
    fn ended(&self) -> impl Future<Output = Result<(), NodeError>> + Send;
}

/// Why a call has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Down {
    /// The node was not running, so the call has not begun.
    #[error("the node is not running: call another one")]
    NotRunning,
    /// The process has ended during the call. Its outcome is unknown.
    #[error("the process has ended during the call, so the outcome is unknown")]
    Killed,
}

pub(super) type Program<H> = Arc<dyn Fn(&Boot) -> Result<H, Box<dyn core::error::Error>> + Send + Sync>;

/// A host whose program returns the handle `H`. Whenever the program has ended, it starts again. Clones refer to the same node.
pub struct SimNode<H>(Arc<Shared<H>>);

struct Shared<H> {
    sim: Sim,
    host: Arc<Host>,
    state: Monitor<State<H>>,
}

struct State<H> {
    running: Option<(Arc<Process>, Arc<H>)>,
    starts: u64,
    last_error: Option<String>,
    is_destroyed: bool,
}

impl<H: Daemon> SimNode<H> {
    /// Its id in its cluster.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.host().node
    }

    /// Its host, which a [`Fault`](super::Fault) names.
    #[must_use]
    pub fn host(&self) -> HostId {
        self.0.host.id
    }

    /// Its address, such as `n2:7100`.
    #[must_use]
    pub fn address(&self) -> String {
        super::boot::address(self.id())
    }

    /// Runs `call` in the node's process, with its current handle. The timeline has the call and its result.
    ///
    /// The call is paused and killed with the node, as a request handler would be. So use the handle, its guards and its watches only
    /// inside of calls. No partition lies between the test and a node.
    ///
    /// # Errors
    /// [`Down`].
    #[track_caller]
    pub fn call<T: Debug>(&self, call: impl AsyncFnOnce(&H) -> T) -> impl Future<Output = Result<T, Down>> {
        self.call_from(Location::caller(), call)
    }

    pub(super) async fn call_from<T: Debug>(
        &self,
        place: &Location<'_>,
        call: impl AsyncFnOnce(&H) -> T,
    ) -> Result<T, Down> {
        let (process, handle) = self.reach(place).await?;
        let began = self.0.sim.now();
        let result = process.run(async move { call(&handle).await }).await;
        log_result(&process, began, result.as_ref().map_or(&Down::Killed, |result| result));
        result.ok_or(Down::Killed)
    }

    /// Waits until a client's call arrives at the node, and logs it. Returns the node's current process and handle.
    async fn reach(&self, place: &Location<'_>) -> Result<(Arc<Process>, Arc<H>), Down> {
        let sim = self.0.sim;
        sim.delay(CALL_DELAY).await;
        let Some((process, handle)) = self.0.state.read(State::live) else {
            sim.sleep(REFUSAL_DELAY).await;
            return Err(Down::NotRunning);
        };
        process.log(Topic::Activity, format!("call at {}:{}", place.file(), place.line()));
        Ok((process, handle))
    }

    /// Whether its program has started, and has not ended.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.0.state.read(|state| state.live().is_some())
    }

    /// Waits until the node runs, and is not stopping.
    pub async fn started(&self) {
        let is_stopping = |process: &Process| process.status.read(|status| status.is_asked_to_stop);
        wait_until(&self.0.state, |state| state.live().is_some_and(|(process, _)| !is_stopping(&process)))
            .await;
    }

    /// Waits until the node does not run. After a graceful stop, its process has another 100 ms to finish its calls.
    pub async fn stopped(&self) {
        wait_until(&self.0.state, |state| state.live().is_none()).await;
    }

    /// How often its program has started.
    #[must_use]
    pub fn starts(&self) -> u64 {
        self.0.state.read(|state| state.starts)
    }

    /// The last error with which its program has ended, or failed to start.
    #[must_use]
    pub fn last_error(&self) -> Option<String> {
        self.0.state.read(|state| state.last_error.clone())
    }

    /// Ends the node for good, as if its machine were lost.
    pub fn destroy(&self) {
        let Shared { sim, host, state } = &*self.0;
        sim.world().log(Topic::Fault, host.id, "is destroyed".to_owned());
        state.change(|state| state.is_destroyed = true);
        host.is_in_service.store(false, Ordering::Relaxed);
        sim.world().crash(host, Crash::PowerCut);
        sim.process().obey_faults();
    }

    pub(super) fn is_destroyed(&self) -> bool {
        self.0.state.read(|state| state.is_destroyed)
    }

    /// Reads a file of its disk, such as a backup, also while the node is down. [`Boot::write_file`] gives it to another node.
    /// It blocks while the disk hangs.
    ///
    /// # Errors
    /// There is no such file.
    pub fn read_file(&self, path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
        let reader = Process::unlisted(&self.0.sim.world(), &self.0.host);
        let mut bytes = Vec::new();
        File::open(reader, path.as_ref(), Access::Read)?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// The files in a directory of its disk, by name.
    ///
    /// # Errors
    /// There is no such directory.
    pub fn files(&self, directory: impl AsRef<Path>) -> io::Result<Vec<PathBuf>> {
        let reader = Process::unlisted(&self.0.sim.world(), &self.0.host);
        let directory = Directory::open(reader, directory.as_ref(), Access::Read)?;
        Ok(directory.files()?.keys().map(|name| directory.path.join(name)).collect())
    }

    /// As [`Fault::Rot`](super::Fault::Rot), at a chosen place: flips the lowest bit of the byte at `offset`.
    ///
    /// # Errors
    /// There is no such file, or it is too short.
    pub fn flip_bit(&self, path: impl AsRef<Path>, offset: usize) -> io::Result<()> {
        let world = self.0.sim.world();
        let path = path.as_ref();
        File::open(Process::unlisted(&world, &self.0.host), path, Access::Read)?.flip_bit(offset)?;
        world.log(Topic::Fault, self.host(), format!("a bit flips in {}, at byte {offset}", path.display()));
        Ok(())
    }

    /// Deletes a file, as a cleaner of logs does. A process that has it open still reads and writes it.
    ///
    /// # Errors
    /// There is no such file.
    pub fn remove_file(&self, path: impl AsRef<Path>) -> io::Result<()> {
        self.displace_file(path.as_ref(), None)
    }

    /// As [`remove_file`](Self::remove_file), and a new file with `bytes` takes the name, as with `rsync`.
    ///
    /// # Errors
    /// There is no such file.
    pub fn replace_file(&self, path: impl AsRef<Path>, bytes: &[u8]) -> io::Result<()> {
        self.displace_file(path.as_ref(), Some(bytes.to_vec()))
    }

    fn displace_file(&self, path: &Path, successor: Option<Vec<u8>>) -> io::Result<()> {
        let world = self.0.sim.world();
        let act = if successor.is_some() { "replaces" } else { "deletes" };
        let (directory, name) = Directory::of(Process::unlisted(&world, &self.0.host), path, Access::Write)?;
        directory.displace(name, successor)?;
        world.log(Topic::Fault, self.host(), format!("a tool {act} {}", path.display()));
        Ok(())
    }
}

impl<H> State<H> {
    fn live(&self) -> Option<(Arc<Process>, Arc<H>)> {
        self.running.clone().filter(|(process, _)| !process.is_dead())
    }
}

/// The supervisor.
impl<H: Daemon> SimNode<H> {
    pub(super) fn launch(boot: Boot, program: Program<H>) -> Self {
        let sim = boot.sim();
        let world = sim.world();
        let state = State { running: None, starts: 0, last_error: None, is_destroyed: false };
        let node =
            Self(Arc::new(Shared { sim, host: world.add_host(boot.host()), state: Monitor::new(state) }));
        // Spawn the supervisor in the test's process, not the caller's. The caller may be running inside
        // another node, and killing that node must not kill this supervisor.
        if let Some(test) = world.host(HostId::TEST).and_then(|host| host.process()) {
            test.spawn(format!("start of {}", node.host()), Box::pin(node.clone().supervise(boot, program)));
        }
        node
    }

    pub(super) fn wait_for_first_start(&self) {
        block_on(wait_until(&self.0.state, |state| state.starts > 0 || state.last_error.is_some()));
    }

    async fn supervise(self, mut boot: Boot, program: Program<H>) {
        let Shared { sim, host, state } = &*self.0;
        let world = sim.world();
        while !self.is_destroyed() {
            let errors_before = host.disk.errors();
            let reports_before = host.disk.reports_of_no_room();
            let process = Process::start(&world, host);
            if let Some(outcome) = process.run(self.serve(&process, &boot, &program)).await {
                if let Err(error) = outcome {
                    process.log(Topic::Fault, error.clone());
                    // A program may check the free space and refuse to run, without any write having failed.
                    // That is a legitimate reaction to a `FullDisk` fault too.
                    let lacks_room = host.disk.reports_of_no_room() > reports_before
                        && error.contains(&io::ErrorKind::StorageFull.to_string());
                    let has_excuse =
                        lacks_room || host.disk.errors() > errors_before || host.disk.is_rotten();
                    if !has_excuse && !world.tolerates_node_errors.load(Ordering::Relaxed) {
                        world.fail("node error", format!("{} {error}", host.id));
                    }
                    state.change(|state| state.last_error = Some(error));
                }
                sim.sleep(EXIT_DELAY).await;
                world.crash(host, Crash::Kill);
            }
            boot.is_first = self.starts() == 0;
            sim.delay(RESTART_DELAY).await;
            world.wait_for_healing(|fault| fault.prevents_start(host)).await;
        }
    }

    /// Runs the node once in `process`: starts `program`, passes on a request to stop, and waits until the
    /// node has ended.
    async fn serve(&self, process: &Arc<Process>, boot: &Boot, program: &Program<H>) -> Result<(), String> {
        let Shared { host, state, .. } = &*self.0;
        let handle = Arc::new(program(boot).map_err(|error| format!("does not start: {error}"))?);
        process.log(Topic::Fault, "has started".to_owned());
        host.is_in_service.store(true, Ordering::Relaxed);
        process.status.change(|status| status.is_serving = true);
        state.change(|state| {
            state.running = Some((Arc::clone(process), Arc::clone(&handle)));
            state.starts += 1;
        });
        let _withdraws = OnDrop(|| {
            process.status.change(|status| status.is_serving = false);
            state.change(|state| state.running = None);
        });
        let obeys = async {
            wait_until(&process.status, |status| status.is_asked_to_stop).await;
            handle.stop();
            core::future::pending().await
        };
        match either(handle.ended(), obeys).await {
            Ok(()) => process.log(Topic::Fault, "has stopped".to_owned()),
            // `Unfinished` only says that a clean stop left some requests unfinished, so it does not count as
            // a failure of the node.
            Err(error @ NodeError::Unfinished { .. }) => {
                process.log(Topic::Fault, format!("has stopped: {error}"));
                state.change(|state| state.last_error = Some(error.to_string()));
            }
            Err(error) => return Err(format!("has failed: {error}")),
        }
        Ok(())
    }
}

impl<H> Clone for SimNode<H> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<H> Debug for SimNode<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.host.id.fmt(f)
    }
}

fn log_result(process: &Process, began: Duration, result: &dyn Debug) {
    let mut excerpt = Excerpt(String::new());
    let ellipsis = if write!(excerpt, "{result:?}").is_err() { "..." } else { "" };
    let text = format!("call begun at {:.4} s -> {}{ellipsis}", began.as_secs_f64(), excerpt.0);
    process.world.log(Topic::Activity, process.host.id, text);
}

/// A `fmt::Write` sink that fails after `RESULT_BYTES_MAX` bytes. That aborts the formatting, so logging a
/// huge result stays cheap.
struct Excerpt(String);

impl Write for Excerpt {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for character in text.chars() {
            if self.0.len() >= RESULT_BYTES_MAX {
                return Err(fmt::Error);
            }
            self.0.push(character);
        }
        Ok(())
    }
}
