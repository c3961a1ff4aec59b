//! A service and the sagas that call it, in one process. They remain two clusters, so each node has its own options.

use std::sync::OnceLock;
use std::thread;

use quorate::driver::LogQueue;
use quorate::driver::running::RunningNode;
use quorate::driver::sagas::{Sagas, Setup};
use quorate::driver::service::{DiskService, DiskStateMachine, Served, Service};

use crate::error::cannot;
use crate::output::log_node;
use crate::{
    Error, Init, Mounted, NodeArgs, NodeOptions, Operated, RecoverSagas, Run, SagaAdmin,
    exit_on_early_signals,
};

/// Runs a node of the service and a node of its sagas. The options of the second follow the word `sagas`.
///
/// SIGTERM or SIGINT stops the sagas, and then the service.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
#[group(skip)]
#[command(disable_help_subcommand = true, subcommand_value_name = "sagas OPTIONS")]
pub struct ColocatedRun<N: NodeOptions = NodeArgs, M: NodeOptions = NodeArgs> {
    /// The options of the service's node.
    #[command(flatten)]
    pub service: Run<N>,
    // A subcommand has its own names, so the second node takes every option without a prefix.
    #[command(subcommand)]
    sagas: SagaOptions<M>,
}

#[derive(Clone, Debug, PartialEq, Eq, clap::Subcommand)]
enum SagaOptions<M: NodeOptions> {
    /// The options of the node of sagas, as for `init-sagas`.
    #[command(long_about = None)]
    Sagas(Box<Run<M>>),
}

impl<N: NodeOptions, M: NodeOptions> ColocatedRun<N, M> {
    /// The options of the node of sagas.
    #[must_use]
    pub fn sagas(&self) -> &Run<M> {
        let SagaOptions::Sagas(run) = &self.sagas;
        run
    }

    /// Starts the service, puts it into `service`, and then starts the sagas, so a step always finds it there.
    /// Then serve your clients on other threads, and call [`Colocated::join`].
    ///
    /// # Errors
    /// As [`Run::start`] and [`Run::start_sagas`], if both nodes have the same `--cluster`, or if `service` is
    /// not empty. Neither node runs then.
    pub fn start<S: Served>(
        &self,
        service: &OnceLock<Service<S>>,
        sagas: Setup,
    ) -> Result<Colocated<Service<S>>, Error> {
        self.start_both(service, sagas, || self.service.start_without_signals())
    }

    /// As [`start`](Self::start), for a state on disk.
    ///
    /// # Errors
    /// As for `start` and [`Run::start_on_disk`].
    pub fn start_on_disk<D: DiskStateMachine>(
        &self,
        options: D::Options,
        service: &OnceLock<DiskService<D>>,
        sagas: Setup,
    ) -> Result<Colocated<DiskService<D>>, Error> {
        self.start_both(service, sagas, || self.service.start_on_disk_without_signals(options))
    }

    fn start_both<T: Operated + RunningNode>(
        &self,
        slot: &OnceLock<T>,
        setup: Setup,
        start_service: impl FnOnce() -> Result<Mounted<T>, Error>,
    ) -> Result<Colocated<T>, Error> {
        self.require_two_clusters()?;
        // We handle no signal until the sagas have started. Otherwise one that arrives while they open their
        // store would stop only the service.
        exit_on_early_signals()?;
        let service = start_service()?;
        let start_sagas = || {
            slot.set(service.node().clone()).map_err(|_| {
                Error::Invalid("`service` already holds a node: pass an empty OnceLock".to_owned())
            })?;
            self.sagas().start_sagas(setup)
        };
        match start_sagas() {
            Ok(sagas) => Ok(Colocated { service, sagas }),
            Err(error) => {
                service.node().shutdown_gracefully();
                // The first error is the one to return. `join_logged` prints a failure of this stop.
                let _ = join_logged(service);
                Err(error)
            }
        }
    }

