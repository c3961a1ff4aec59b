//! The configuration file.

use std::fs;
use std::process::Command;

use example_support::run;

use crate::fixture::*;

const SAMPLE: &str = include_str!("../../gateway.toml");
const API_KEY: &str = "\"hunter-is-a-long-key\"";
const SECRET: &str = "\"hunter-is-a-secret-of-32-bytes-or-more\"";

/// `text`, in which the commented table that begins with `header` is switched on.
fn with_table(text: &str, header: &str) -> String {
    let (before, rest) = text.split_once(&format!("# {header}")).unwrap();
    let (table, after) = rest.split_once("\n\n").unwrap();
    format!("{before}{header}{}\n\n{after}", table.replace("\n# ", "\n"))
}

/// The sample with these values for its two credentials.
fn with_credentials(api_key: &str, secret: &str) -> String {
    let text = with_table(&with_table(SAMPLE, "[auth.keys.ci]"), "[auth.jwt]");
    [api_key, secret]
        .iter()
        .fold(text, |text, key| text.replacen("key = \"\" ", &format!("key = {key}\t"), 1))
}

fn check(text: &str) -> Result<(), String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    run(PROGRAM, ["check".as_ref(), file.path()])
}

#[test]
fn the_sample_is_valid_also_as_windows_saves_it() {
    assert_eq!(check(SAMPLE), Ok(()));
    assert_eq!(check(&format!("\u{feff}{}", SAMPLE.replace('\n', "\r\n"))), Ok(()));
}

#[test]
fn no_published_credential_is_accepted() {
    let values: toml::Table = SAMPLE.parse().unwrap();
    assert!(values["auth"].get("keys").is_none() && values["auth"].get("jwt").is_none());
    assert_eq!(check(&with_credentials(API_KEY, SECRET)), Ok(()));
    let key = "'replace-this-sample-key'";
    let secret = "'replace-this-sample-secret-of-32-bytes-or-more'";
    for (key, secret, expected) in [
        (key, SECRET, "everybody knows"),
        (secret, SECRET, "everybody knows"),
        (API_KEY, secret, "everybody knows"),
        ("''", SECRET, "16 or more"),
        (API_KEY, "''", "32 or more"),
    ] {
        assert!(check(&with_credentials(key, secret)).unwrap_err().contains(expected), "{key} {secret}");
    }
}

#[test]
fn a_key_that_cannot_verify_every_token_is_refused() {
    let pem = |label: &str, body: &str| format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
    let check = |algorithm: &str, key: &str| {
        check(
            &with_credentials(API_KEY, &format!("'''{key}'''"))
                .replace("\"HS256\"", &format!("'{algorithm}'")),
        )
    };
    let p384 = pem(
        "PUBLIC KEY",
        "MHYwEAYHKoZIzj0CAQYFK4EEACIDYgAEWhFJaKVQKWtodhYYwC6HIWlaAX6hPVqc\n\
        If6R7UukKTAdzbSCqVjOvzLh4aApFVDShN4tcNxzJyoHrMrUWV3fltUwQ68V15DU\n\
        0jT2Z1hDLa2l1Ps4iwsn/B9mIImMzktz",
    );
    assert_eq!(check("ES384", &p384), Ok(()));
    // The library accepts any ASN.1 under this label, here an empty sequence.
    let private = pem("RSA PRIVATE KEY", "MAA=");
    for (algorithm, key, expected) in [
        ("ES256", p384.clone(), "must be a public key for ES256"),
        ("ES384", p384.repeat(2), "several PEM sections"),
        ("RS256", private, "is a private key"),
    ] {
        assert!(check(algorithm, &key).unwrap_err().contains(expected), "{expected}");
    }
}

