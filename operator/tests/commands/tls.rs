//! Certificates for a trial, and what `status` reports about the files of a node.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, UNIX_EPOCH};

use example_support::wait;
use quorate::driver::Tls;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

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
    let expiry =
        page.lines().find(|line| line.starts_with("quorate_certificate_expiry_timestamp_seconds{")).unwrap();
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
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

#[test]
fn refused_files_show_until_they_are_corrected() {
    for program in ["", "shop"] {
        let mut cluster = Cluster::empty();
        cluster.succeeds("certificates --out tls --nodes 1,2");
        cluster.program = program;
        cluster.found(1, |_| flags("tls/node-1"));
        let await_gauge =
            |value| wait("the gauge", || cluster.metric(1, "tls_files_refused").filter(|it| *it == value));
        await_gauge(0);
        assert_eq!(cluster.metric(1, "tls_reloads_failed_total"), Some(0));

        let key = cluster.path("tls/node-1.key");
        let right = fs::read(&key).unwrap();
        fs::copy(cluster.path("tls/node-2.key"), &key).unwrap();
        await_gauge(1);
        wait("the counter", || cluster.metric(1, "tls_reloads_failed_total").filter(|count| *count > 1));
        let status = cluster.succeeds("status --dir @1");
        assert_contains(&status, "its TLS files are refused");
        assert_contains(&status, "node-1.key is not the key of");
        assert!(cluster.status(1).unwrap()["tls_refusal"].is_string());

        fs::write(&key, right).unwrap();
        await_gauge(0);
        assert!(!cluster.succeeds("status --dir @1").contains("refused"));
    }
}

#[test]
fn status_names_an_expired_certificate() {
    let mut cluster = Cluster::empty();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let certificate = cluster.path("node.pem");
    let issue = |seconds| {
        let mut params = CertificateParams::new(["node-1.cluster-1.quorate.internal".to_owned()]).unwrap();
        params.not_after =
            rcgen::date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(seconds);
        fs::write(&certificate, params.signed_by(&key, &authority).unwrap().pem()).unwrap();
    };
    fs::create_dir(cluster.path("tls")).unwrap();
    fs::write(cluster.path("tls/ca.pem"), authority.pem()).unwrap();
    fs::write(cluster.path("node.key"), key.serialize_pem()).unwrap();
    issue(3600);
    cluster.found(1, |_| flags("node"));
    assert!(!cluster.succeeds("status --dir @1").contains("expired"));

    issue(3);
    wait("the expiry", || {
        let status = cluster.status(1)?;
        // A busy node may read the certificate only after its end.
        if status["tls_refusal"].is_string() {
            issue(3);
        }
        (status["certificate_expired"] == true).then_some(())
    });
    assert_contains(&cluster.succeeds("status --dir @1"), "has expired, so new connections fail");
}

#[test]
fn an_authority_is_read_after_a_missing_newline() {
    let cluster = Cluster::empty();
    let [old, new] = ["old", "new"].map(|name| {
        cluster.succeeds(&format!("certificates --out {name} --nodes 1"));
        fs::read_to_string(cluster.path(name).join("ca.pem")).unwrap()
    });
    for joint in ["", " ", "\r", "\u{feff}"] {
        fs::write(cluster.path("ca.pem"), [old.trim_end(), joint, &new].concat()).unwrap();
        for name in ["old", "new"] {
            let [certificate, key] = ["node-1.pem", "node-1.key"].map(|file| cluster.path(name).join(file));
            Tls::from_pem_files(cluster.path("ca.pem"), certificate, key).expect(joint);
        }
    }
}
