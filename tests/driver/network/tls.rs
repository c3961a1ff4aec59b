//! Mutual TLS between running nodes. The test plays the wrong peers with rustls, since a node would not start with their files.
#![allow(deprecated, reason = "rustls has deprecated each way to choose ring")]

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use quorate::driver::{self, LinkErrorKind, MemoryStore, Resolver, Tls, TlsMode};
use quorate::id::{GroupId, NodeId};
use quorate::machine::{Context, Input, InputOf, Machine, Never};
use quorate::replicated::Error;
use quorate::wire::frame::{self, Address};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned};

use crate::authority::{AUTHORITIES, Authority, CERTIFICATE, Files, KEY};
use crate::fixture::{CLUSTER, Host, Node, PATIENCE, all_write, eventually, stop};

const PEER: NodeId = NodeId(3);

pub(crate) fn start(host: &Host, others: &[Host], tls: Option<Tls>) -> Node {
    let mut setup = host.setup(others);
    setup.options.tls = tls;
    host.start(setup)
}

fn pair(files: &Files) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
    let certificate = CertificateDer::from_pem_file(files.path(CERTIFICATE)).unwrap();
    (vec![certificate], PrivateKeyDer::from_pem_file(files.path(KEY)).unwrap())
}

/// Connects to `host` as a client that trusts `authority`, with the certificate in `files`.
fn connect(
    host: &Host,
    authority: &Authority,
    files: Option<&Files>,
) -> StreamOwned<ClientConnection, TcpStream> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.pem.as_bytes()).unwrap()).unwrap();
    let builder = ClientConfig::builder().with_root_certificates(roots);
    let config = match files.map(pair) {
        Some((chain, key)) => builder.with_client_auth_cert(chain, key).unwrap(),
        None => builder.with_no_client_auth(),
    };
    let name = Tls::certificate_name(CLUSTER, host.id).try_into().unwrap();
    StreamOwned::new(
        ClientConnection::new(Arc::new(config), name).unwrap(),
        TcpStream::connect(host.socket()).unwrap(),
    )
}

/// Sends a keep-alive of [`PEER`]. Succeeds if the node answers.
pub(crate) fn greet(host: &Host, stream: &mut (impl Read + Write)) -> io::Result<()> {
    stream.write_all(&frame::keep_alive(Address { cluster: CLUSTER, sender: PEER, receiver: host.id }))?;
    stream.read_exact(&mut [0; frame::HEADER_LEN])
}

/// Certificates that must not pass for that of [`PEER`], and a part of the report about each.
fn wrong_certificates(authority: &Authority) -> [(Files, &'static str); 6] {
    let name = Tls::certificate_name(CLUSTER, PEER);
    let named = |names: &[&str]| authority.issue_with(names, |_| ());
    [
        (authority.issue(NodeId(4)), "node-4.cluster-7"),
        (named(&["node-3.cluster-8.quorate.internal"]), "node-3.cluster-8"),
        (named(&["*.cluster-7.quorate.internal"]), "names no node"),
        (named(&[&name, "node-4.cluster-7.quorate.internal"]), "one certificate for each"),
        (Authority::new("other").issue(PEER), "not signed by a trusted authority"),
        (authority.issue_with(&[&name], |it| it.not_after = rcgen::date_time_ymd(2001, 1, 1)), "expired"),
    ]
}

#[test]
fn a_node_accepts_frames_only_with_their_senders_certificate() {
    let authority = Authority::new("root");
    for host in [1, 2].map(Host::new) {
        let (files, peer) = (authority.issue(host.id), [Host::new(PEER.0)]);
        let node = start(&host, &peer, Some(files.load().unwrap()));
        for (wrong, report) in wrong_certificates(&authority) {
            assert!(greet(&host, &mut connect(&host, &authority, Some(&wrong))).is_err(), "{report}");
            host.expect_report(LinkErrorKind::WrongCertificate, report);
        }
        assert!(greet(&host, &mut connect(&host, &authority, None)).is_err());
        host.expect_report(LinkErrorKind::Handshake, "no certificates");
        assert!(greet(&host, &mut TcpStream::connect(host.socket()).unwrap()).is_err());
        host.expect_report(LinkErrorKind::PlainText, "requires TLS");
        assert_eq!(node.metrics().rejected_tls, 8);
        greet(&host, &mut connect(&host, &authority, Some(&authority.issue(PEER)))).unwrap();
    }
}

#[test]
fn a_node_sends_frames_only_to_their_receivers_certificate() {
    let authority = Authority::new("root");
    for host in [1, 2].map(Host::new) {
        let files = authority.issue(host.id);
        let first_bytes = |presented: &Files, report: Option<&str>| {
            let peer = [Host::new(PEER.0)];
            let node = start(&host, &peer, Some(files.load().unwrap()));
            let (chain, key) = pair(presented);
            let config = ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key).unwrap();
            let tls = ServerConnection::new(Arc::new(config)).unwrap();
            let mut magic = [0; 4];
            let read = StreamOwned::new(tls, peer[0].listener.accept().unwrap().0).read_exact(&mut magic);
            if let Some(report) = report {
                assert_eq!(host.expect_report(LinkErrorKind::WrongCertificate, report).peer, Some(PEER));
            }
            stop(&node);
            read.ok().map(|()| magic)
        };
        for (wrong, report) in wrong_certificates(&authority) {
            assert_eq!(first_bytes(&wrong, Some(report)), None, "{report}");
        }
        assert_eq!(first_bytes(&authority.issue(PEER), None), Some(frame::MAGIC));
    }
}