#[test]
fn a_misplaced_secret_is_not_quoted() {
    for line in [
        "auth.keys.ci = 'hunter'",
        "auth.keys = 'hunter'",
        "auth.jwt = 'hunter'",
        "auth.keys.ci = { key = 'k', roles = 'hunter' }",
        "auth.keys.ci.key = 7070707070707070",
        "auth.keys.ci.key = Ahunter==",
        "Ahunter==",
        "upstreams.v.servers = [{ address = 'http://user:hunter@a.test:80' }]",
    ] {
        let error =
            check(&format!("{line}\n{}{}", upstream(&["127.0.0.1:9001"]), route("/", ""))).unwrap_err();
        assert!(
            error.contains(":1: ") && !error.contains("hunter") && !error.contains("70707070"),
            "{error}"
        );
    }
}

#[test]
fn an_error_names_its_line_and_no_secret() {
    let sample = with_credentials(API_KEY, SECRET);
    for (old, new, expected) in [
        ("workers = 1", "wrokers = 1", "unknown field `wrokers`"),
        ("workers = 1", "workers = 0", "workers: 0 must be 1 to"),
        ("\"127.0.0.1:8080\"", "\"8080\"", "listen: invalid socket address"),
        ("per = \"1s\"", "per = \"1\"", "per: \"1\" must be a duration"),
        ("trusted_proxies = []", "trusted_proxies = [\"proxy\"]", "must be an IP address"),
        ("ipv6_prefix = 64", "ipv6_prefix = 129", "129 must be 1 to 128"),
        ("\"16KiB\"", "\"1M\"", "max_head_bytes: 1000000 must be 1 to 262144"),
        ("\"10MiB\"", "\"ten\"", "max_body_bytes: give a number of bytes"),
        ("\"10MiB\"", "-1", "max_body_bytes: give a number of bytes"),
        ("burst = 200", "burst = 0", "nonzero"),
        ("-long-key\"", "\"", "16 or more"),
        ("-long-key\"", "-long-key", "string"),
        ("-secret-of-32-bytes-or-more", "", "32 or more"),
        ("\"HS256\"", "\"none\"", "algorithm: unknown variant"),
        ("127.0.0.1:9002", "http://127.0.0.1:9002", "must be HOST:PORT"),
        ("\"round_robin\"", "\"fastest\"", "strategy: unknown variant"),
        ("\"/health\"", "\"health\"", "must be a path"),
        ("upstream = \"shop\"", "upstream = \"shpo\"", "there is no [upstreams.shpo]"),
        ("limit = \"standard\"", "limit = \"gold\"", "there is no [limits.gold]"),
        ("[\"GET\"]", "[\"get\"]", "upper case"),
        ("cache = \"10s\"", "cache = \"10s\"\nroles = [\"*\"]", "never cached"),
        ("\"/admin\"", "\"/%61dmin/\"", "as \"/admin\""),
        ("\"/admin\"", "\"/admin/*\"", "covers all below"),
        ("\"/admin\"", "\"/\"", "an earlier route"),
        ("roles = [\"*\"]", "roles = []", "must list roles"),
        ("requests = 10, per = \"1m\"", "requests=10,per=\"\"", ": per: "),
        ("[\"GET\"]", "[\"GTE\"]", "must list some of"),
        ("api.example.com", "*.example.com", "wildcard"),
    ] {
        let line = sample.lines().position(|line| line.contains(old)).unwrap() + 1;
        let error = check(&sample.replacen(old, new, 1)).unwrap_err();
        assert!(error.contains(&format!(":{line}: ")) && error.contains(expected), "{new}: {error}");
        assert!(!error.contains("hunter"), "{error}");
    }
}

#[test]
fn a_public_host_cannot_hide_a_route_with_roles() {
    let file =
        upstream(&["127.0.0.1:9001"]) + &route("/admin", "roles = ['*']") + &route("/", "host = 'a.test'");
    assert!(check(&file).unwrap_err().contains(":5: path: a route of a.test makes /admin public"));
    assert_eq!(check(&(file + &route("/admin", "host = 'a.test'"))), Ok(()));
}

#[test]
fn a_public_parameter_cannot_reach_below_roles() {
    let file = upstream(&["127.0.0.1:9001"]) + &route("/admin", "roles = ['*']");
    assert!(check(&(file.clone() + &route("/{x}/pub", ""))).unwrap_err().contains("a part of /admin public"));
    assert_eq!(check(&(file + &route("/{x}", "") + &route("/admin/login", ""))), Ok(()));
}

