//! Runs a program as process 1, as a container does. This needs Linux, and the right to create namespaces.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use crate::{run, wait};

const NAMESPACES: [&str; 5] = ["--user", "--map-root-user", "--pid", "--fork", "--kill-child"];

/// A program that is process 1 of its namespace. Dropping this kills it.
#[derive(Debug)]
pub struct Container {
    /// `unshare`, which ends as the program does.
    parent: Child,
    /// The id of the program outside of its namespace.
    id: String,
}

impl Container {
    /// Starts the program. Its stdin is a pipe. `None` if the system permits no such process: the test is then skipped.
    ///
    /// # Panics
    /// The program does not start.
    pub fn start(program: &Path, args: impl IntoIterator<Item: AsRef<OsStr>>) -> Option<Self> {
        if let Err(error) = run("unshare", NAMESPACES.into_iter().chain(["true"])) {
            eprintln!("skipped: {error}");
            return None;
        }
        let mut command = Command::new("unshare");
        command.args(NAMESPACES).arg(program).args(args).stdin(Stdio::piped());
        let mut container = Self { parent: command.spawn().expect("unshare runs"), id: String::new() };
        let children = format!("/proc/{0}/task/{0}/children", container.parent.id());
        container.id = wait("process 1", || {
            fs::read_to_string(&children).ok()?.split_whitespace().next().map(str::to_owned)
        });
        Some(container)
    }

    /// Sends SIGTERM to the program.
    pub fn terminate(&self) -> Result<(), String> {
        run("sh", ["-c", &format!("kill -s TERM {}", self.id)])
    }

    /// How the program has ended. `None` while it runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.parent.try_wait().ok()?
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let _ = self.parent.kill();
        let _ = self.parent.wait();
    }
}
