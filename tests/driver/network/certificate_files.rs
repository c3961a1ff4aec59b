//! PEM files as people have them, and the errors for those that cannot work.

use quorate::driver::{StartError, Tls, TlsMode};
use quorate::id::NodeId;
use rcgen::{ExtendedKeyUsagePurpose, KeyPair, date_time_ymd};

use crate::authority::{AUTHORITIES, Authority, CERTIFICATE, Files, KEY};
use crate::fixture::{CLUSTER, Counter, Host, all_write};

const NAME: &str = "node-1.cluster-7.quorate.internal";

#[track_caller]
fn assert_refused(files: &Files, file: &str, text: &str) {
    let error = files.load().unwrap_err();
    let line = error.to_string();
    assert!(error.path == files.path(file) && line.contains(file) && line.contains(text), "{line}");
}

#[test]
fn names_and_modes_have_a_stable_text() {
    assert_eq!(Tls::certificate_name(CLUSTER, NodeId(1)), NAME);
    let modes = ["accept", "dial", "require"].map(|text| text.parse().unwrap());
    assert_eq!([TlsMode::Accept, TlsMode::Dial, TlsMode::default()], modes);
    assert!("on".parse::<TlsMode>().unwrap_err().to_string().contains("\"on\": use accept"));
}

/// The keys are from `openssl ecparam -genkey` and `openssl genrsa -traditional`, and protect nothing. rcgen needs them as PKCS#8.
#[test]
fn nodes_with_all_forms_of_files_work_together() {
    let root = Authority::new("root");
    let intermediate = Authority::below(Some(&root), "intermediate");
    let ed25519 = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap().serialize_pem();
    let keys = [
        (include_str!("keys/sec1.key"), include_str!("keys/sec1.pkcs8.key")),
        (include_str!("keys/pkcs1.key"), include_str!("keys/pkcs1.pkcs8.key")),
        (&ed25519, &ed25519),
    ];
    let hosts = [1, 2, 3].map(Host::new);
    let nodes = hosts.iter().zip(keys).map(|(host, (key, pkcs8))| {
        let name = Tls::certificate_name(CLUSTER, host.id).to_uppercase();
        let files = intermediate.issue_for(&KeyPair::from_pem(pkcs8).unwrap(), &[&name], |_| ());
        files.write(
            AUTHORITIES,
            format!("\u{feff}{}# Another one\n{}", root.pem, Authority::new("other").pem),
        );
        // One file with key and chain, indented, with CRLF, and without a last line break.
        let all = format!("Bag Attributes\n{key}{}{}", files.read(CERTIFICATE), intermediate.pem);
        files.write(KEY, all.lines().collect::<Vec<_>>().join("\r\n  "));
        let mut setup = host.setup(&hosts);
        setup.options.tls =
            Some(Tls::from_pem_files(files.path(AUTHORITIES), files.path(KEY), files.path(KEY)).unwrap());
        assert!(!format!("{setup:?}").contains("PRIVATE"));
        (host.start(setup), files)
    });
    let nodes: Vec<_> = nodes.collect();
    all_write(nodes.iter().map(|(node, _)| node));
}

#[test]
fn an_unusable_file_is_named_with_its_remedy() {
    let authority = Authority::new("root");
    let other = authority.issue(NodeId(1));
    let (certificate, key) = (other.read(CERTIFICATE), other.read(KEY));
    let section = |label| format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n").into_bytes();
    let cases = [
        (AUTHORITIES, Vec::new(), "no section BEGIN CERTIFICATE"),
        (AUTHORITIES, section("CERTIFICATE"), "invalid certificate"),
        (CERTIFICATE, key.clone().into(), "order of the files"),
        (CERTIFICATE, vec![0x30, 0x82, 0xFF, 0], "convert DER"),
        (CERTIFICATE, certificate[..200].into(), "incomplete"),
        (CERTIFICATE, format!("{}{certificate}", authority.pem).into(), "begin the file with the node's own"),
        (KEY, certificate.into(), "no section BEGIN PRIVATE KEY"),
        (KEY, key.into(), "is not the key of"),
        (KEY, section("ENCRYPTED PRIVATE KEY"), "has a password"),
        (KEY, section("PRIVATE KEY"), "use P-256"),
    ];
    for (file, contents, text) in cases {
        let files = authority.issue(NodeId(1));
        files.write(file, contents);
        assert_refused(&files, file, text);
    }
    std::fs::remove_file(other.path(KEY)).unwrap();
    assert_refused(&other, KEY, "check the path");
}

#[test]
fn a_certificate_that_peers_would_refuse_is_refused_at_once() {
    let authority = Authority::new("root");
    let refused = |files, text| assert_refused(&files, CERTIFICATE, text);
    refused(authority.issue_with(&[NAME], |it| it.not_after = date_time_ymd(2001, 1, 1)), " d ago: renew it");
    refused(
        authority.issue_with(&[NAME], |it| it.not_before = date_time_ymd(3001, 1, 1)),
        "becomes valid in",
    );
    for usage in [ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth] {
        refused(
            authority.issue_with(&[NAME], |it| it.extended_key_usages = vec![usage]),
            "serverAuth and clientAuth",
        );
    }
    for name in ["db1", "*.cluster-7.quorate.internal", "node-01.cluster-7.quorate.internal"] {
        refused(authority.issue_with(&[name], |_| ()), "names no node");
    }
    refused(
        authority.issue_with(&[NAME, "node-2.cluster-7.quorate.internal"], |_| ()),
        "one certificate for each",
    );
    let without_chain = Authority::below(Some(&authority), "intermediate").issue(NodeId(1));
    without_chain.write(AUTHORITIES, &authority.pem);
    refused(without_chain, "append the intermediate");
    let constrained = Authority::below_with(None, "root", |it| {
        let permitted_subtrees = vec![rcgen::GeneralSubtree::DnsName("example.com".to_owned())];
        it.name_constraints =
            Some(rcgen::NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
    });
    refused(constrained.issue(NodeId(1)), "permit quorate.internal");
}

#[test]
fn a_node_does_not_start_with_the_certificate_of_another() {
    let host = Host::new(2);
    let mut setup = host.setup(&[]);
    setup.options.tls = Some(Authority::new("root").issue(NodeId(1)).load().unwrap());
    let Err(StartError::Options(error)) = setup.start_with::<Counter>(host.store.reopen()) else { panic!() };
    assert!(error.problem.contains(&format!("{CERTIFICATE}, which names {NAME}, not node-2")), "{error}");
}
