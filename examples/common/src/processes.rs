//! Starts, watches and kills the processes of an example. Errors are messages for the user.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fmt::Display;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Instant;

use crate::{PAUSE, TIMEOUT};

/// Runs a program to its end. If it fails, the error is what it printed to stderr.
pub fn run(program: impl AsRef<OsStr>, args: impl IntoIterator<Item: AsRef<OsStr>>) -> Result<(), String> {
    let output = Command::new(&program).args(args).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot run {}: {error}", program.as_ref().display()))?;
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

/// Named processes of one program. Dropping this kills them, and prints their logs if the thread panics.
#[derive(Debug)]
pub struct Processes {
    program: PathBuf,
    logs: PathBuf,
    /// `None` for a process that was killed.
    children: Mutex<BTreeMap<String, Option<Child>>>,
    /// The processes that may end by themselves.
    ending: BTreeSet<String>,
}

impl Processes {
    /// Each process will append its output to `NAME.log` in the directory `logs`.
    pub fn new(program: impl Into<PathBuf>, logs: impl Into<PathBuf>) -> Self {
        Self {
            program: program.into(),
            logs: logs.into(),
            children: Mutex::default(),
            ending: BTreeSet::new(),
        }
    }

    /// Starts a process. Its stdin is a pipe, which closes however the calling process ends.
    pub fn start(
        &self,
        name: impl Display,
        args: impl IntoIterator<Item: AsRef<OsStr>>,
    ) -> Result<(), String> {
        self.start_program(&self.program, name, args)
    }

    /// As [`start`](Self::start) with another program, for example that of an older release.
    pub fn start_program(
        &self,
        program: &Path,
        name: impl Display,
        args: impl IntoIterator<Item: AsRef<OsStr>>,
    ) -> Result<(), String> {
        let mut children = self.children();
        let child @ None = children.entry(name.to_string()).or_default() else {
            return Err(format!("process {name} is running already"));
        };
        let spawned = File::options().create(true).append(true).open(self.log_path(&name)).and_then(|log| {
            Command::new(program)
                .args(args)
                .stdin(Stdio::piped())
                .stdout(log.try_clone()?)
                .stderr(log)
                .spawn()
        });
        *child = Some(spawned.map_err(|error| format!("cannot start process {name}: {error}"))?);
        Ok(())
    }

    /// Kills processes at the same time, with SIGKILL.
    pub fn kill(&self, names: impl IntoIterator<Item: Display>) {
        let take = |name: String| self.children().get_mut(&name)?.take();
        let mut killed: Vec<Child> = names.into_iter().filter_map(|name| take(name.to_string())).collect();
        killed.iter_mut().for_each(|child| _ = child.kill());
        killed.iter_mut().for_each(|child| _ = child.wait());
    }

    /// Sends a signal such as `STOP` or `CONT`. Has an effect on Unix only.
    pub fn signal(&self, name: impl Display, signal: &str) -> Result<(), String> {
        let id = self.children().get(&name.to_string()).and_then(|child| child.as_ref().map(Child::id));
        let id = id.ok_or_else(|| format!("process {name} is not running"))?;
        if cfg!(unix) { run("sh", ["-c", &format!("kill -s {signal} {id}")]) } else { Ok(()) }
    }

    /// Sends SIGTERM, and waits for the end of the process. Fails unless it ends with success. For Unix only.
    pub fn stop(&self, name: impl Display) -> Result<(), String> {
        self.signal(&name, "TERM")?;
        let Some(mut child) = self.children().get_mut(&name.to_string()).and_then(Option::take) else {
            return Ok(());
        };
        let status = self.wait("a process to stop", || child.try_wait().ok()?);
        let _ = child.kill().and_then(|()| child.wait());
        let status = status?;
        if status.success() {
            Ok(())
        } else {
            Err(format!("process {name} stopped with {status}:\n{}", self.log(&name)))
        }
    }

    /// From now on, [`check`](Self::check) accepts the end of this process, also after a restart.
    pub fn may_end(&mut self, name: impl Display) {
        self.ending.insert(name.to_string());
    }

    /// Fails if a process has ended without being killed.
    pub fn check(&self) -> Result<(), String> {
        for (name, child) in self.children().iter_mut().filter(|(name, _)| !self.ending.contains(*name)) {
            if let Some(Ok(Some(status))) = child.as_mut().map(Child::try_wait) {
                return Err(format!(
                    "process {name} ended without being killed ({status}):\n{}",
                    self.log(name)
                ));
            }
        }
        Ok(())
    }

    /// Polls `happens` until it returns a value. Fails after [`TIMEOUT`], or once [`check`](Self::check) fails.
    pub fn wait<T>(&self, what: &str, mut happens: impl FnMut() -> Option<T>) -> Result<T, String> {
        let begun = Instant::now();
        while begun.elapsed() < TIMEOUT {
            self.check()?;
            if let Some(value) = happens() {
                return Ok(value);
            }
            thread::sleep(PAUSE);
        }
        Err(format!("timeout while waiting for {what}"))
    }

    /// The output of a process, over all its restarts.
    pub fn log(&self, name: impl Display) -> String {
        fs::read_to_string(self.log_path(name)).unwrap_or_default()
    }

    fn log_path(&self, name: impl Display) -> PathBuf {
        self.logs.join(format!("{name}.log"))
    }

    fn children(&self) -> MutexGuard<'_, BTreeMap<String, Option<Child>>> {
        self.children.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        let names: Vec<String> = self.children().keys().cloned().collect();
        self.kill(&names);
        if thread::panicking() {
            names.iter().for_each(|name| println!("process {name}:\n{}", self.log(name)));
        }
    }
}
