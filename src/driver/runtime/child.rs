//! A test runs itself again in a child process, which ends as in a crash.

use core::cell::Cell;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::{env, fs, io, thread};

use super::{random, tree};

/// The number of the call that a child takes over, and its directory.
const CALL: &str = "QUORATE_CHILD_CALL";
const DIRECTORY: &str = "QUORATE_CHILD_DIRECTORY";
/// The status of a killed child on systems without signals.
const KILLED: i32 = 137;

thread_local! {
    static CALLS: Cell<u32> = const { Cell::new(0) };
}

/// The part that this process has in one call. A test may make several calls, and its child repeats them.
pub(in crate::driver) enum Role {
    Parent(Parent),
    /// It works in the directory of its parent.
    Child(PathBuf),
    /// It is the child of a later call.
    Bystander,
}

impl Role {
    pub(in crate::driver) fn of_next_call() -> io::Result<Self> {
        let call = CALLS.replace(CALLS.get() + 1).to_string();
        Ok(match (env::var(CALL), env::var_os(DIRECTORY)) {
            (Ok(wanted), Some(directory)) if wanted == call => Self::Child(directory.into()),
            (Ok(_), Some(_)) => Self::Bystander,
            _ => {
                let directory = env::temp_dir().join(format!("quorate-check-{:016x}", random()));
                tree::create_directory(&directory)?;
                Self::Parent(Parent { call, directory })
            }
        })
    }
}

/// Owns a temporary directory, and deletes it when it is dropped.
pub(in crate::driver) struct Parent {
    call: String,
    pub(in crate::driver) directory: PathBuf,
}

impl Parent {
    /// Runs the current test in a child. Fails with its output, unless it has ended by [`kill_self`].
    pub(in crate::driver) fn run_child(&self) -> io::Result<()> {
        let mut command = Command::new(env::current_exe()?);
        // The test harness gives each thread the name of its test.
        match thread::current().name().filter(|name| *name != "main") {
            Some(test) => command.args([test, "--exact", "--include-ignored", "--nocapture"]),
            None => command.args(env::args_os().skip(1)),
        };
        command.env(CALL, &self.call).env(DIRECTORY, &self.directory).stdin(Stdio::null());
        let output = command.output()?;
        if was_killed(output.status) {
            return Ok(());
        }
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        Err(io::Error::other(format!(
            "the child process has ended by itself ({}). If it ran no test, call the check on the test's own thread\n{stdout}{stderr}",
            output.status
        )))
    }
}

impl Drop for Parent {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Ends this process with all its threads, and runs no destructor.
pub(in crate::driver) fn kill_self() -> ! {
    #[cfg(unix)]
    let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
    std::process::exit(KILLED)
}

fn was_killed(status: ExitStatus) -> bool {
    #[cfg(unix)]
    if std::os::unix::process::ExitStatusExt::signal(&status) == Some(rustix::process::Signal::KILL.as_raw())
    {
        return true;
    }
    status.code() == Some(KILLED)
}

/// Writes a file for a child.
pub(in crate::driver) fn write_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    fs::write(path, bytes)
}
