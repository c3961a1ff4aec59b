//! Who can reach a node, and that no message has a secret.

use std::fs;

use etcd_protocol::AuthenticateRequest;
use example_support::run;

use crate::fixture::{Fixture, PROGRAM, http_text, put};

/// An address for documentation (RFC 5737). No interface has it, so a node that passes the check cannot bind it.
const ELSEWHERE: &str = "192.0.2.1:2379";

fn certificates(fixture: &Fixture) -> [String; 3] {
    run(PROGRAM, ["certificates", "--nodes=1", "--out", &fixture.path("tls")]).unwrap();
    ["node-1.pem", "node-1.key", "ca.pem"].map(|file| fixture.path(format!("tls/{file}")))
}

fn failure(fixture: &Fixture, options: &[&str]) -> String {
    run(PROGRAM, ["run", "--id=1", "--dir", &fixture.path(1)].iter().chain(options)).unwrap_err()
}

#[test]
fn clients_beyond_loopback_need_certificates() {
    let fixture = Fixture::create(1);
    let [certificate, key, authority] = certificates(&fixture);
    let mutual = ["--client-cert", &certificate, "--client-key", &key, "--client-ca", &authority];
    let error = |more: &[&str]| {
        failure(&fixture, &[&["--address=127.0.0.1:1", "--client", ELSEWHERE], more].concat())
    };
    for refused in [&[], &mutual[..4]].map(error) {
        assert!(refused.contains("add --client-ca") && refused.contains("--insecure"), "{refused}");
    }
    for admitted in [&mutual[..], &["--insecure"]].map(error) {
        assert!(admitted.contains("listen on --client"), "{admitted}");
    }
}

#[tokio::test]
async fn nodes_beyond_loopback_need_a_secret() {
    let fixture = Fixture::create(2);
    let refused = failure(&fixture, &["--address", ELSEWHERE, "--client=127.0.0.1:0"]);
    assert!(refused.contains("--secret-file") && refused.contains("--insecure"), "{refused}");

    let secret = fixture.path("secret");
    run(PROGRAM, ["secret", &secret]).unwrap();
    (1..=2).for_each(|node| fixture.run(node, &["--secret-file", &secret]));
    (1..=2).for_each(|node| fixture.await_ready(node));
    put(&fixture.client(1).await, "key", b"value").await;
}

#[test]
fn a_key_without_line_breaks_is_not_quoted() {
    let fixture = Fixture::create(1);
    let [certificate, key, _] = certificates(&fixture);
    let text = fs::read_to_string(&key).unwrap();
    fs::write(&key, text.replace('\n', " ") + "\n").unwrap();
    let error =
        failure(&fixture, &["--address=127.0.0.1:1", "--client-cert", &certificate, "--client-key", &key]);
    let line = text.lines().nth(1).unwrap();
    let as_numbers = format!("{:?}", line.as_bytes());
    assert!(error.contains("--client-key") && !error.contains(line), "{error}");
    assert!(!error.contains(as_numbers.trim_matches(['[', ']'])), "{error}");
}

#[test]
fn a_password_is_not_quoted() {
    let fixture = Fixture::start(1);
    for (query, body) in [("?password=707070", "{}"), ("", r#"{"password": 707070}"#)] {
        let head = format!("POST /v3/auth/authenticate{query}");
        let (status, text) = http_text(&fixture.address(1), &head, body).unwrap();
        assert!(status >= 400 && !text.contains("707070"), "{text}");
    }
    let request = AuthenticateRequest { name: "ada".into(), password: "707070".into() };
    assert!(!format!("{request:?}").contains("707070"));
}
