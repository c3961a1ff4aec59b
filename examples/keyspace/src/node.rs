//! The command `run`: one node, and its port for clients.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use quorate::coordination::keyspace::Keyspace;
use quorate::driver::Runtime;
use quorate::driver::coordination::KeyspaceNode;
use quorate::driver::service::Setup;
use quorate::id::NodeId;
use quorate_operator::{Error, NodeArgs, NodeOptions, Run, exit_on_early_signals, on_stop_signal};

use crate::api::Api;
use crate::limits::{ClientLimits, ClusterLimits, RequestLimit};
use crate::tls::ClientTls;
use crate::{cannot, listener, log};

/// The usual options of a node, with room for etcd's largest request.
#[derive(Clone, clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    #[command(flatten)]
    node: NodeArgs,
    #[command(flatten)]
    request_limit: RequestLimit,
    /// The other nodes learn it for their member lists.
    #[arg(skip)]
    client_url: Option<String>,
}

impl NodeOptions for Options {
    fn directory(&self) -> &Path {
        self.node.directory()
    }

    fn setup(&self) -> Result<Setup, Error> {
        let mut setup = self.node.setup()?;
        let command_bytes = self.request_limit.message_bytes();
        setup.config.raft.max_command_bytes = command_bytes;
        // A message between nodes has a command, and a batch of smaller ones.
        let frame_bytes = u32::try_from(2 * command_bytes).unwrap_or(u32::MAX);
        setup.options.limits.message_bytes = setup.options.limits.message_bytes.max(frame_bytes);
        if let Some(url) = &self.client_url {
            setup.options.announce(url).map_err(|error| format!("--advertise {}", error.problem))?;
        }
        Ok(setup)
    }
}

/// Runs a node, whose store `init`, `restore` or `recover` has created.
///
/// SIGTERM or SIGINT stops it. A leader first transfers its leadership.
#[derive(clap::Args)]
pub(crate) struct Node {
    #[command(flatten)]
    run: Run<Options>,
    /// Where this node serves gRPC and JSON. Beyond loopback, it needs --client-ca or --insecure.
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:2379")]
    client: SocketAddr,
    /// The URL at which clients reach this node, if not at --client.
    #[arg(long, value_name = "URL", value_parser = url)]
    advertise: Option<String>,
    /// The URL for the clients of another node, for the member list. By default it is the member's --metadata, or else the URL
    /// that the member advertises.
    #[arg(long = "peer-client", value_name = "ID=URL", value_delimiter = ',', value_parser = peer_url)]
    peer_clients: Vec<(NodeId, String)>,
    #[command(flatten)]
    tls: ClientTls,
    #[command(flatten)]
    limits: ClusterLimits,
    #[command(flatten)]
    client_limits: ClientLimits,
    #[arg(long, hide = true)]
    until_stdin_closes: bool,
}

impl Node {
    pub(crate) fn run(mut self) -> Result<(), Error> {
        exit_on_early_signals()?;
        self.tls.check_port(self.client, self.run.node.node.network())?;
        let tls = self.tls.start()?;
        if self.advertise.is_none() && self.client.ip().is_unspecified() {
            return Err(
                format!("clients cannot connect to --client {}: add --advertise URL", self.client).into()
            );
        }
        let runtime = tokio::runtime::Runtime::new().map_err(cannot("start tokio"))?;
        let _context = runtime.enter();
        let socket = runtime.block_on(tokio::net::TcpListener::bind(self.client));
        let (address, socket) = socket
            .and_then(|socket| Ok((socket.local_addr()?, socket)))
            .map_err(cannot(format_args!("listen on --client {}", self.client)))?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = self.advertise.unwrap_or_else(|| format!("{scheme}://{address}"));
        self.run.node.client_url = Some(url.clone());

        let server = self.run.start_without_signals::<Keyspace>()?;
        let service = server.service().clone();
        let me = service.health().node;
        let node = KeyspaceNode::new(service.clone(), Runtime::Tokio(runtime.handle().clone()))?;
        // A stop of the service alone would leave the waiting calls of Lock and Campaign in their queues.
        let stopping = node.clone();
        on_stop_signal(move || stopping.shutdown())?;

        log(format_args!("node {}: serves clients at {url}", me.0));
        let mut client_urls = BTreeMap::from_iter(self.peer_clients);
        client_urls.insert(me, url);
        let api = Api {
            node: node.clone(),
            client_urls,
            request_limit: self.run.node.request_limit,
            limits: self.client_limits,
            watchers: Arc::default(),
        };
        runtime.spawn(listener::serve(socket, tls, Arc::new(api)));
        let limits = (self.limits != ClusterLimits::default()).then(|| runtime.spawn(self.limits.set(node)));
        if self.until_stdin_closes {
            std::thread::spawn(move || {
                let _ = io::copy(&mut io::stdin(), &mut io::sink());
                service.shutdown();
            });
        }
        server.join()?;
        let refusal =
            limits.filter(|task| task.is_finished()).and_then(|task| runtime.block_on(task).ok()?.err());
        refusal.map_or(Ok(()), |refusal| Err(refusal.into()))
    }
}

pub(crate) fn url(text: &str) -> Result<String, &'static str> {
    let uri = text.parse::<hyper::Uri>().ok();
    let uri = uri.filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")) && uri.port().is_some());
    uri.map(|_| text.to_owned()).ok_or("it is not a URL with a port, such as https://db1:2379")
}

fn peer_url(text: &str) -> Result<(NodeId, String), &'static str> {
    let parts = text.trim().split_once('=').and_then(|(id, url)| Some((id.parse().ok()?, url)));
    let (id, text) = parts.ok_or("it is not ID=URL, such as 2=https://db2:2379")?;
    Ok((NodeId(id), url(text)?))
}
