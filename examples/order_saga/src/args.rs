//! The command line.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, value_parser};

use crate::node::PORTS;
use crate::shop::Role;

/// Orders as sagas over three services (stock, payment, shipping). Each runs as a process.
#[derive(Debug, Parser)]
#[command(name = "order-saga")]
pub(crate) struct CommandLine {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// The processes listen for each other on ports BASE+2 to BASE+4, and for clients on BASE+11 to BASE+14.
    #[arg(long, global = true, value_name = "BASE", default_value_t = 6500)]
    #[arg(value_parser = value_parser!(u16).range(1..=i64::from(u16::MAX - PORTS)))]
    pub(crate) port: u16,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Starts a shop, and places orders while processes are killed at random.
    ///
    /// Prints how the orders ended, resolves stuck steps, and checks the accounts.
    Demo(DemoArgs),
    /// Creates the data of one process of a new shop. Run it once for each role.
    Init(InitArgs),
    /// Runs one process of a shop, whose data `init` created.
    Node(NodeArgs),
    #[command(flatten)]
    Ask(Request),
}

/// `order-saga demo`.
#[derive(Debug, Args)]
pub(crate) struct DemoArgs {
    /// The directory for all data. Without it, the data is deleted afterwards.
    #[arg(long)]
    pub(crate) dir: Option<PathBuf>,
    /// The number of orders.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = value_parser!(u64).range(1..=10_000))]
    pub(crate) orders: u64,
    /// The number of killed processes.
    #[arg(long, value_name = "N", default_value_t = 40, value_parser = value_parser!(u64).range(..=10_000))]
    pub(crate) kills: u64,
    /// Repeats the orders and kills of an earlier run.
    #[arg(long)]
    pub(crate) seed: Option<u64>,
}

/// `order-saga init`.
#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    pub(crate) role: Role,
    /// The directory for the data of this process.
    #[arg(long)]
    pub(crate) dir: PathBuf,
}

/// `order-saga node`.
#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    pub(crate) role: Role,
    /// The directory with the data of this process.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// Reaches the others on the ports after OTHER, where a test network forwards messages.
    #[arg(long, value_name = "OTHER", value_parser = value_parser!(u16).range(1..=i64::from(u16::MAX - PORTS)))]
    pub(crate) through: Option<u16>,
    /// Delays every write of a step's outcome by N milliseconds.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = value_parser!(u64).range(..=10_000))]
    pub(crate) disk_ms: u64,
    /// For tests that expect one outcome: a service injects no random fault, and `orders` waits long for each reply.
    #[arg(long, hide = true)]
    pub(crate) reliable: bool,
    /// Stops the process when its standard input closes.
    #[arg(long)]
    pub(crate) until_stdin_closes: bool,
}

/// A request to a running process, which checks the values.
#[derive(Debug, Subcommand)]
pub(crate) enum Request {
    /// Places an order. The same token is the same order.
    Place { token: String, customer: String, item: String, quantity: String, zone: String },
    /// Shows an order.
    Order { number: String },
    /// Shows all orders.
    Orders,
    /// Cancels an order.
    Cancel { number: String },
    /// Lists the steps that need an operator.
    Stuck,
    /// Resolves a stuck step: retry, succeeded, without-effect (for capture only), or give-up.
    Resolve { number: String, step: String, resolution: String },
    /// Shows the accounts and effects of a service.
    Books { role: Role },
    /// Removes the planted fault of an account.
    Mend { role: Role, account: String },
    /// Voids a stuck authorisation by hand.
    Void { number: String },
}

impl Request {
    /// The process that answers, and the line to send to it.
    pub(crate) fn line(&self) -> (Role, String) {
        match self {
            Self::Place { token, customer, item, quantity, zone } => {
                (Role::Orders, format!("place {token} {customer} {item} {quantity} {zone}"))
            }
            Self::Order { number } => (Role::Orders, format!("order {number}")),
            Self::Orders => (Role::Orders, "orders".to_owned()),
            Self::Cancel { number } => (Role::Orders, format!("cancel {number}")),
            Self::Stuck => (Role::Orders, "stuck".to_owned()),
            Self::Resolve { number, step, resolution } => {
                (Role::Orders, format!("resolve {number} {step} {resolution}"))
            }
            Self::Books { role } => (*role, "books".to_owned()),
            Self::Mend { role, account } => (*role, format!("mend {account}")),
            Self::Void { number } => (Role::Payment, format!("void {number}")),
        }
    }
}
