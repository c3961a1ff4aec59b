//! One node: its options, and how its parts are put together.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::{io, thread};

use embedded::event_loop::EventLoop;
use embedded::service::{self, Addresses, Service};
use embedded::store::Store;
use embedded::{Fallible, clients};
use quorate::id::{ClusterId, NodeId};
use quorate::raft;
use quorate::replicated::{Config, Member};

#[derive(clap::Args)]
pub(crate) struct Node {
    /// The file that `create` has made. The map is beside it, in a directory with the extension `state`.
    store: PathBuf,
    /// The id of this node. Never give it to another node, or to another store.
    #[arg(long)]
    id: u64,
    /// The id of the cluster.
    #[arg(long, default_value_t = 1)]
    cluster: u64,
    /// The address at which to listen for peers.
    #[arg(long)]
    address: SocketAddr,
    /// The address at which to listen for clients.
    #[arg(long)]
    clients: SocketAddr,
    /// Permits addresses beyond loopback. This program authenticates nobody, so something else must protect them,
    /// such as a service mesh or a VPN.
    #[arg(long)]
    insecure: bool,
    /// The founding members, this node included, as ID=ADDRESS,.. A founder names them at every start, even
    /// after the members have changed. A node that joins later never does.
    #[arg(long, value_delimiter = ',', value_parser = parse_founder)]
    founders: Vec<(NodeId, SocketAddr)>,
    /// Saves a snapshot once the log has grown by about this many bytes.
    #[arg(long)]
    compact_after_bytes: Option<u64>,
    /// How many entries stay in the log after a snapshot, for followers that are slightly behind.
    #[arg(long)]
    trailing_entries: Option<u64>,
    /// Stops when stdin closes, so that the node does not outlive the process that started it.
    #[arg(long)]
    until_stdin_closes: bool,
}

impl Node {
    pub(crate) fn run(&self) -> Fallible {
        self.check_exposure("--address", self.address)?;
        self.check_exposure("--clients", self.clients)?;
        if self.address.ip().is_unspecified() {
            return Err(
                format!("--address is the wildcard {}: name one that peers can reach", self.address).into()
            );
        }
        let me = NodeId(self.id);
        let member = Member { me, config: self.config().into() };
        let store = Store::open(&self.store)?;
        let listener = listen("--address", self.address)?;
        let mut addresses: Addresses = self.founders.iter().copied().collect();
        addresses.insert(me, listener.local_addr()?);
        let node = service::recover(member, &addresses, &store, &self.store.with_extension("state"))?;
        let event_loop = EventLoop::new(node, store, listener, |handle| Service::start(addresses, handle))?;

        let _clients = clients::serve(listen("--clients", self.clients)?, event_loop.handle())?;
        if self.until_stdin_closes {
            let handle = event_loop.handle();
            thread::spawn(move || {
                let _ = io::copy(&mut io::stdin(), &mut io::sink());
                handle.stop();
            });
        }
        event_loop.run()
    }

    fn check_exposure(&self, option: &str, address: SocketAddr) -> Result<(), String> {
        if self.insecure || address.ip().to_canonical().is_loopback() {
            return Ok(());
        }
        Err(format!(
            "{option} is {address}, where any host could read and change all data: use a loopback address. If a \
             service mesh or a VPN protects the port, add --insecure"
        ))
    }

    fn config(&self) -> Config {
        let voters = self.founders.iter().map(|&(founder, _)| founder);
        let mut config = Config::new(raft::Config::new(ClusterId(self.cluster), voters));
        if let Some(bytes) = self.compact_after_bytes {
            config.compact_after_bytes = bytes;
        }
        if let Some(entries) = self.trailing_entries {
            config.raft.trailing_entries = entries;
        }
        config
    }
}

fn listen(option: &str, address: SocketAddr) -> Result<TcpListener, String> {
    TcpListener::bind(address).map_err(|error| format!("cannot listen at {option} {address}: {error}"))
}

fn parse_founder(text: &str) -> Fallible<(NodeId, SocketAddr)> {
    let (id, address) = text.split_once('=').ok_or("expected ID=ADDRESS, such as 1=127.0.0.1:7211")?;
    Ok((NodeId(id.parse()?), address.parse()?))
}
