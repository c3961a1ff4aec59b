//! One process of the list.

use std::error::Error;
use std::io::BufRead;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use quorate::crdt::Document;
use quorate::driver::crdt::{Setup, SyncedCrdt, Update};
use quorate::driver::{StoreError, StoreReader};
use quorate::id::{ClusterId, NodeId};
use quorate::time::Delay;

use crate::list::Board;
use crate::{import, print_line};

type Replica = SyncedCrdt<Document<Board>>;

/// The options of one process.
#[derive(clap::Args)]
pub(crate) struct NodeArgs {
    /// The number of this process.
    #[arg(long)]
    pub(crate) id: u64,
    /// The directory of its data. It is created if it does not exist.
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// The address at which it listens.
    #[arg(long)]
    pub(crate) listen: SocketAddr,
    /// Another process: its number and its address. Repeat it, or separate several by commas.
    #[arg(long = "peer", value_name = "ID=ADDRESS", value_delimiter = ',', value_parser = peer)]
    pub(crate) peers: Vec<(u64, SocketAddr)>,
    /// Admits only processes that have the secret in this file. `openssl rand -hex 32` prints one.
    #[cfg(feature = "tls")]
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Lets the process listen beyond loopback without a secret. Use it only if a VPN protects the port.
    #[arg(long)]
    insecure: bool,
}

fn peer(text: &str) -> Result<(u64, SocketAddr), String> {
    let (id, address) = text.trim().split_once('=').ok_or("write the number, '=' and the address")?;
    let id = id.parse().map_err(|_| format!("{id} is not a number"))?;
    let address = address.parse().map_err(|_| format!("{address} is not an address with a port"))?;
    Ok((id, address))
}

/// Runs the process until stdin closes.
pub(crate) fn run(args: NodeArgs) -> Result<(), String> {
    let replica = open(&args).map_err(|error| format!("{}: {error}", args.dir.display()))?;
    let updates = replica.watch();
    let commands = replica.clone();
    thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            execute(&commands, &args.peers, &line).unwrap_or_else(|error| print_line(&error.to_string()));
        }
        commands.shutdown();
    });
    let show = || print_line(&replica.read(|board| board.render()));
    show();
    while let Some(update) = updates.recv() {
        if update == Update::Lost {
            while let Some(before) = replica.take_lost() {
                print_line(&format!(
                    "An old backup may have lost changes. The list was: {}",
                    before.render()
                ));
            }
        }
        show();
    }
    replica.join().map_err(|error| error.to_string())
}

fn open(args: &NodeArgs) -> Result<Replica, Box<dyn Error>> {
    let nodes = args.peers.iter().copied().chain([(args.id, args.listen)]);
    let mut setup =
        Setup::new(ClusterId(2), NodeId(args.id), nodes.map(|(id, address)| (NodeId(id), address)));
    setup.config.sync_interval = Delay::between(Duration::from_millis(200), Duration::from_millis(300));
    setup.options.insecure = args.insecure;
    #[cfg(feature = "tls")]
    if let Some(file) = &args.secret_file {
        setup = setup.with_secret_file(file)?;
    }
    // Bind first: an import can take long, and the port may be free only now.
    let listener = TcpListener::bind(args.listen)
        .map_err(|error| format!("cannot listen on {}: {error}", args.listen))?;
    setup.options.listener = Some(listener);
    let store = args.dir.join("board");
    // Creation is atomic, so a crash cannot leave half of an import.
    if let Err(StoreError::Missing { .. }) = StoreReader::<(), ()>::open(&store) {
        setup.create(&store, &import::read(&args.dir, NodeId(args.id))?)?;
    }
    Ok(setup.start_in(store)?)
}

fn execute(replica: &Replica, peers: &[(u64, SocketAddr)], line: &str) -> Result<(), Box<dyn Error>> {
    match (line, replica.read(|board| board.parse(line))) {
        ("cut", _) => peers.iter().for_each(|(peer, _)| replica.remove_peer(NodeId(*peer))),
        ("heal", _) => {
            peers.iter().try_for_each(|(peer, address)| replica.set_peer(NodeId(*peer), *address))?;
        }
        (_, Some(ops)) => replica.change_all(ops).wait()?,
        _ => print_line("commands: add TASK, done TASK, top TASK, remove TASK, cut, heal"),
    }
    Ok(())
}
