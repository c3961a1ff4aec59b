//! Operator commands for any [replicated service](quorate::driver::service): a program mounts them in its `clap` command line.
//!
//! Flatten [`Command`] to get all of them, and add [`Run`] to run a node. [`docs/operate/commands.md`] has the program.
//!
//! Each command is also a type of its own, so a program can mount some of them. Commands that need the description of a node
//! take [`NodeArgs`], or the program's own [`NodeOptions`]. A program that starts its service itself calls [`Server::mount`] and
//! [`stop_on_signals`]. Any other kind of node implements [`Operated`], and is [`Mounted`].
//!
//! For a [state on disk](quorate::driver::service::DiskStateMachine), call [`Command::run_on_disk`] and [`Run::start_on_disk`].
//!
//! For a service and its sagas in one process, add `ColocatedCommand` and `ColocatedRun`: see [`docs/operate/colocated.md`].
//!
//! All commands block. They print results to standard output, and progress to standard error.
//!
//! # Access
//! [`Status`], [`Members`] and [`Backup`] reach a running node through the Unix socket `operator/socket` in its directory. Only the
//! node's user and the superuser can open it. Other systems have no such socket, and these three commands fail there.
//! They also fail on a volume that holds no sockets, such as CIFS. The node then logs that, and runs without its socket.
//! The [HTTP endpoint](Monitoring) changes nothing, and exports no data of the state machine.
//!
//! [`docs/operate/commands.md`]: ../quorate/manual/commands/index.html
//! [`docs/operate/colocated.md`]: ../quorate/manual/colocated/index.html

mod acceptor;
mod backup;
#[cfg(feature = "tls")]
mod certificates;
#[cfg(feature = "tls")]
mod client_key;
#[cfg(feature = "saga")]
mod colocated;
mod disk;
mod election;
mod error;
mod http;
mod kind;
mod members;
mod network;
mod node;
mod operated;
mod output;
mod protocol;
mod report;
mod request_timeout;
mod restore;
#[cfg(feature = "saga")]
mod sagas;
#[cfg(feature = "tls")]
mod secret;
mod server;
#[cfg(feature = "sharding")]
mod shards;
mod signals;
mod socket;
mod status;
mod time_option;
mod units;
mod upload;
mod yielding;

use quorate::driver::service::Served;

use self::kind::{InMemory, Kind};

pub use backup::{Backup, Verify};
#[cfg(feature = "tls")]
pub use certificates::Certificates;
#[cfg(feature = "tls")]
pub use client_key::ClientKey;
#[cfg(feature = "saga")]
pub use colocated::{Colocated, ColocatedCommand, ColocatedRun};
pub use election::ElectionTimeout;
pub use error::Error;
pub use http::Monitoring;
pub use members::Members;
pub use network::NetworkArgs;
pub use node::{Init, NodeArgs, NodeOptions, Run};
pub use operated::{Operated, ask_node};
pub use request_timeout::RequestTimeout;
pub use restore::{Recover, Restore};
#[cfg(feature = "saga")]
pub use sagas::{RecoverSagas, SagaAdmin, SagaCommand};
#[cfg(feature = "tls")]
pub use secret::Secret;
pub use server::{Mounted, Server};
#[cfg(feature = "sharding")]
pub use shards::{Salvage, ShardAdmin, ShardOrder};
pub use signals::{exit_on_early_signals, on_stop_signal, stop_on_signals};
pub use status::Status;
pub use units::{parse_duration, parse_seconds, parse_size};

/// All operator commands, for `#[command(flatten)]`. A command of the program must not share a name with one of them.
#[derive(Clone, Debug, PartialEq, Eq, clap::Subcommand)]
#[command(about = None, long_about = None)]
#[non_exhaustive]
#[allow(missing_docs, reason = "a comment on a variant would replace the help text of its command")]
pub enum Command<N: NodeOptions = NodeArgs> {
    Init(Init<N>),
    Status(Status),
    Members(Members),
    Backup(Backup),
    Verify(Verify),
    Restore(Restore<N>),
    Recover(Recover<N>),
    #[cfg(feature = "tls")]
    Secret(Secret),
    #[cfg(feature = "tls")]
    ClientKey(ClientKey),
    #[cfg(feature = "tls")]
    Certificates(Certificates),
}

impl<N: NodeOptions> Command<N> {
    /// Runs the command for a service with the state machine `S`.
    ///
    /// # Errors
    /// Those of the command. Return them from `main`, which prints them and exits with a failure.
    pub fn run<S: Served>(&self) -> Result<(), Error> {
        self.run_for(InMemory::<S>::new())
    }

    fn run_for(&self, kind: impl Kind) -> Result<(), Error> {
        match self {
            Self::Init(init) => init.run(),
            Self::Status(status) => status.run(),
            Self::Members(members) => members.run(),
            Self::Backup(backup) => backup.run(),
            Self::Verify(verify) => verify.run(),
            Self::Restore(restore) => restore.run_for(kind),
            Self::Recover(recover) => recover.run_for(kind),
            #[cfg(feature = "tls")]
            Self::Secret(secret) => secret.run(),
            #[cfg(feature = "tls")]
            Self::ClientKey(key) => key.run(),
            #[cfg(feature = "tls")]
            Self::Certificates(certificates) => certificates.run(),
        }
    }
}

#[cfg(doctest)]
#[doc = include_str!("../../docs/operate/commands.md")]
struct Manual;

#[cfg(all(doctest, feature = "saga"))]
#[doc = include_str!("../../docs/operate/saga-clusters.md")]
struct SagaManual;

#[cfg(all(doctest, feature = "saga"))]
#[doc = include_str!("../../docs/operate/colocated.md")]
struct ColocatedManual;
