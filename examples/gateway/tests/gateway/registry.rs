//! Servers that the gateway finds in the registry.

use std::path::Path;

use example_support::{TIMEOUT, free_ports, wait};
use quorate::coordination::Instance;
use quorate::driver::Tls;
use quorate::driver::coordination::KeyspaceNode;
use quorate::driver::service::Setup;
use quorate::id::{ClusterId, NodeId};
use quorate::raft::{MemberChange, StoreId};

use crate::fixture::*;

const UPSTREAM: &str = "[upstreams.u]\nservice = 'shop'\nstrategy = 'round_robin'";

/// Starts a registry of one node, and a gateway that joins it as a learner. `more` extends its table.
fn start(directory: &Path, tls: Option<Tls>, more: &str) -> (KeyspaceNode, Gateway, String) {
    let port = free_ports(2);
    let [own, other] = [port, port + 1].map(|port| format!("127.0.0.1:{port}"));
    let mut setup = Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), own.as_str())]);
    setup.options.tls = tls;
    setup.create(directory.join("1")).unwrap();
    let node = KeyspaceNode::start(setup, directory.join("1")).unwrap().with_retry_timeout(TIMEOUT);
    let store = directory.join("2");
    let registry = format!(
        "[registry]\ndir = {store:?}\ncluster = 1\nid = 2\nnodes = {{ 2 = '{other}' }}\njoin = true\n{more}"
    );
    let gateway = Gateway::start(&[&registry, UPSTREAM, &route("/", "")]);
    let store = wait("the store", || {
        gateway.processes.log("gateway").split_once("--store store-")?.1.split_once('`')?.0.parse().ok()
    });
    let address = quorate::driver::service::Location::try_from(other.as_str()).unwrap().to_bytes();
    node.service().leadership().wait().unwrap();
    node.service()
        .change_members([MemberChange::Add { node: NodeId(2), store: StoreId(store), address }])
        .wait()
        .unwrap();
    (node, gateway, registry)
}

#[test]
fn requests_follow_the_registered_instances() {
    let directory = tempfile::tempdir().unwrap();
    let (node, gateway, registry) = start(directory.path(), None, "");
    let [a, b] = ["a", "b"].map(|name| Backend::new(move |_, _| reply(200, "", name)));
    let register = |address: &str| node.register("shop", Instance::new(address)).wait().unwrap();
    let await_answers = |expected: &str| {
        wait(expected, || {
            let mut bodies = [(); 4].map(|()| gateway.get("/", "").body);
            bodies.sort();
            (bodies.concat() == expected).then_some(())
        });
    };
    assert_eq!(gateway.get("/", "").status(), 503);
    let (first, second, _invalid) = (register(&a.address), register(&b.address), register("no-port"));
    await_answers("aabb");
    wait("the report", || gateway.processes.log("gateway").contains("\"no-port\" is skipped").then_some(()));
    first.set_healthy(false).wait().unwrap();
    await_answers("bbbb");
    second.deregister().wait().unwrap();
    wait("no server", || (gateway.get("/", "").status() == 503).then_some(()));
    first.set_healthy(true).wait().unwrap();
    await_answers("aaaa");

    // Without the registry, the last servers remain, also across a reload that changes their upstream.
    node.close().unwrap();
    let moved = registry.replace("cluster = 1", "cluster = 2");
    assert!(gateway.reload(&[&moved, UPSTREAM, &route("/", "")]).contains("[registry] has changed"));
    assert!(
        gateway.reload(&[&registry, UPSTREAM, "retries = 1", &route("/", "")]).contains("reload applied")
    );
    assert_eq!(gateway.get("/", "").body, "a");
    gateway.processes.stop("gateway").unwrap();
}

#[test]
fn the_gateway_joins_a_registry_with_its_secret() {
    let directory = tempfile::tempdir().unwrap();
    let secret = directory.path().join("secret");
    std::fs::write(&secret, NODE_SECRET).unwrap();
    let tls = Tls::from_secret_file(&secret).unwrap();
    let (node, gateway, _) = start(directory.path(), Some(tls), &format!("secret_file = {secret:?}"));
    let backend = Backend::echo();
    let _instance = node.register("shop", Instance::new(&backend.address)).wait().unwrap();
    wait("the server", || (gateway.get("/", "").status() == 200).then_some(()));
}
