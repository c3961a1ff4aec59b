//! A cluster on one machine: two PostgreSQL servers, two banks and a coordinator, as processes that can be killed.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

pub use example_support::TIMEOUT;
use example_support::{Processes, free_ports, run};
use postgres::Client;
use quorate_postgres::testing::{Installation, Server};
use tempfile::TempDir;

/// A node of the cluster, which runs as a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(clippy::exhaustive_enums, reason = "the three nodes of the cluster")]
pub enum Process {
    /// The coordinator.
    Coordinator,
    /// A bank.
    Bank(Bank),
}

/// One of the two banks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(clippy::exhaustive_enums, reason = "the two banks of the cluster")]
pub enum Bank {
    /// Bank `a`.
    A,
    /// Bank `b`.
    B,
}

impl Bank {
    /// Both banks.
    pub const BOTH: [Self; 2] = [Self::A, Self::B];

    /// The name of the bank, the first part of its accounts' names.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::A => "a",
            Self::B => "b",
        }
    }
}

impl Process {
    /// All three nodes.
    pub const ALL: [Self; 3] = [Self::Coordinator, Self::Bank(Bank::A), Self::Bank(Bank::B)];

    /// The name of the node, also of its directory and log.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Coordinator => "coordinator",
            Self::Bank(Bank::A) => "bank-a",
            Self::Bank(Bank::B) => "bank-b",
        }
    }

    const fn index(self) -> usize {
        match self {
            Self::Coordinator => 0,
            Self::Bank(bank) => bank as usize + 1,
        }
    }
}

/// A running cluster. Dropping it kills all processes and removes the directory.
#[derive(Debug)]
pub struct Cluster {
    // Fields are dropped in this order: the processes before the directory that they write to.
    nodes: Processes,
    servers: [Server; 2],
    ports: u16,
    directory: TempDir,
}

impl Cluster {
    /// Creates and starts a new cluster. `program` runs its nodes.
    ///
    /// # Errors
    /// The step that failed.
    pub fn start(installation: &Installation, program: &Path) -> Result<Self, String> {
        let directory =
            tempfile::tempdir().map_err(|error| format!("cannot create a temporary directory: {error}"))?;
        // The servers may run as another user, who must be able to enter this directory.
        fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o711))
            .map_err(|error| format!("{}: {error}", directory.path().display()))?;
        let server = |bank: Bank| Server::create(installation, &directory.path().join(bank.name()));
        let servers = [server(Bank::A)?, server(Bank::B)?];
        let nodes = Processes::new(program, directory.path());
        let mut cluster = Self { nodes, servers, ports: free_ports(6), directory };
        for process in Process::ALL {
            run(program, ["init".to_owned()].into_iter().chain(cluster.args(process)))?;
            cluster.start_node(process, &[])?;
        }
        for process in Process::ALL {
            cluster.await_node(process)?;
        }
        Ok(cluster)
    }

    /// The client address of a node.
    #[must_use]
    pub fn client_address(&self, process: Process) -> SocketAddr {
        self.address(2 * process.index())
    }

    fn peer_address(&self, process: Process) -> SocketAddr {
        self.address(2 * process.index() + 1)
    }

    fn address(&self, offset: usize) -> SocketAddr {
        let offset = u16::try_from(offset).unwrap_or_default();
        (Ipv4Addr::LOCALHOST, self.ports.saturating_add(offset)).into()
    }

    /// The arguments that run a node.
    #[must_use]
    pub fn args(&self, process: Process) -> Vec<String> {
        let id = |process: Process| process.index() + 1;
        let dir = self.directory.path().join(process.name());
        let mut args = match process {
            Process::Coordinator => vec!["coordinator".to_owned()],
            Process::Bank(bank) => vec![
                "bank".to_owned(),
                "--name".to_owned(),
                bank.name().to_owned(),
                "--database".to_owned(),
                self.server(bank).database(),
            ],
        };
        let mut option = |name: &str, value: String| args.extend([name.to_owned(), value]);
        option("--id", id(process).to_string());
        option("--dir", dir.display().to_string());
        option("--listen", self.peer_address(process).to_string());
        option("--client", self.client_address(process).to_string());
        for other in Process::ALL.into_iter().filter(|other| *other != process) {
            match (process, other) {
                (Process::Coordinator, Process::Bank(bank)) => {
                    let (listen, client) = (self.peer_address(other), self.client_address(other));
                    option("--bank", format!("{}={}={listen}={client}", bank.name(), id(other)));
                }
                _ => option("--peer", format!("{}={}", id(other), self.peer_address(other))),
            }
        }
        args
    }

    /// Starts a stopped node, with additional arguments. Does not wait until the node answers.
    ///
    /// # Errors
    /// The program cannot be run.
    pub fn start_node(&mut self, process: Process, more: &[&str]) -> Result<(), String> {
        let more = more.iter().copied().chain(["--until-stdin-closes"]).map(str::to_owned);
        self.nodes.start(process.name(), self.args(process).into_iter().chain(more))
    }

    /// Waits until a node accepts clients.
    ///
    /// # Errors
    /// A node ended without being killed, or does not accept clients in time.
    pub fn await_node(&mut self, process: Process) -> Result<(), String> {
        let address = self.client_address(process);
        self.nodes.wait(process.name(), || TcpStream::connect(address).ok().map(drop))
    }

    /// Checks that no node has ended without being killed.
    ///
    /// # Errors
    /// The node that ended, and its log.
    pub fn check_nodes(&mut self) -> Result<(), String> {
        self.nodes.check()
    }

    /// Kills a node with SIGKILL.
    pub fn kill_node(&mut self, process: Process) {
        self.nodes.kill([process.name()]);
    }

    /// The database server of a bank.
    #[must_use]
    pub const fn server(&self, bank: Bank) -> &Server {
        match bank {
            Bank::A => &self.servers[0],
            Bank::B => &self.servers[1],
        }
    }

    /// The database server of a bank, to kill and start it.
    pub const fn server_mut(&mut self, bank: Bank) -> &mut Server {
        match bank {
            Bank::A => &mut self.servers[0],
            Bank::B => &mut self.servers[1],
        }
    }

    /// Connects to the database of a bank.
    ///
    /// # Errors
    /// The server does not accept connections.
    pub fn connect(&self, bank: Bank) -> Result<Client, String> {
        self.server(bank)
            .connect()
            .map_err(|error| format!("cannot connect to the database of bank {}: {error}", bank.name()))
    }

    /// Creates accounts at a bank, with their balances.
    ///
    /// # Errors
    /// The database refused.
    pub fn open_accounts<'a>(
        &self,
        bank: Bank,
        accounts: impl IntoIterator<Item = (&'a str, i64)>,
    ) -> Result<(), String> {
        let mut client = self.connect(bank)?;
        for (name, balance) in accounts {
            let opened = client.execute("INSERT INTO account VALUES ($1, $2)", &[&name, &balance]);
            opened.map_err(|error| format!("account {name}: {error}"))?;
        }
        Ok(())
    }

    /// The log of a node, over all its restarts.
    #[must_use]
    pub fn log(&self, process: Process) -> String {
        self.nodes.log(process.name())
    }
}
