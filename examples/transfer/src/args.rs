//! The command line.

use std::fmt::{self, Display};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Parser, Subcommand};
use quorate::commit::Mode;
use quorate::id::{ClusterId, NodeId};
use quorate_operator::NetworkArgs;

use crate::protocol::Name;

/// Transfers between two PostgreSQL databases with two-phase commit.
#[derive(Debug, Parser)]
#[command(name = "transfer")]
#[allow(clippy::exhaustive_enums, reason = "a command line")]
pub enum Invocation {
    /// Transfers money among two new PostgreSQL servers while processes are killed, and cleans up.
    Demo {
        /// Cleans up only when standard input closes.
        #[arg(long)]
        stay: bool,
    },
    /// Sends a request to the coordinator or to a bank.
    ///
    /// The coordinator takes `transfer ID FROM TO AMOUNT`, where FROM and TO are BANK/ACCOUNT. The answer is
    /// `committed`, `aborted REASON` or `unknown REASON`. After `unknown`, send the same ID again until the answer is
    /// final. A bank takes `settle ID`: if the transfer has not happened, the bank refuses it for ever.
    Ask {
        /// The client address of the coordinator or bank: IP:PORT.
        address: SocketAddr,
        /// The words of the request.
        #[arg(required = true, allow_negative_numbers = true)]
        request: Vec<String>,
    },
    /// Creates the directory of a new node, once. Takes the command line that runs the node.
    Init {
        /// The node.
        #[command(subcommand)]
        role: Role,
    },
    /// Runs a node.
    #[command(flatten)]
    Serve(Role),
}

/// The role of a node.
#[derive(Debug, Subcommand)]
#[allow(clippy::exhaustive_enums, reason = "a command line")]
pub enum Role {
    /// The coordinator.
    Coordinator(CoordinatorArgs),
    /// A bank.
    Bank(BankArgs),
}

impl Role {
    /// The options that both roles have.
    #[must_use]
    pub const fn node(&self) -> &NodeArgs {
        match self {
            Self::Coordinator(args) => &args.node,
            Self::Bank(args) => &args.node,
        }
    }
}

/// The options that a coordinator and a bank have in common.
#[derive(Debug, Args)]
#[allow(clippy::exhaustive_structs, reason = "a command line")]
pub struct NodeArgs {
    /// The number of this node.
    #[arg(long, value_parser = |text: &str| text.parse().map(NodeId))]
    pub id: NodeId,
    /// The number of the cluster.
    #[arg(long, default_value = "1", value_parser = |text: &str| text.parse().map(ClusterId))]
    pub cluster: ClusterId,
    /// The directory of its store.
    #[arg(long)]
    pub dir: PathBuf,
    /// The address for other nodes.
    #[arg(long, value_name = "IP:PORT")]
    pub listen: SocketAddr,
    /// The address for clients. They are not authenticated, so beyond loopback it needs --insecure.
    #[arg(long, value_name = "IP:PORT")]
    pub client: SocketAddr,
    /// What protects the ports.
    #[command(flatten)]
    pub network: NetworkArgs,
    /// Stops the node when its standard input closes.
    #[arg(long)]
    pub until_stdin_closes: bool,
}

/// `transfer coordinator`.
#[derive(Debug, Args)]
#[allow(clippy::exhaustive_structs, reason = "a command line")]
pub struct CoordinatorArgs {
    /// The node.
    #[command(flatten)]
    pub node: NodeArgs,
    /// A bank: its name and number, and its addresses for nodes and for clients. Repeat it for each bank.
    #[arg(long = "bank", required = true, value_name = "NAME=ID=LISTEN=CLIENT", value_delimiter = ',', value_parser = bank)]
    pub banks: Vec<BankAddress>,
    /// The presumed outcome: abort or commit.
    #[arg(long = "presume", value_name = "OUTCOME", default_value = "abort", value_parser = mode)]
    pub mode: Mode,
}

/// A bank, as the coordinator knows it.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "a command line")]
pub struct BankAddress {
    /// The name of the bank, the first part of its accounts' names.
    pub name: Name,
    /// The node.
    pub id: NodeId,
    /// Its address for other nodes.
    pub listen: SocketAddr,
    /// Its address for clients, who `settle` transfers there.
    pub client: SocketAddr,
}

/// `transfer bank`.
#[derive(Debug, Args)]
#[allow(clippy::exhaustive_structs, reason = "a command line")]
pub struct BankArgs {
    /// The name of the bank, the first part of its accounts' names.
    #[arg(long)]
    pub name: Name,
    /// The node.
    #[command(flatten)]
    pub node: NodeArgs,
    /// The coordinator or another bank: its number and its address for nodes. Repeat it for each of them.
    #[arg(long = "peer", required = true, value_name = "ID=LISTEN", value_delimiter = ',', value_parser = peer)]
    pub peers: Vec<(NodeId, SocketAddr)>,
    /// The database.
    #[command(flatten)]
    pub database: DatabaseArgs,
}

/// The connection string of a bank. It may contain a password, so `Debug` omits it.
#[derive(Args)]
pub struct DatabaseArgs {
    /// A connection string: `host=/run/postgresql user=bank dbname=bank`. There is no TLS, so another host needs
    /// `sslmode=disable`. The server needs `max_prepared_transactions = 80`.
    // If the quotes are forgotten, take all words. Otherwise clap would print `password=..` as an unexpected argument.
    #[arg(long = "database", value_name = "WHERE", required = true, num_args = 1..)]
    words: Vec<String>,
}

