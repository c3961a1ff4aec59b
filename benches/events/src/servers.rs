//! Three processes of either system, on loopback.

use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use quorate::driver::events::EventNode;
use quorate::driver::service::Setup;
use quorate::events::{EventId, ExpectedVersion, NewEvent};
use quorate::id::{ClusterId, NodeId};
use tempfile::TempDir;

use crate::Outcome;
use crate::client::Client;

pub(crate) const INFO: &str = "$JS.API.STREAM.INFO.events";

pub(crate) struct Servers {
    processes: Vec<Child>,
    directory: TempDir,
    /// For the clients of each node, then for its peers.
    ports: Vec<u16>,
    pub(crate) leader: u16,
}

impl Servers {
    fn new() -> Outcome<Self> {
        let listeners = (0..6).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
        let ports = listeners.iter().map(|it| Ok(it.local_addr()?.port())).collect::<Outcome<_>>()?;
        Ok(Self { processes: Vec::new(), directory: tempfile::tempdir()?, ports, leader: 0 })
    }

    pub(crate) async fn quorate() -> Outcome<Self> {
        let mut servers = Self::new()?;
        for node in 0..3 {
            let mut command = Command::new(std::env::current_exe()?);
            command.arg("serve").arg(servers.directory.path().join(node.to_string())).arg(node.to_string());
            servers.processes.push(command.args(servers.ports.iter().map(u16::to_string)).spawn()?);
        }
        servers.find_leader(INFO, "").await
    }

    pub(crate) async fn nats(program: &str) -> Outcome<Self> {
        let mut servers = Self::new()?;
        let routes: Vec<_> =
            servers.ports[3..].iter().map(|port| format!("nats://127.0.0.1:{port}")).collect();
        for node in 0..3 {
            let (store, ports) = (servers.directory.path().join(node.to_string()), &servers.ports);
            let config = format!(
                "server_name: n{node}\nlisten: 127.0.0.1:{}\njetstream {{ store_dir: {store:?}, sync_interval: always }}\n\
                 cluster {{ name: events, listen: 127.0.0.1:{}, routes: {routes:?} }}\n",
                ports[node],
                ports[3 + node],
            );
            let file = store.with_extension("conf");
            std::fs::write(&file, config)?;
            let started = Command::new(program).arg("-c").arg(file).stderr(Stdio::null()).spawn();
            servers.processes.push(started.map_err(|error| format!("{program}: {error}"))?);
        }
        let stream = r#"{"name":"events","subjects":["events.*"],"storage":"file","num_replicas":3}"#;
        servers.find_leader("$JS.API.STREAM.CREATE.events", stream).await
    }

    /// Repeats a request until its reply names a leader.
    async fn find_leader(mut self, subject: &str, data: &str) -> Outcome<Self> {
        let began = Instant::now();
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let reply =
                async { Client::connect(self.ports[0]).await?.request(subject, 0, data.as_bytes()).await }
                    .await;
            let leads =
                |node: &usize| reply.as_ref().is_ok_and(|it| it.contains(&format!(r#""leader":"n{node}""#)));
            if let Some(node) = (0..3).find(leads) {
                self.leader = self.ports[node];
                return Ok(self);
            }
            if began.elapsed() > Duration::from_secs(20) {
                return Err(format!("no node leads: {reply:?}").into());
            }
        }
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = (process.kill(), process.wait());
        }
    }
}

/// One node with the default configuration. It answers the two requests of the benchmark as JetStream does.
pub(crate) async fn serve(directory: &str, me: u64, ports: &[&str]) -> Outcome {
    let address = |port: &&str| format!("127.0.0.1:{port}").parse::<SocketAddr>();
    let addresses = ports.iter().map(address).collect::<Result<Vec<_>, _>>()?;
    let peers = (1..).map(NodeId).zip(addresses[3..].iter().copied());
    let setup = Setup::new(ClusterId(1), NodeId(me + 1), peers).on_tokio();
    setup.create(directory)?;
    let node = EventNode::start(setup, directory)?;
    let listener = tokio::net::TcpListener::bind(addresses[me as usize]).await?;
    loop {
        tokio::spawn(answer(Client::new(listener.accept().await?.0)?, node.clone()));
    }
}

async fn answer(mut client: Client, node: EventNode) -> Outcome {
    loop {
        let (subject, id, data) = client.next_request().await?;
        let text = if subject == INFO {
            let last = node.last_position().await?;
            let leader = node.service().status().await?.leader.ok_or("no node leads")?;
            format!(r#"{{"messages":{last},"leader":"n{}"}}"#, leader.0 - 1)
        } else {
            match node
                .append(&subject, ExpectedVersion::Any, [NewEvent::with_id(EventId(id), "", data)])
                .await
            {
                Ok(appended) => format!(r#"{{"stream":"events","seq":{}}}"#, appended.position),
                Err(error) => format!("error: {error}"),
            }
        };
        client.reply(&text).await?;
    }
}