#[test]
fn a_handshake_has_one_deadline_for_all_of_its_bytes() {
    let authority = Authority::new("root");
    for host in [1, 2].map(Host::new) {
        let files = authority.issue(host.id);
        let mut setup = host.setup(&[]);
        setup.options.tls = Some(files.load().unwrap());
        setup.options.limits.handshake_timeout = Duration::from_millis(100);
        let node = host.start(setup);
        let [_mute, mut slow] = [(); 2].map(|()| TcpStream::connect(host.socket()).unwrap());
        // The header of a record of 16 kB.
        slow.write_all(&[0x16, 3, 1, 0x40, 0]).unwrap();
        eventually("both are closed", || {
            let _ = slow.write_all(&[0]);
            node.metrics().connections_silent == 2
        });
    }
}

/// Passes text to a peer's application.
struct Relay;

impl Machine for Relay {
    type Config = ();
    type Message = String;
    type Timer = Never;
    type Request = (NodeId, String);
    type Cell = ();
    type Entry = ();
    type Notice = String;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Request((to, text)) => cx.send(to, text),
            Input::Message { message, .. } => cx.notify(message),
            _ => {}
        }
    }
}

#[test]
fn a_message_longer_than_the_buffers_of_a_socket_arrives() {
    let (authority, text) = (Authority::new("root"), "0123456789a".repeat(700_000));
    for ids in [[1, 3], [2, 4]] {
        let hosts = ids.map(Host::new);
        let files = hosts.each_ref().map(|host| authority.issue(host.id));
        let [(sender, _running), (_, received)] = [0, 1].map(|at| {
            let (mut options, other) = (hosts[at].setup(&[]).options, hosts[1 - at].socket());
            options.tls = Some(files[at].load().unwrap());
            (options.limits.keep_alive, options.limits.connect_timeout) = (PATIENCE, PATIENCE);
            options.resolver = Resolver::new(move |_, _| Ok(vec![other]));
            let (handle, notices) = driver::start_recovered(options, Relay, MemoryStore::new()).unwrap();
            handle.set_peer(hosts[1 - at].id, "other:1".parse::<driver::Endpoint>().unwrap()).unwrap();
            (handle, notices)
        });
        for text in [&text, "end"] {
            sender.request((hosts[1].id, text.to_owned())).unwrap();
            assert!(received.recv_timeout(PATIENCE).unwrap().unwrap() == text);
        }
    }
}

#[test]
fn a_skipped_round_is_reported_and_never_falls_back() {
    let (authority, hosts) = (Authority::new("root"), [1, 2].map(Host::new));
    let files = authority.issue(hosts[0].id);
    let _dialing = start(&hosts[0], &hosts, Some(files.load().unwrap().with_mode(TlsMode::Dial)));
    let plain = start(&hosts[1], &hosts, None);
    assert_eq!(hosts[0].expect_report(LinkErrorKind::Handshake, "mode `accept`").peer, Some(hosts[1].id));
    eventually("it tries again", || plain.metrics().rejected_damaged >= 3);
    assert_eq!(plain.metrics().connections_plain, 0);
}

#[test]
fn a_cluster_switches_to_tls_node_by_node_under_writes() {
    let (authority, hosts) = (Authority::new("root"), [1, 2, 3].map(Host::new));
    let files = hosts.each_ref().map(|host| authority.issue(host.id));
    let modes = [TlsMode::Accept, TlsMode::Dial, TlsMode::Require];
    roll_out(&hosts, &modes.map(|mode| files.each_ref().map(|files| files.load().unwrap().with_mode(mode))));
}

