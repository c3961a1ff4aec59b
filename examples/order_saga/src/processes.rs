//! Starts, kills and restarts the four processes of a shop.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) use example_support::TIMEOUT;
use example_support::{Processes, run};

use crate::lines::{self, Reply};
use crate::node::client_port;
use crate::shop::Role;

/// The program, directory, ports and disks of a shop.
#[derive(Clone, Debug)]
pub(crate) struct ShopConfig {
    pub(crate) program: PathBuf,
    pub(crate) dir: PathBuf,
    pub(crate) port: u16,
    /// The base port of a network between the processes, if there is one.
    pub(crate) through: Option<u16>,
    /// The delay of each write to the store of a process, in milliseconds.
    pub(crate) disk_ms: fn(Role) -> u64,
    /// Whether the processes run without random faults and short timeouts.
    pub(crate) is_reliable: bool,
}

impl ShopConfig {
    fn args(&self, command: &str, role: Role) -> Vec<OsString> {
        vec![command.into(), role.name().into(), "--dir".into(), self.dir.join(role.name()).into()]
    }
}

/// A running shop. Dropping it kills all processes.
pub(crate) struct Shop {
    config: ShopConfig,
    processes: Processes,
    /// Whether a process ended without being killed, or could not be started.
    broken: AtomicBool,
}

impl Shop {
    /// Creates a new shop, starts all processes, and waits until they accept clients.
    pub(crate) fn create(config: ShopConfig) -> Result<Self, String> {
        Role::ALL.into_iter().try_for_each(|role| run(&config.program, config.args("init", role)))?;
        Self::start(config)
    }

    /// Starts all processes of an existing shop, and waits until they accept clients.
    pub(crate) fn start(config: ShopConfig) -> Result<Self, String> {
        let processes = Processes::new(&config.program, &config.dir);
        let shop = Self { config, processes, broken: AtomicBool::new(false) };
        Role::ALL.into_iter().try_for_each(|role| shop.start_process(role))?;
        shop.await_all()?;
        Ok(shop)
    }

    fn note_failure<T>(&self, result: Result<T, String>) -> Result<T, String> {
        result.inspect_err(|_| self.broken.store(true, Ordering::Relaxed))
    }

    /// Whether a process has failed, so that waiting for it is useless.
    pub(crate) fn is_broken(&self) -> bool {
        self.broken.load(Ordering::Relaxed)
    }

    /// Starts a stopped process.
    pub(crate) fn start_process(&self, role: Role) -> Result<(), String> {
        let ShopConfig { port, through, disk_ms, is_reliable, .. } = self.config;
        let mut args = self.config.args("node", role);
        args.push("--until-stdin-closes".into());
        args.extend([format!("--port={port}").into(), format!("--disk-ms={}", disk_ms(role)).into()]);
        args.extend(through.map(|through| format!("--through={through}").into()));
        args.extend(is_reliable.then(|| "--reliable".into()));
        self.note_failure(self.processes.start(role.name(), args))
    }

    /// Kills processes at the same time, with SIGKILL.
    pub(crate) fn kill(&self, roles: &[Role]) -> Result<(), String> {
        self.note_failure(self.processes.check())?;
        self.processes.kill(roles.iter().map(|role| role.name()));
        Ok(())
    }

    /// Waits until all processes accept clients.
    pub(crate) fn await_all(&self) -> Result<(), String> {
        for role in Role::ALL {
            self.ask_until_answered(role, if role == Role::Orders { "stuck" } else { "books" })?;
        }
        Ok(())
    }

    /// Sends a request once.
    pub(crate) fn ask(&self, role: Role, line: &str) -> std::io::Result<Reply> {
        lines::ask(client_port(self.config.port, role), line)
    }

    /// Repeats a request until there is a reply. Returns its lines, or the error that the process replied.
    pub(crate) fn ask_until_answered(&self, role: Role, line: &str) -> Result<Vec<String>, String> {
        let what = format!("the reply of {} to `{line}`", role.name());
        match self.note_failure(self.processes.wait(&what, || self.ask(role, line).ok()))? {
            Reply::Ok(lines, _) => Ok(lines),
            Reply::Error(error) => Err(format!("{} to `{line}`: {error}", role.name())),
        }
    }
}
