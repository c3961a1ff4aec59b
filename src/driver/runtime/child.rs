//! Lets a test simulate a real crash: it reruns itself in a child process, which kills itself without running
//! destructors.

use core::cell::Cell;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::{env, fs, io, thread};

use super::{random, tree};

/// The environment variables that tell a child which of the test's calls to `Role::of_next_call` it was
/// spawned for, and which directory to work in.
const CALL: &str = "QUORATE_CHILD_CALL";
const DIRECTORY: &str = "QUORATE_CHILD_DIRECTORY";
/// The exit code with which a child reports that it killed itself, on systems without signals.
const KILLED: i32 = 137;

thread_local! {
    static CALLS: Cell<u32> = const { Cell::new(0) };
}

/// What this process should do in one crash check. A test may run several checks. The child reruns the whole
/// test, so it also passes through the checks before the one that it was spawned for.
pub(in crate::driver) enum Role {
    Parent(Parent),
    /// We are the child spawned for this check, and work in this directory, which the parent created.
    Child(PathBuf),
    /// We are a child that was spawned for a later check, and should skip this one.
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
    /// Reruns the current test in a child process. Unless the child exits through [`kill_self`], returns an
    /// error with its output.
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
