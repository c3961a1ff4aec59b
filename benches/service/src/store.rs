//! A map as a replicated service, called through a `Client` and through the local `Service`.

use std::collections::HashMap;
use std::collections::hash_map::IntoIter;
use std::path::Path;

use bytes::Bytes;
use quorate::driver::Tls;
use quorate::driver::service::{self, ClientSetup, Service, Setup};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::Index;
use quorate::replicated::StateMachine;

use crate::clients::Client;
use crate::{Load, Result, measure};

const CLUSTER: ClusterId = ClusterId(1);

#[derive(Default)]
pub struct Store(HashMap<String, Bytes>);

impl StateMachine for Store {
    type Command = (String, Bytes);
    type Response = ();
    type Query = String;
    type Answer = Option<Bytes>;
    type Snapshot = IntoIter<String, Bytes>;

    fn apply(&mut self, _: Index, entry: (String, Bytes)) {
        self.restore(entry);
    }
    fn query(&self, key: String) -> Option<Bytes> {
        self.0.get(&key).cloned()
    }
    fn snapshot(&self) -> Self::Snapshot {
        self.0.clone().into_iter()
    }
    fn restore(&mut self, (key, value): (String, Bytes)) {
        self.0.insert(key, value);
    }
}

/// Runs node `id` of three, on the ports that the script expects. It answers each line of its standard input with one
/// line: an empty one with whether it leads, and a load with the figures of its local `Service`.
pub async fn run_node(id: u16, port: u16, keys: &Path, directory: &Path) -> Result<()> {
    let nodes = (1..=3).map(|node: u16| (NodeId(node.into()), format!("127.0.0.1:{}", port + 5 + node)));
    let me = NodeId(id.into());
    let tls = Tls::from_secret_file(keys.join("secret"))?;
    if id == 1 {
        std::fs::write(keys.join("client.pem"), tls.client_key(CLUSTER)?)?;
    }
    let setup = Setup::new(CLUSTER, me, nodes).with_tls(tls).on_tokio();
    setup.create(directory)?;
    let service = setup.start::<Store>(directory)?;
    let _port = service.serve_clients(format!("127.0.0.1:{}", port + id))?;
    while let Some(line) = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await? {
        match line?.split_whitespace().collect::<Vec<_>>()[..] {
            [] => println!("{}", service.status().await?.leader == Some(me)),
            ref load => measure(&Load::parse(load)?, async || Ok(service.clone())).await?,
        }
    }
    Ok(())
}

/// Returns once the node has replied.
pub async fn connect(address: &str, keys: &Path) -> Result<service::Client<Store>> {
    let client =
        ClientSetup::new(CLUSTER, [address]).with_key_file(keys.join("client.pem")).on_tokio().start()?;
    client.read(String::new()).await?;
    Ok(client)
}

macro_rules! impl_client {
    ($($handle:ty),*) => {$(
        impl Client for $handle {
            async fn ping(&mut self) -> Result<()> {
                Err("a service has no pings".into())
            }

            async fn put(&mut self, key: &str, value: &Bytes) -> Result<()> {
                Ok(self.write((key.to_owned(), value.clone())).await?)
            }

            async fn get(&mut self, key: &str, value: &Bytes) -> Result<()> {
                let is_right = self.read(key.to_owned()).await?.as_ref() == Some(value);
                if is_right { Ok(()) } else { Err(format!("{key} has another value").into()) }
            }
        }
    )*};
}
impl_client!(service::Client<Store>, Service<Store>);
