//! etcd's own client, over TLS with client certificates.

use std::process::Command;

use example_support::run;

use crate::fixture::{Fixture, PROGRAM, http, program};

#[test]
fn etcdctl_works_only_with_a_trusted_certificate() {
    let Some(etcdctl) = program("etcdctl", "version", "API version: 3.") else { return };
    let fixture = Fixture::create(1);
    for authority in ["trusted", "foreign"] {
        run(PROGRAM, ["certificates", "--nodes=1,2", "--out", &fixture.path(authority)]).unwrap();
    }
    let [ca, certificate, key] =
        ["ca.pem", "node-1.pem", "node-1.key"].map(|file| fixture.path(format!("trusted/{file}")));
    fixture.run(1, &["--client-ca", &ca, "--client-cert", &certificate, "--client-key", &key]);
    fixture.await_ready(1);
    let ask = |authority: Option<&str>, words: &str| {
        let mut command = Command::new(&etcdctl);
        command.args(["--cacert", &ca, "--endpoints", &format!("https://{}", fixture.address(1))]);
        for (option, file) in [("--cert", "node-2.pem"), ("--key", "node-2.key")] {
            command.args(authority.map(|authority| format!("{option}={}/{file}", fixture.path(authority))));
        }
        let timeout = if authority == Some("trusted") { "60s" } else { "1s" };
        let output = command
            .args(["--dial-timeout", timeout, "--command-timeout", timeout])
            .args(words.split(' '))
            .output()
            .unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    for authority in [None, Some("foreign")] {
        assert!(!ask(authority, "put greeting refused").0);
    }
    assert_eq!(http(&fixture.address(1), "GET /version", ""), None);
    let session = [
        ("get greeting --write-out=fields", true, r#""Count" : 0"#),
        ("put greeting hello", true, "OK"),
        ("get greet --prefix", true, "greeting\nhello\n"),
        ("lock job printenv ETCD_LOCK_REV", true, "3\n"),
        ("lease grant 60", true, "granted with TTL(60s)"),
        ("compaction 3", true, "compacted revision 3"),
        ("get greeting --rev=2", false, "required revision has been compacted"),
        ("member list", true, "1, started, node-1"),
        ("endpoint health", true, "is healthy"),
        ("endpoint status", true, "3.5.16"),
        ("user list", false, "Unimplemented"),
    ];
    for (words, succeeds, text) in session {
        let (succeeded, output) = ask(Some("trusted"), words);
        assert!(succeeded == succeeds && output.contains(text), "etcdctl {words}: {output}");
    }
}
