//! What the coordinator and the banks share: the setup, and the socket for clients.

use std::net::{SocketAddr, TcpListener};
use std::thread;
use std::time::Duration;

use quorate::driver::transactions::{Event, Setup};
use quorate::driver::{StartError, StoreError};
use quorate::id::NodeId;
use quorate::time::Delay;

use crate::args::NodeArgs;
use crate::branch::Branch;
use crate::protocol::{Answer, Request};
use crate::{lines, print_line};

impl NodeArgs {
    /// The setup of this node. The peers are all other nodes.
    pub(crate) fn setup(
        &self,
        peers: impl IntoIterator<Item = (NodeId, SocketAddr)>,
    ) -> Result<Setup<Branch>, String> {
        let mut setup = Setup::node(self.cluster, self.id, self.listen).on_event(|event| {
            if !matches!(event, Event::Overdue { .. }) {
                print_line(&event.to_string());
            }
        });
        let proxy = "a proxy that authenticates them, and keep --client on loopback";
        self.network.check_client_port(self.client, proxy).map_err(|error| error.to_string())?;
        self.network.apply(&mut setup.options).map_err(|error| error.to_string())?;
        for (id, address) in peers {
            if id == self.id || setup.options.peers.insert(id, address).is_some() {
                return Err(format!("node {} is given twice: name each other node once, and not --id", id.0));
            }
        }
        // Nodes restart quickly here.
        setup.options.limits.connect_interval = Duration::from_millis(100);
        setup.config.vote_timeout = Delay::exactly(Duration::from_millis(1500));
        setup.config.prepare_timeout = Delay::exactly(Duration::from_millis(1200));
        setup.config.resend_interval = Delay::between(Duration::from_millis(150), Duration::from_millis(250));
        setup.scan_interval = Duration::from_millis(500);
        // PostgreSQL must allow more prepared transactions than this, because some are still being rolled back.
        setup.config.max_transactions = 64;
        Ok(setup)
    }

    /// Creates the store of a new node. Never use it to replace a store that was lost.
    pub fn init(&self) -> Result<(), String> {
        self.setup([])?.create(&self.dir).map_err(|error| self.explain(&error))?;
        print_line(&format!("node {}: created in {}", self.id.0, self.dir.display()));
        Ok(())
    }

    /// The message for a node that does not start.
    pub(crate) fn explain(&self, error: &StartError) -> String {
        let is_missing = matches!(error, StartError::Store(StoreError::Missing { .. }));
        let hint =
            if is_missing { "\nTo create it, run `transfer init` with the same command line." } else { "" };
        format!("node {} in {}: {error}{hint}", self.id.0, self.dir.display())
    }

    /// Answers clients in the background.
    pub(crate) fn serve_clients(
        &self,
        answer: impl Fn(Request) -> Answer + Send + Sync + 'static,
    ) -> Result<(), String> {
        let serve = |listener| thread::Builder::new().spawn(move || lines::serve(&listener, answer));
        let serving = TcpListener::bind(self.client).and_then(serve);
        serving.map(drop).map_err(|error| format!("cannot listen for clients on {}: {error}", self.client))
    }
}
