//! A replicated list of lines over UDP. See `README.md`.

mod lines;
mod serve;

use std::error::Error;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;

use quorate::driver::WalStore;
use quorate::durable::Identity;
use quorate::id::{ClusterId, NodeId};
use quorate::node::{WireNode, WireOptions};
use quorate::raft;
use quorate::replicated::{Config, Member, Operation};

/// The largest datagram. It fits into one packet on nearly every network.
const MTU: usize = 1200;
const USAGE: &str = "usage: udp create|run ID DIRECTORY ADDRESS,ADDRESS,.. [--insecure]  (the ids count the addresses from 0)";

type Disk = WalStore<raft::Cell, raft::Entry<Operation>>;

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments: Vec<String> = std::env::args().skip(1).collect();
    let is_insecure = arguments.extract_if(.., |word| word == "--insecure").count() > 0;
    let [command, id, directory, addresses] = &arguments[..] else { return Err(USAGE.into()) };
    let addresses = addresses.split(',').map(str::parse).collect::<Result<Vec<SocketAddr>, _>>()?;
    let own_address = *addresses.get(id.parse::<usize>()?).ok_or(USAGE)?;
    let me = NodeId(id.parse()?);
    let identity = Identity { cluster: ClusterId(1), node: me };
    let config = Config::new(raft::Config::new(identity.cluster, (0..addresses.len() as u64).map(NodeId)));
    match command.as_str() {
        // A command of its own: a node that has lost its store must not start with an empty one.
        "create" => {
            Ok(Disk::create(Path::new(directory), identity, &[config.raft_member(me).identity_record()])?)
        }
        // Nothing proves who has sent a datagram.
        "run" if !is_insecure && !own_address.ip().to_canonical().is_loopback() => Err(format!(
            "any host that reaches {own_address} could act as a member: use a loopback address. If a VPN protects \
             the port, add --insecure"
        )
        .into()),
        "run" => {
            let store = Disk::open(Path::new(directory), identity)?;
            let options = WireOptions::new(identity, MTU).with_addresses((0..).map(NodeId).zip(addresses));
            let node = WireNode::recover(options, Member { me, config: config.into() }, &store, 0)?;
            serve::serve(node, store, &UdpSocket::bind(own_address)?)
        }
        _ => Err(USAGE.into()),
    }
}
