//! The keys of clients that are not members.
#![allow(deprecated, reason = "rustls has deprecated each way to choose ring")]

use std::fs;
use std::net::TcpStream;
use std::sync::{Arc, mpsc};

use quorate::driver::service::{ClientPort, ClientSetup};
use quorate::driver::{OnLinkError, Tls};
use quorate::id::NodeId;
use quorate::replicated::{Cause, Error};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tempfile::NamedTempFile;

use crate::fixture::{CLUSTER, Counter, Host, PATIENCE, all_write, eventually};
use crate::secret::{NEW, OLD, OTHER, tls};
use crate::tls::{greet, start};

fn key_file(secrets: &[&str]) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, tls(secrets).client_key(CLUSTER).unwrap()).unwrap();
    file
}

/// Writes with a key from `secrets`, if there are any. The error is the report about a rejection.
fn write(port: &ClientPort, secrets: &[&str]) -> Result<u64, String> {
    let (report, reports) = mpsc::channel();
    let mut setup = ClientSetup::new(CLUSTER, [port.address()])
        .on_link_error(OnLinkError::new(move |error| _ = report.send(error.to_string())));
    if !secrets.is_empty() {
        setup = setup.with_key_file(key_file(secrets));
    }
    setup.start::<Counter>().unwrap().with_timeout(PATIENCE).write("x".to_owned()).wait().map_err(|error| {
        assert_eq!(error, Error::NotApplied(Cause::Rejected));
        reports.recv_timeout(PATIENCE).unwrap()
    })
}

#[test]
fn a_node_with_a_secret_serves_only_clients_with_its_key() {
    for host in [1, 2].map(Host::new) {
        // A cluster that is replacing its secret accepts the keys of both.
        let node = start(&host, &[], Some(tls(&[NEW, OLD])));
        let port = node.serve_clients("127.0.0.1:0").unwrap();
        assert_eq!(
            [&[NEW][..], &[OLD, NEW]].map(|secrets| write(&port, secrets)).map(|it| it.map(drop)),
            [Ok(()), Ok(())]
        );
        // The last key trusts the node, so only the node's alert tells its client what is wrong.
        for secrets in [&[][..], &[OTHER], &[OTHER, NEW]] {
            let report = write(&port, secrets).unwrap_err();
            assert!(report.contains("key"), "{report}");
        }
        assert_eq!(node.read(()).wait(), Ok(2));
    }
}

#[test]
fn a_client_with_a_key_sends_nothing_to_a_node_without_a_secret() {
    let node = start(&Host::new(1), &[], None);
    let port = node.serve_clients("127.0.0.1:0").unwrap();
    write(&port, &[NEW]).unwrap_err();
    assert_eq!(write(&port, &[]), Ok(1));
}

#[test]
fn a_client_key_admits_no_member() {
    let hosts = [1, 2, 3].map(Host::new);
    let nodes = [0, 1, 2].map(|at| start(&hosts[at], &hosts, Some(tls(&[NEW]))));
    all_write(&nodes);

    let key = key_file(&[NEW]);
    let chain: Vec<_> = CertificateDer::pem_file_iter(&key).unwrap().map(Result::unwrap).collect();
    let mut roots = RootCertStore::empty();
    roots.add(chain[1].clone()).unwrap();
    let builder = ClientConfig::builder().with_root_certificates(roots);
    let config = builder.with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(&key).unwrap()).unwrap();
    let name = Tls::certificate_name(CLUSTER, NodeId(1)).try_into().unwrap();
    let connection = ClientConnection::new(Arc::new(config), name).unwrap();
    let mut stream = StreamOwned::new(connection, TcpStream::connect(hosts[0].socket()).unwrap());

    greet(&hosts[0], &mut stream).unwrap_err();
    eventually("a report", || {
        hosts[0].errors.lock().unwrap().iter().any(|error| error.to_string().contains("names no node"))
    });
}
