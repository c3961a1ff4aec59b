//! Nodes that derive their certificates from a shared secret.

use std::fs;

use quorate::driver::{LinkErrorKind, PemFile, Tls, TlsError, TlsMode};
use tempfile::NamedTempFile;

use crate::authority::{Authority, KEY};
use crate::fixture::{Host, all_write, eventually, stop};
use crate::tls::{roll_out, start};

pub(crate) const OLD: &str = "9a3d6780947c434661374f00d913cf8c9dea4599da9ca1b7e12a2af1b1c28da8";
pub(crate) const NEW: &str = "74323749fc5eb638954f8c1fee4e17e597367fd1093b584268afcd71c8a7552d";
pub(crate) const OTHER: &str = "bd9295ccef0ed13122f10d1c4c6ba5bcb6113e5536d7e90d63adc385fe0ef626";

fn load(text: &str) -> Result<Tls, TlsError> {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    Tls::from_secret_file(&file)
}

pub(crate) fn tls(secrets: &[&str]) -> Tls {
    load(&secrets.join("\n")).unwrap()
}

/// Whether `text` has a part of `secret`, as it is or as a list of decimal bytes.
fn quotes(text: &str, secret: &str) -> bool {
    let part = &secret[8..24];
    text.contains(part) || text.contains(format!("{:?}", part.as_bytes()).trim_matches(['[', ']']))
}

#[test]
fn a_cluster_gets_a_secret_replaces_it_and_refuses_strangers() {
    let hosts = [1, 2, 3].map(Host::new);
    let rounds = [
        tls(&[OLD]).with_mode(TlsMode::Accept),
        tls(&[OLD]).with_mode(TlsMode::Dial),
        tls(&[OLD]),
        tls(&[OLD, NEW]),
        tls(&[NEW, OLD]),
        tls(&[NEW]),
    ];
    let [one, two, three] = roll_out(&hosts, &rounds.map(|tls| [tls.clone(), tls.clone(), tls]));
    assert_eq!(one.health().certificate_expiry, None);
    stop(&three);

    // Each member reports its own attempt to dial node 3, or, without a peer, that it has refused a connection.
    // The last stranger trusts the cluster, so only the members' check of its certificate keeps it out.
    for (secrets, peer, report) in [
        (&[][..], None, "requires TLS"),
        (&[OTHER], Some(hosts[2].id), "another secret"),
        (&[OLD], Some(hosts[2].id), "another secret"),
        (&[OLD, NEW], None, "another secret"),
    ] {
        hosts.iter().for_each(|host| host.errors.lock().unwrap().clear());
        let stranger = start(&hosts[2], &hosts, (!secrets.is_empty()).then(|| tls(secrets)));
        for member in &hosts[..2] {
            eventually(report, || {
                member
                    .errors
                    .lock()
                    .unwrap()
                    .iter()
                    .any(|it| it.peer == peer && it.to_string().contains(report))
            });
        }
        all_write([&one, &two]);
        assert_eq!(stranger.metrics().frames_received, 0, "{secrets:?}");
        stop(&stranger);
    }
    all_write([&start(&hosts[2], &hosts, Some(tls(&[NEW])))]);
}

/// The files are derived from `OLD` by another implementation, Python's `cryptography`. If this test fails, nodes
/// of two releases no longer accept each other. Never replace the files.
#[test]
fn the_derivation_is_the_same_in_every_release() {
    let keys = concat!(env!("CARGO_MANIFEST_DIR"), "/network/keys");
    let own = format!("{keys}/derived-node-1.pem");
    let golden = Tls::from_pem_files(format!("{keys}/derived-authority.pem"), &own, &own).unwrap();
    let as_saved_on_windows = load(&format!("\u{feff}  {}\r\n\r\n", OLD.to_uppercase())).unwrap();
    let hosts = [1, 2].map(Host::new);
    all_write(&[start(&hosts[0], &hosts, Some(golden)), start(&hosts[1], &hosts, Some(as_saved_on_windows))]);
}

#[test]
fn a_file_without_a_random_secret_is_refused_and_not_quoted() {
    for (text, problem) in [
        ("\n".to_owned(), "is empty"),
        (OLD[..63].to_owned(), "line 1, which is not 64 hexadecimal digits"),
        (format!("{NEW}\n\nSECRET={OLD}"), "line 3, which is not 64 hexadecimal digits"),
        (format!("{OLD}é"), "not 64 hexadecimal digits"),
        (format!("{OLD}{NEW}"), "a line of its own"),
        ("deadbeef".repeat(8), "not random"),
        (format!("{:064}", 1), "not random"),
        ("1234567890".repeat(7)[..64].to_owned(), "not random"),
        (OLD.chars().flat_map(|digit| [digit, '\0']).collect(), "UTF-16"),
        (format!("{OLD}\n{OLD}"), "twice"),
        (format!("{OLD}\n{NEW}\n{OTHER}"), "has 3 secrets"),
    ] {
        let error = load(&text).unwrap_err();
        assert!(error.to_string().contains(problem), "{error}");
        assert!(!quotes(&format!("{error} {error:?}"), OLD), "{error}");
    }
    assert!(!quotes(&format!("{:?}", tls(&[OLD])), OLD));
}

#[test]
fn no_error_quotes_a_key_or_a_secret() {
    for name in [format!("\"{OLD}\""), format!("\u{feff}{OLD}"), format!("{OLD},{NEW}")] {
        let error = Tls::from_secret_file(name).unwrap_err();
        assert!(!quotes(&format!("{error} {error:?}"), OLD), "{error}");
    }
    let error = Tls::from_secret_file(OLD).unwrap_err();
    assert!(
        error.to_string().contains("put that into a file") && !quotes(&format!("{error:?}"), OLD),
        "{error}"
    );

    let files = Authority::new("root").issue(Host::new(1).id);
    let key = files.read(KEY);
    let body = key.lines().nth(2).unwrap();
    assert!(!quotes(&format!("{:?}", PemFile::read(&key).unwrap_err()), body));
    for line_break in [" ", "\\n"] {
        files.write(KEY, key.replace('\n', line_break));
        let file = PemFile::read(files.path(KEY)).unwrap();
        let errors = [file.private_key().unwrap_err(), file.certificates().unwrap_err()];
        assert!(!quotes(&format!("{errors:?} {file:?}"), body), "{errors:?}");
    }
}

#[test]
fn an_open_mode_and_a_changed_secret_are_reported() {
    let (host, file) = (Host::new(1), NamedTempFile::new().unwrap());
    fs::write(&file, format!("{NEW}\n{OLD}")).unwrap();
    let node = start(&host, &[], Some(Tls::from_secret_file(&file).unwrap().with_mode(TlsMode::Dial)));
    fs::write(&file, NEW).unwrap();
    host.expect_report(LinkErrorKind::PlainText, "the TLS mode `dial` accepts plain text");
    host.expect_report(LinkErrorKind::Reload, "restart the node");
    assert!(node.health().to_string().contains("restart the node"));
}
