//! Listens, reloads at SIGHUP, and finishes the running requests at SIGTERM.

use std::convert::Infallible;
use std::error::Error;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate::driver::coordination::KeyspaceNode;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::{TcpListener, TcpSocket};
use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_io_timeout::TimeoutWriter;

use crate::client::Peer;
use crate::gateway::Gateway;
use crate::limits::lock;
use crate::message::{Payload, Reject, whole};
use crate::metrics::METRICS;
use crate::{descriptors, registry};

const DRAIN_TIMEOUT: Duration = Duration::from_secs(25);
const METRICS_CONNECTIONS: u32 = 16;
/// How many clients may wait beyond `max_connections`. The operating system may allow fewer.
const BACKLOG: u32 = 4096;
/// After its last response, a connection is closed once its client has been silent for this long.
const LINGER_TIMEOUT: Duration = Duration::from_secs(5);
/// hyper's own 431 has no text. So it parses more headers than `normal.rs` admits, whose refusal names the limit.
const PARSED_HEADERS: usize = 1000;

/// The configuration in force. A request retains the version that it began with.
type Current = Arc<Mutex<Arc<Gateway>>>;

pub(crate) fn run(path: &Path) -> Result<(), Box<dyn Error>> {
    let gateway = Arc::new(Gateway::load(path, None)?);
    let config = gateway.server.clone();
    let max_connections = descriptors::max_connections(config.max_connections.0)?;
    let node = gateway.registry_node()?.map(|(table, setup)| registry::start(table, setup)).transpose()?;
    let workers = config.workers.map(|count| count.0 as usize);
    let mut runtime =
        if workers == Some(1) { Builder::new_current_thread() } else { Builder::new_multi_thread() };
    workers.inspect(|count| _ = runtime.worker_threads(*count));
    runtime.enable_all().build()?.block_on(async {
        gateway.upstreams.values().for_each(|upstream| upstream.start(node.as_ref()));
        let current = Arc::new(Mutex::new(gateway));
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::spawn(reload(
            signal(SignalKind::hangup())?,
            path.to_owned(),
            Arc::clone(&current),
            node.clone(),
        ));
        if let Some(address) = config.metrics {
            let (listener, current) = (bind("metrics", address)?, Arc::clone(&current));
            let scrape = |gateway: Arc<Gateway>, request, _| async move { scrape(&gateway, &request) };
            tokio::spawn(accept(listener, METRICS_CONNECTIONS, current, watch::Sender::new(()), scrape));
        }
        let listener = bind("listening", config.listen)?;
        let drain = watch::Sender::new(());
        let handle = |gateway: Arc<Gateway>, request, peer: Arc<Peer>| async move {
            gateway.handle(request, &peer).await
        };
        let accepting = tokio::spawn(accept(listener, max_connections, current, drain.clone(), handle));
        terminate.recv().await;
        accepting.abort();
        _ = accepting.await;
        drain.send_replace(());
        _ = timeout(DRAIN_TIMEOUT, drain.closed()).await;
        Ok(node.as_ref().map_or(Ok(()), KeyspaceNode::close)?)
    })
}

fn bind(purpose: &str, address: SocketAddr) -> Result<TcpListener, Box<dyn Error>> {
    let listen = || {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    };
    let listener = listen().map_err(|error| format!("cannot listen on {address}: {error}"))?;
    eprintln!("{purpose} on {}", listener.local_addr()?);
    Ok(listener)
}

async fn reload(mut hangup: Signal, path: PathBuf, current: Current, node: Option<KeyspaceNode>) {
    while hangup.recv().await.is_some() {
        let old = Arc::clone(&lock(&current));
        let loaded = Gateway::load(&path, Some(&old)).map(|gateway| {
            gateway.upstreams.values().for_each(|upstream| upstream.start(node.as_ref()));
            *lock(&current) = Arc::new(gateway);
        });
        METRICS.reloads.with_label_values(&[if loaded.is_ok() { "applied" } else { "rejected" }]).inc();
        eprintln!(
            "reload {}",
            loaded.map_or_else(|error| format!("rejected: {error}"), |()| "applied".to_owned())
        );
    }
}

/// Each connection subscribes to `drain` until its last response. A message there tells it to accept no further request.
async fn accept<F: Future<Output = Response<Payload>> + Send + 'static>(
    listener: TcpListener,
    max_connections: u32,
    current: Current,
    drain: watch::Sender<()>,
    handle: impl Fn(Arc<Gateway>, Request<Incoming>, Arc<Peer>) -> F + Copy + Send + 'static,
) {
    let places = Arc::new(Semaphore::new(max_connections as usize));
    while let Ok(place) = Arc::clone(&places).acquire_owned().await {
        let Ok((stream, from)) =
            listener.accept().await.inspect_err(|error| eprintln!("cannot accept: {error}"))
        else {
            // The usual cause is a lack of file descriptors, which lasts for a while.
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        _ = stream.set_nodelay(true);
        let peer = Arc::new(Peer::new(from.ip()));
        let (limits, current) = (lock(&current).requests.clone(), Arc::clone(&current));
        let service = service_fn(move |request| {
            let (gateway, peer) = (Arc::clone(&lock(&current)), Arc::clone(&peer));
            async move { Ok::<_, Infallible>(handle(gateway, request, peer).await) }
        });
        let mut stream = TimeoutWriter::new(stream);
        stream.set_timeout(Some(limits.stall_timeout.0));
        let mut connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(limits.head_timeout.0)
            .max_header_size(limits.max_head_bytes.0 as usize)
            .max_headers(PARSED_HEADERS)
            .writev(false)
            .serve_connection(TokioIo::new(Box::pin(stream)), service);
        let mut drain = drain.subscribe();
        tokio::spawn(async move {
            let served = tokio::select! {
                served = &mut connection => served,
                _ = drain.changed() => {
                    std::pin::Pin::new(&mut connection).graceful_shutdown();
                    (&mut connection).await
                }
            };
            drop(drain);
            // hyper has answered a head that it cannot parse. After other errors, there is no response to protect.
            if served.err().is_none_or(|error| error.is_parse()) {
                let stream = connection.into_parts().io.into_inner();
                _ = timeout(limits.body_timeout.0, linger(stream)).await;
            }
            drop(place);
        });
    }
}

/// Discards what the client still sends, after hyper has shut down our direction (RFC 9112, section 9.6).
///
/// Closing a socket with unread data resets the connection. A client that is uploading would then get a broken pipe
/// instead of our response, such as 401 or 413.
async fn linger(mut stream: impl AsyncRead + Unpin) {
    let mut discarded = vec![0; 16 << 10];
    while let Ok(Ok(1..)) = timeout(LINGER_TIMEOUT, stream.read(&mut discarded)).await {}
}

fn scrape(gateway: &Gateway, request: &Request<Incoming>) -> Response<Payload> {
    let Some(Ok(text)) = (request.uri().path() == "/metrics").then(|| METRICS.render(gateway)) else {
        return Reject::new(StatusCode::NOT_FOUND, "read /metrics").response();
    };
    let mut response = Response::new(whole(text));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(prometheus::TEXT_FORMAT));
    response
}
