//! The port for clients: TLS, HTTP/1.1 and HTTP/2.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use example_support::tls::Reloader;
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use quorate::driver::service::Condition;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use crate::api::Api;
use crate::{gateway, grpc, log};

/// How often the node checks that it is still a member.
const MEMBERSHIP_INTERVAL: Duration = Duration::from_millis(250);
/// A client that is silent for this long during its handshake, or after a ping, is disconnected.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest pause between two requests of HTTP/1.1.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// TCP probes a silent client this often, and disconnects it after so many probes without an answer.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
const PROBES: u32 = 4;

trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Accepts clients. While the descriptors are used up, further clients wait.
pub(crate) async fn serve(socket: TcpListener, tls: Option<Reloader>, api: Arc<Api>) {
    let places = Arc::new(Semaphore::new(api.limits.max_connections()));
    let is_removed = watch::Sender::new(false);
    tokio::spawn(follow_membership(Arc::clone(&api), is_removed.clone()));
    while let Ok(place) = Arc::clone(&places).acquire_owned().await {
        match socket.accept().await {
            Ok((stream, _)) => {
                let acceptor = tls.as_ref().map(Reloader::acceptor);
                let client = serve_client(stream, acceptor, Arc::clone(&api));
                let mut is_removed = is_removed.subscribe();
                tokio::spawn(async move {
                    tokio::select! {
                        biased;
                        _ = is_removed.wait_for(|is_removed| *is_removed) => {}
                        () = client => {}
                    }
                    drop(place);
                });
            }
            Err(error) => {
                log(format_args!("cannot accept a client: {error}"));
                sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

/// A removed node receives no further events. It closes all connections, which makes clients choose another endpoint.
///
/// The process continues: a removal that is not committed yet can be undone, and the cluster may then need this node.
async fn follow_membership(api: Arc<Api>, is_removed: watch::Sender<bool>) {
    loop {
        let health = api.node.health();
        let is_removed_now = health.condition == Condition::Removed;
        let has_changed =
            is_removed.send_if_modified(|was| std::mem::replace(was, is_removed_now) != is_removed_now);
        if has_changed && is_removed_now {
            log(format_args!("node {}: is no member, and disconnects all clients", health.node.0));
        }
        sleep(MEMBERSHIP_INTERVAL).await;
    }
}

async fn serve_client(stream: TcpStream, tls: Option<TlsAcceptor>, api: Arc<Api>) {
    if let Ok(Some(connection)) = timeout(SILENCE_TIMEOUT, handshake(stream, tls)).await {
        converse(connection, api).await;
    }
}

async fn handshake(stream: TcpStream, tls: Option<TlsAcceptor>) -> Option<Box<dyn Connection>> {
    stream.set_nodelay(true).ok()?;
    enable_keep_alive(&stream).ok()?;
    stream.readable().await.ok()?;
    Some(match tls {
        Some(tls) => Box::new(tls.accept(stream).await.ok()?),
        None => Box::new(stream),
    })
}

/// HTTP/1.1 has no pings. So during a watch or a wait for a lock, only TCP notices that the client's machine has vanished.
fn enable_keep_alive(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    // TCP sends no probe while data, such as a notice of progress, is unacknowledged.
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(PROBE_INTERVAL * (PROBES + 1)))?;
    let probes = TcpKeepalive::new().with_time(PROBE_INTERVAL).with_interval(PROBE_INTERVAL);
    socket.set_tcp_keepalive(&probes.with_retries(PROBES))
}

async fn converse(connection: Box<dyn Connection>, api: Arc<Api>) {
    let limits = api.limits;
    let route = hyper::service::service_fn(move |request: hyper::Request<Incoming>| {
        let api = Arc::clone(&api);
        let is_grpc = request
            .headers()
            .get(CONTENT_TYPE)
            .is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"));
        let response: Pin<Box<dyn Future<Output = _> + Send>> = if is_grpc {
            Box::pin(grpc::serve(api, request))
        } else {
            Box::pin(gateway::serve(api, request))
        };
        async { Ok::<_, Infallible>(response.await) }
    });
    let mut http = auto::Builder::new(TokioExecutor::new());
    http.http1().timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    http.http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.max_concurrent_streams)
        .initial_connection_window_size(limits.max_unread_bytes)
        .initial_stream_window_size(limits.stream_window_bytes())
        .keep_alive_interval(SILENCE_TIMEOUT)
        .keep_alive_timeout(SILENCE_TIMEOUT);
    // An error concerns only this client.
    let _ = http.serve_connection(TokioIo::new(connection), route).await;
}