impl DatabaseArgs {
    pub(crate) fn connection_string(&self) -> String {
        self.words.join(" ")
    }
}

impl fmt::Debug for DatabaseArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DatabaseArgs").finish_non_exhaustive()
    }
}

fn mode(text: &str) -> Result<Mode, &'static str> {
    match text {
        "abort" => Ok(Mode::PresumedAbort),
        "commit" => Ok(Mode::PresumedCommit),
        _ => Err("use abort or commit"),
    }
}

fn peer(text: &str) -> Result<(NodeId, SocketAddr), String> {
    let (id, listen) = text.split_once('=').ok_or("it is not ID=LISTEN")?;
    Ok((NodeId(part(id)?), part(listen)?))
}

fn bank(text: &str) -> Result<BankAddress, String> {
    let parts: Vec<&str> = text.split('=').collect();
    let &[name, id, listen, client] = parts.as_slice() else {
        return Err("it is not NAME=ID=LISTEN=CLIENT".to_owned());
    };
    Ok(BankAddress { name: part(name)?, id: NodeId(part(id)?), listen: part(listen)?, client: part(client)? })
}

/// Parses a part of a value.
fn part<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    text.trim().parse().map_err(|error| format!("{text:?}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Result<Invocation, String> {
        let words = ["transfer"].into_iter().chain(line.split(' '));
        Invocation::try_parse_from(words).map_err(|error| error.to_string())
    }

    const NODE: &str = "--id 2 --dir d --listen 127.0.0.1:1 --client 127.0.0.1:2";

    #[test]
    fn command_lines_are_parsed() {
        let line = format!("coordinator {NODE} --presume commit --bank a=3=127.0.0.1:3=127.0.0.1:4");
        let Ok(Invocation::Serve(Role::Coordinator(args))) = parsed(&line) else { panic!("{line}") };
        assert_eq!((args.mode, args.node.id, args.banks.len()), (Mode::PresumedCommit, NodeId(2), 1));
        let line = format!("init bank --name a {NODE} --peer 1=127.0.0.1:3 --database host=/x");
        assert!(matches!(parsed(&line), Ok(Invocation::Init { role }) if role.node().id == NodeId(2)));
        assert!(matches!(parsed("ask 127.0.0.1:1 transfer t a/x b/y -5"), Ok(Invocation::Ask { .. })));
    }

    #[test]
    fn errors_name_the_wrong_argument() {
        for (line, named) in [
            ("frobnicate".to_owned(), "frobnicate"),
            ("demo --sta".to_owned(), "--stay"),
            (format!("coordinator {NODE}"), "--bank <NAME=ID=LISTEN=CLIENT>"),
            (format!("coordinator {NODE} --bank a=2=127.0.0.1:3"), "it is not NAME=ID"),
            (format!("coordinator {NODE} --bank a=x=127.0.0.1:3=127.0.0.1:4"), "\"x\": invalid digit"),
            (format!("coordinator {NODE} --presume nothing"), "use abort or commit"),
            ("bank --dir".to_owned(), "a value is required for '--dir <DIR>'"),
            ("ask nowhere settle t".to_owned(), "invalid socket address"),
        ] {
            let error = parsed(&line).expect_err(&line);
            assert!(error.contains(named), "{line}: {error}");
        }
    }

    #[test]
    fn a_bank_takes_a_list_of_peers_and_hides_its_password() {
        let line = format!(
            "bank --name a {NODE} --database host=/x password=hunter --peer 1=127.0.0.1:3,3=127.0.0.1:4"
        );
        let Ok(Invocation::Serve(Role::Bank(args))) = parsed(&line) else { panic!("{line}") };
        assert_eq!(
            (args.peers.len(), args.database.connection_string().as_str()),
            (2, "host=/x password=hunter")
        );
        assert!(!format!("{args:?}").contains("hunter"));
    }

    #[test]
    fn a_node_is_closed_to_other_hosts_by_default() {
        let setup = |more: &str| {
            let line = format!(
                "bank --name a --id 2 --dir d --listen 127.0.0.1:1 --database x --peer 1=127.0.0.1:3 {more}"
            );
            let Ok(Invocation::Serve(Role::Bank(args))) = parsed(&line) else { panic!("{line}") };
            args.node.setup(args.peers).map(|setup| (setup.options.insecure, setup.options.tls.is_some()))
        };
        let secret = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&secret, "61cbac7dd892ee6fbdaccc8f0883fa70565092ea23feeae2f6dc7ed060e6664d").unwrap();
        let secret = format!("--secret-file {}", secret.path().display());
        assert_eq!(setup("--client [::1]:2"), Ok((false, false)));
        assert_eq!(setup(&format!("--client [::1]:2 {secret}")), Ok((false, true)));
        assert_eq!(setup("--client 0.0.0.0:2 --insecure"), Ok((true, false)));
        assert!(setup(&format!("--client 0.0.0.0:2 {secret}")).unwrap_err().contains("--insecure"));
    }

    #[test]
    fn a_node_that_is_given_twice_is_refused() {
        let line = format!("bank --name a {NODE} --database x --peer 1=127.0.0.1:3");
        for more in ["--peer 1=127.0.0.1:9", "--peer 2=127.0.0.1:9"] {
            let Ok(Invocation::Serve(Role::Bank(args))) = parsed(&format!("{line} {more}")) else {
                panic!("{line} {more}")
            };
            let error = args.node.setup(args.peers).map(drop).expect_err(more);
            assert!(error.contains("is given twice"), "{error}");
        }
    }
}