    /// The cluster's number is what makes a node reject the messages of another cluster, and what labels its metrics.
    /// The two nodes share their hosts and usually their ids, so with one number a wrong port would connect them.
    fn require_two_clusters(&self) -> Result<(), Error> {
        let cluster = self.service.node.setup()?.options.identity.cluster;
        if self.sagas().node.setup()?.options.identity.cluster != cluster {
            return Ok(());
        }
        Err(Error::Invalid(format!(
            "--cluster is {} for both the service and the sagas, but they are two clusters: give one of them another number. \
             A store keeps its number, so create an unused store again, and `recover` a used one",
            cluster.0
        )))
    }
}

/// The two running nodes of a [`ColocatedRun`]. `T` is the service.
#[derive(Debug)]
#[must_use = "the service stops at a signal only during `join`"]
pub struct Colocated<T> {
    service: Mounted<T>,
    sagas: Mounted<Sagas>,
}

impl<T: Operated + RunningNode> Colocated<T> {
    /// The service, for the program's clients.
    #[must_use]
    pub const fn service(&self) -> &T {
        self.service.node()
    }

    /// The sagas, for the program's clients.
    #[must_use]
    pub const fn sagas(&self) -> &Sagas {
        self.sagas.node()
    }

    /// Blocks until both nodes have stopped, and prints their events to standard error. Once either node has stopped,
    /// for any reason, this stops the other gracefully. So to stop both, call [`Sagas::shutdown`].
    ///
    /// # Errors
    /// A node has stopped because of a failure. If both have failed, the error is that of the service.
    pub fn join(self) -> Result<(), Error> {
        let Self { service, sagas } = self;
        let (service_node, saga_node) = (service.node().clone(), sagas.node().clone());
        let supervise_sagas = move || {
            // The events end when the node has stopped. We don't wait for `join` here, because that also waits
            // for a blocking step that hangs, and the service would never transfer its leadership.
            sagas.log_events();
            service_node.shutdown_gracefully();
            join_logged(sagas)
        };
        let supervisor = thread::Builder::new().name("sagas".to_owned()).spawn(supervise_sagas);
        let supervisor = supervisor.map_err(cannot("start a thread for the events of the sagas"))?;
        let outcome = join_logged(service);
        saga_node.shutdown();
        outcome.and(supervisor.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    }
}

/// As [`Mounted::join`], but also logs a failure, because the returned error does not say which node has failed.
fn join_logged<T: Operated>(mounted: Mounted<T>) -> Result<(), Error> {
    let me = Operated::health(mounted.node()).node;
    mounted.join().inspect_err(|error| {
        log_node::<T>(me, error);
        LogQueue::flush_all();
    })
}

/// The commands that sagas add to those of their service, for `#[command(flatten)]` beside [`Command`](crate::Command).
/// The service's `status`, `members`, `secret` and `certificates` also work for the sagas. To run both nodes, add [`ColocatedRun`].
#[derive(Clone, Debug, PartialEq, Eq, clap::Subcommand)]
#[command(about = None, long_about = None)]
#[non_exhaustive]
#[allow(missing_docs, reason = "a comment on a variant would replace the help text of its command")]
pub enum ColocatedCommand<M: NodeOptions = NodeArgs> {
    #[command(about = "As `init`, for the node of sagas")]
    InitSagas(Init<M>),
    Sagas(SagaAdmin),
    RecoverSagas(RecoverSagas<M>),
}

impl<M: NodeOptions> ColocatedCommand<M> {
    /// Runs the command. `setup` is the one that the program passes to [`ColocatedRun::start`]. No step is called.
    ///
    /// # Errors
    /// Those of the command. Return them from `main`, which prints them and exits with a failure.
    pub fn run(&self, setup: Setup) -> Result<(), Error> {
        match self {
            Self::InitSagas(init) => init.run_for_sagas(setup),
            Self::Sagas(sagas) => sagas.run_with(&setup),
            Self::RecoverSagas(recover) => recover.run(setup),
        }
    }
}
