//! A node of this release whose callers go through the remote client, which the last release lacks.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use new::driver::service::{Client, ClientPort, ClientSetup, Service};

use crate::cluster::{Boot, Fallible, Node, PATIENCE, free_address};
use crate::history::{Item, Outcome};
use crate::new_nodes::lists::{self, Lists};
use crate::new_nodes::shared::CLUSTER;

/// One client for the whole upgrade. It knows the ports of all nodes, including those that are not open yet.
pub struct FrontEnd {
    ports: [SocketAddr; 3],
    client: Client<Lists>,
}

impl FrontEnd {
    pub fn new() -> Self {
        let ports = [(); 3].map(|()| free_address());
        let client = ClientSetup::new(CLUSTER, ports).start().unwrap();
        Self { ports, client: client.with_timeout(PATIENCE) }
    }

    pub fn start_node(&self, boot: &Boot) -> Fallible<Arc<dyn Node>> {
        let service = lists::service(boot)?;
        let port = service.serve_clients(self.ports[boot.me as usize - 1])?;
        Ok(Arc::new(Served { service, port: Mutex::new(Some(port)), client: self.client.clone() }))
    }
}

struct Served {
    service: Arc<Service<Lists>>,
    port: Mutex<Option<ClientPort>>,
    client: Client<Lists>,
}

impl Node for Served {
    /// A majority is always up, so no request may fail.
    fn submit(&self, value: u64) -> Outcome {
        let response = self.client.write(Item::new(value)).wait().expect("the client's write succeeds");
        let list = self.client.read(value).wait().expect("the client's read succeeds");
        lists::confirm(value, response, Some(list))
    }

    fn effects(&self, last: u64) -> Fallible<Vec<u64>> {
        self.service.effects(last)
    }

    fn stop(&self, is_graceful: bool) {
        Node::stop(&*self.service, is_graceful);
        *self.port.lock().unwrap() = None;
    }

    fn hand_over(&self, to: u64) -> bool {
        self.service.hand_over(to)
    }

    fn levels(&self) -> Vec<u32> {
        self.service.levels()
    }
}