#[test]
fn another_letter_case_hides_no_exposure() {
    let file = upstream(&["127.0.0.1:9001"]) + &route("/api/admin", "roles = ['*']");
    for public in [route("/API", "host = 'a.test'"), route("/API/{x}/pub", "")] {
        assert!(check(&(file.clone() + &public)).unwrap_err().contains("/api/admin public"), "{public}");
    }
}

#[test]
fn metrics_need_an_address_of_their_own() {
    assert!(check(&SAMPLE.replace(":9090", ":8080")).unwrap_err().contains("are both 127.0.0.1:8080"));
}

#[test]
fn a_reload_applies_a_whole_file_or_nothing() {
    let (old, new) = (Backend::echo(), Backend::echo());
    let gateway = Gateway::start(&[&upstream(&[&old.address]), &route("/a", "")]);
    let (servers, routes) = (upstream(&[&new.address]), route("/b", ""));
    let statuses = || ["/a", "/b"].map(|path| gateway.get(path, "").status());
    for invalid in
        [[&servers, &routes, "[auth.keys.k]\nkey = 'short'"], ["max_connections = 9", &servers, &routes]]
    {
        assert!(gateway.reload(&invalid).starts_with("reload rejected"));
        assert_eq!(statuses(), [200, 404]);
    }
    assert_eq!(gateway.reload(&[&servers, &routes]), "reload applied");
    assert_eq!((statuses(), old.count("/a"), new.count("/b")), ([404, 200], 2, 1));
    assert!(gateway.has_metric(r#"gateway_reloads_total{result="rejected"} 2"#));
}

#[test]
fn a_service_needs_a_valid_registry() {
    let service = "\n[upstreams.found]\nservice = 'shop'\n";
    let secret = tempfile::NamedTempFile::new().unwrap();
    fs::write(&secret, NODE_SECRET).unwrap();
    let file =
        with_table(SAMPLE, "[registry]").replace("\"secret\"", &format!("{:?}", secret.path())) + service;
    assert_eq!(check(&file), Ok(()));
    let plain = file.replace("\nsecret_file", "\n#").replace("\ntls_mode", "\n#");
    assert_eq!(check(&plain.replace("insecure = false", "insecure = true")), Ok(()));
    assert_eq!(check(&plain.replace("10.0.0.3", "127.0.0.1")), Ok(()));
    for (file, expected) in [
        (format!("{SAMPLE}{service}"), "service: there is no [registry]"),
        (plain, "set `secret_file`, or `insecure = true`"),
        (with_table(SAMPLE, "[registry]"), "secret_file: "),
        (
            file.replace("\nsecret_file", "\ninsecure = true\n#").replace("\ninsecure = false", "\n#"),
            "needs `secret_file`",
        ),
        (file.replace("\"require\"", "\"off\""), "tls_mode: must be"),
        (file.replace("id = 3", "id = 4"), "`nodes` lacks 4"),
        (file.replace("1 = \"10", "one = \"10"), "must be a node's number"),
        (file.replace("10.0.0.2:7100", "10.0.0.2"), ": 2: "),
        (file.clone() + "servers = [{ address = 'a:1' }]", "excludes `servers`"),
    ] {
        assert!(check(&file).unwrap_err().contains(expected), "{expected}");
    }
}

#[test]
fn check_prints_values_and_defaults_but_no_secret() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, with_credentials(API_KEY, SECRET).replace("\"30s\"", "\"1m 29 s1000ms\"")).unwrap();
    let output = Command::new(PROGRAM).arg("check").arg(file.path()).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let values: toml::Table = text.strip_prefix("the file is valid").unwrap().parse().unwrap();
    assert_eq!(values["upstreams"]["shop"]["timeout"].as_str(), Some("1m 30s"));
    assert_eq!(values["requests"]["max_body_bytes"].as_integer(), Some(10 << 20));
    assert_eq!(values["auth"]["failures"]["burst"].as_integer(), Some(10));
    assert!(!text.contains("hunter"), "{text}");
}
