//! Certificates for a trial.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::cluster::{Cluster, assert_contains, exchange};

fn flags(certificate: &str) -> String {
    format!("--tls-ca @tls/ca.pem --tls-cert @{certificate}.pem --tls-key @{certificate}.key")
}

#[test]
fn a_tls_cluster_accepts_the_certificates_also_later_ones() {
    let mut cluster = Cluster::empty();
    cluster.succeeds("certificates --out tls --nodes 1,2");
    cluster.found(2, |id| flags(&format!("tls/node-{id}")));
    cluster.write(1, [1]);
    let page = exchange(cluster.metrics_port(1), "GET /metrics HTTP/1.1\r\n\r\n").unwrap();
    let expiry = page.lines().find(|line| line.starts_with("quorate_certificate_expiry_seconds{")).unwrap();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    assert!(expiry.rsplit(' ').next().unwrap().parse::<u64>().unwrap() > now + 3600, "{expiry}");

    cluster.succeeds("certificates --out tls --nodes 3 --host db3.example");
    let store = cluster.prepare(3, &flags("tls/node-3"));
    cluster.change(&[1, 2], &format!("add {} --store {store} --timeout 100", cluster.named(3))).unwrap();
    assert_eq!(cluster.read(3), [1].into());

    let store = cluster.prepare(4, "");
    let in_plain_text =
        cluster.change(&[1, 2, 3], &format!("add {} --store {store} --timeout 2", cluster.named(4)));
    assert_contains(&in_plain_text.unwrap_err(), "no progress");
}

#[test]
fn keys_are_private_and_never_overwritten() {
    let cluster = Cluster::empty();
    cluster.succeeds("certificates --out tls");
    for key in ["tls/trial-ca.key", "tls/node-3.key"] {
        assert_eq!(fs::metadata(cluster.path(key)).unwrap().permissions().mode() & 0o077, 0);
    }
    let before = fs::read(cluster.path("tls/node-3.key")).unwrap();
    cluster.fails("certificates --out tls --nodes 0,3", "never overwritten");
    assert_eq!(fs::read(cluster.path("tls/node-3.key")).unwrap(), before);
    assert!(!cluster.path("tls/node-0.key").exists());
    fs::remove_file(cluster.path("tls/trial-ca.key")).unwrap();
    cluster.fails("certificates --out tls --nodes 4", "ca.pem exists");
    cluster.fails("certificates --out other --host db1:7100", "without a port");
    cluster.fails("certificates --out other --host node-2.cluster-1.quorate.internal", "names nodes");
}
