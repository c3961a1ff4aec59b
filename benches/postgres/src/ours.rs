//! quorate with its defaults: one coordinator, or replicas in this process that talk over TCP.

use std::net::TcpListener;

use quorate::driver::transactions::{BranchId, Setup, Transactions};
use quorate::id::{ClusterId, NodeId};
use quorate_postgres::tokio_postgres::{Client, NoTls};
use quorate_postgres::{Options, Postgres};

use crate::bank::{ACCOUNTS, Bank, Transfer, book};
use crate::{CONNECTIONS, Result, Side};

/// The id of all replicas together.
const COORDINATOR: NodeId = NodeId(100);

pub(crate) struct Coordinators(Vec<Transactions<Transfer>>);

impl Coordinators {
    pub(crate) fn start(bank: &Bank, count: u64) -> Result<Self> {
        let mut listeners = Vec::new();
        let mut addresses = Vec::new();
        for me in (1..=count).map(NodeId) {
            let listener = TcpListener::bind("127.0.0.1:0")?;
            addresses.push((me, listener.local_addr()?));
            listeners.push((me, listener));
        }
        let [alice, bob] = bank.databases();
        let mut nodes = Vec::new();
        for (me, listener) in listeners {
            let mut setup = Setup::new();
            if count > 1 {
                setup = Setup::replicated(ClusterId(1), COORDINATOR, me, addresses.clone());
                setup.options.listener = Some(listener);
            }
            let store = bank.dir().join(format!("coordinator-{}-of-{count}", me.0));
            setup.create(&store)?;
            nodes.push(setup.shared("alice", connect(&alice)?).shared("bob", connect(&bob)?).start(store)?);
        }
        Ok(Self(nodes))
    }
}

fn connect(database: &str) -> Result<Postgres<Transfer>> {
    let mut options = Options::new(database.parse()?);
    options.connections = CONNECTIONS;
    Ok(Postgres::connect_with(options, NoTls, apply)?)
}

async fn apply(database: &Client, id: &BranchId, transfer: &Transfer) -> Result<()> {
    book(database, &id.to_string(), *transfer).await
}

impl Side for Coordinators {
    fn name(&self) -> String {
        format!("quorate on {}", self.0.len())
    }

    /// The nodes get the transfers in turn, so a follower forwards its share to the leader.
    fn transfer(&self, _: usize, transfer: Transfer) -> Result<()> {
        let node = &self.0[usize::try_from(transfer / ACCOUNTS)? % self.0.len()];
        node.run([("alice", transfer), ("bob", transfer)]).wait()?;
        Ok(())
    }
}

impl Drop for Coordinators {
    fn drop(&mut self) {
        self.0.iter().for_each(Transactions::shutdown);
        self.0.iter().for_each(|node| drop(node.join()));
    }
}