/// Starts a cluster in plain text, and restarts it node by node for each of the `rounds`. Checks that all nodes
/// can write after each restart, and that no write is lost. Returns the running nodes.
pub(crate) fn roll_out(hosts: &[Host; 3], rounds: &[[Tls; 3]]) -> [Node; 3] {
    let nodes = hosts.each_ref().map(|host| Mutex::new(start(host, hosts, None)));
    let node = |at: usize| nodes[at].lock().unwrap().clone();
    let (is_over, applied, unknown) = (AtomicBool::new(false), AtomicU64::new(0), AtomicU64::new(0));
    let write = || {
        for at in (0..3).cycle().take_while(|_| !is_over.load(Ordering::SeqCst)) {
            match node(at).write("x".to_owned()).wait() {
                Ok(_) => _ = applied.fetch_add(1, Ordering::SeqCst),
                Err(Error::Unknown(_)) => _ = unknown.fetch_add(1, Ordering::SeqCst),
                Err(Error::NotApplied(_)) => {}
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    };
    let switch = || {
        for round in rounds {
            for at in 0..3 {
                stop(&node(at));
                *nodes[at].lock().unwrap() = start(&hosts[at], hosts, Some(round[at].clone()));
                all_write(&[0, 1, 2].map(node));
                let before = applied.load(Ordering::SeqCst);
                eventually("the writer goes on", || applied.load(Ordering::SeqCst) > before);
            }
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(write);
        let switched = scope.spawn(switch).join();
        is_over.store(true, Ordering::SeqCst);
        switched.unwrap();
    });
    let (applied, unknown) = (applied.into_inner(), unknown.into_inner());
    for node in [0, 1, 2].map(node) {
        eventually("a read succeeds", || {
            node.read(()).wait().inspect(|sum| assert!((applied..=applied + unknown).contains(sum))).is_ok()
        });
        assert_eq!(node.metrics().connections_plain, 0);
    }
    [0, 1, 2].map(node)
}

#[test]
fn a_running_node_replaces_its_certificate_and_authority() {
    let ([old, new], host) = (["old", "new"].map(Authority::new), Host::new(2));
    let (files, peer) = (old.issue(host.id), [Host::new(PEER.0)]);
    let (old_peer, new_peer, tls) = (old.issue(PEER), new.issue(PEER), files.load().unwrap());
    let mut setup = host.setup(&peer);
    (setup.options.tls, setup.options.limits.keep_alive) = (Some(tls.clone()), PATIENCE * 2);
    let _node = host.start(setup);
    let works = |trusted, presented| greet(&host, &mut connect(&host, trusted, Some(presented))).is_ok();
    let mut early = connect(&host, &old, Some(&old_peer));
    greet(&host, &mut early).unwrap();

    files.write(KEY, old_peer.read(KEY));
    host.expect_report(LinkErrorKind::Reload, "node.key is not the key of");
    files.renew(&old_peer);
    assert!(tls.reload().unwrap_err().to_string().contains("names node-3"));
    assert!(works(&old, &old_peer) && !works(&old, &new_peer));

    files.write(AUTHORITIES, format!("{}{}", old.pem, new.pem));
    files.renew(&new.issue(host.id));
    eventually("the node has reloaded by itself", || works(&new, &new_peer));
    assert!(works(&new, &old_peer));

    files.write(AUTHORITIES, &new.pem);
    tls.reload().unwrap();
    assert!(works(&new, &new_peer) && !works(&new, &old_peer));
    let keep_alive = frame::keep_alive(Address { cluster: CLUSTER, sender: PEER, receiver: host.id });
    eventually("the old connection is closed", || {
        early.write_all(&keep_alive).and_then(|()| early.flush()).is_err()
    });
}

#[test]
fn a_certificate_near_its_end_is_reported() {
    let host = Host::new(1);
    let end = SystemTime::UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(60 * 3600);
    let name = Tls::certificate_name(CLUSTER, host.id);
    let files = Authority::new("root")
        .issue_with(&[&name], |it| it.not_after = rcgen::date_time_ymd(1970, 1, 1) + end);
    let _node = start(&host, &[], Some(files.load().unwrap()));
    host.expect_report(LinkErrorKind::Expiring, "node.pem expires in 2 d");
}

#[test]
fn the_expiry_is_the_earliest_of_the_chain() {
    let host = Host::new(1);
    let end = SystemTime::UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(60 * 3600);
    let root = Authority::new("root");
    let not_after = rcgen::date_time_ymd(1970, 1, 1) + end;
    let intermediate = Authority::below_with(Some(&root), "intermediate", |it| it.not_after = not_after);
    let files = intermediate.issue(host.id);
    files.write(AUTHORITIES, &root.pem);
    files.write(CERTIFICATE, files.read(CERTIFICATE) + &intermediate.pem);
    let node = start(&host, &[], Some(files.load().unwrap()));
    assert_eq!(node.health().certificate_expiry, Some(end.as_secs()));
    host.expect_report(LinkErrorKind::Expiring, "an intermediate authority that expires in 2 d");
}

#[test]
fn hosts_of_many_groups_connect_over_tls() {
    let (authority, machines) = (Authority::new("ours"), [1, 2].map(Host::new));
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let groups = [0, 1].map(|at| {
        let (mut setup, files) = (machines[at].setup(&machines), authority.issue(machines[at].id));
        setup.options.tls = Some(files.load().unwrap());
        setup.create_host(&directories[at]).unwrap();
        let host = setup.start_host(&directories[at]).unwrap();
        let groups = [1, 2].map(GroupId).map(|group| {
            host.create_group(group, [NodeId(1), NodeId(2)]).unwrap();
            host.start(group).unwrap()
        });
        (groups, files)
    });
    all_write(groups.iter().flat_map(|(groups, _)| groups));
    let health = groups[1].0[1].health();
    assert!(health.certificate_expiry.is_some() && health.metrics.connections_plain == 0);
}
