//! The password and TLS, for clients and for operators.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;

use crate::client::Connection;
use crate::handshakes::replies;
use crate::password::Password;
use crate::processes::{Cluster, free_ports, output, program, refused, wait};

/// Restarts the only node with more options, and with the secret that a password requires.
fn restart(cluster: &mut Cluster, options: &[&str]) {
    cluster.kill(0);
    cluster.options = options.iter().map(|word| (*word).to_owned()).collect();
    let secret = cluster.directory(0).with_extension("secret");
    output("secret", &[&secret]);
    cluster.options.push(format!("--secret-file={}", secret.display()));
    cluster.spawn(0);
    wait("the node", || Connection::open(cluster.clients()[0]).ok());
}

fn await_log(cluster: &Cluster, text: &str) {
    wait(text, || cluster.log(0).contains(text).then_some(()));
}

/// Writes `text` to a file in `directory`, and returns its path.
fn file(directory: &Path, name: &str, text: &str) -> String {
    fs::write(directory.join(name), text).unwrap();
    directory.join(name).display().to_string()
}

#[test]
fn nothing_runs_before_the_password() {
    let (mut cluster, directory) = (Cluster::start(1), tempfile::tempdir().unwrap());
    restart(&mut cluster, &["--password-file", &file(directory.path(), "password", "secret\r\n")]);
    let node = cluster.clients()[0];
    let (no, wrong) = ("-NOAUTH Authentication required.", "-WRONGPASS invalid username-password pair");
    for request in
        ["SET a 1", "GET a", "PING", "INFO", "HELLO 3", "MULTI", "CLUSTER NODES", "MEMBERS FORCE 1"]
    {
        assert_eq!(replies(node, request), no, "{request}");
    }
    for login in ["AUTH secre", "AUTH secrets", "AUTH \"\"", "AUTH other secret", "HELLO 3 AUTH default x"] {
        assert_eq!(replies(node, &format!("{login}, SET a 1")), format!("{wrong} {no}"), "{login}");
    }
    assert_eq!(replies(node, "SET a 1, AUTH secret, GET a, SET a 2"), format!("{no} +OK $-1 +OK"));
    assert!(replies(node, "HELLO 3 AUTH default secret SETNAME n, GET a").ends_with("modules *0 $1 2"));

    let mut large = Connection::open(node).unwrap();
    large.stream.write_all(b"*2\r\n$4\r\nAUTH\r\n$500000\r\n").unwrap();
    assert!(format!("{:?}", large.reply()).contains("too big request before AUTH"));
}

#[test]
fn a_password_requires_a_closed_port_for_nodes() {
    let (mut cluster, directory) = (Cluster::new(1, free_ports(2)), tempfile::tempdir().unwrap());
    cluster.init(0);
    cluster.options = vec!["--password-file".to_owned(), file(directory.path(), "password", "secret")];
    let error = refused(&cluster.args(0));
    assert!(error.contains("--secret-file") && error.contains("--insecure"), "{error}");
    cluster.options.push("--insecure".to_owned());
    cluster.spawn(0);
    await_log(&cluster, "clients at");
}

#[test]
fn a_local_cluster_with_a_password_writes_its_own_secret() {
    let (directory, base) = (tempfile::tempdir().unwrap(), free_ports(4));
    let password = file(directory.path(), "password", "secret");
    let dir = directory.path().join("cluster").display().to_string();
    let running = example_support::Processes::new(program(), directory.path());
    let port = base.to_string();
    let args = ["cluster", "--nodes", "1", "--dir", &dir, "--port", &port, "--password-file", &password];
    running.start("cluster", args).unwrap();
    let node = ([127, 0, 0, 1], base + 1).into();
    running.wait("the node", || Connection::open(node).ok()).unwrap();
    wait("a write", || (replies(node, "AUTH secret, SET a 1") == "+OK +OK").then_some(()));
    assert!(Path::new(&dir).join("secret").exists());
}

/// No machine can bind 192.0.2.1, so a node that passes the rule fails at the next step.
#[test]
fn clients_beyond_loopback_need_a_password() {
    let (cluster, directory) = (Cluster::new(1, free_ports(2)), tempfile::tempdir().unwrap());
    cluster.init(0);
    let secret = directory.path().join("secret").display().to_string();
    output("secret", &[&secret]);
    let password = file(directory.path(), "password", "secret");
    for (options, expected) in [
        (&["--secret-file", &secret][..], "add --password-file"),
        (&["--secret-file", &secret, "--password-file", &password], "cannot listen for clients"),
        (&["--insecure"], "cannot listen for clients"),
    ] {
        let mut args = cluster.args(0);
        let at = args.iter().position(|word| word == "--client").unwrap();
        "192.0.2.1:6379".clone_into(&mut args[at + 1]);
        args.extend(options.iter().map(|word| (*word).to_owned()));
        let error = refused(&args);
        assert!(error.contains(expected), "{options:?}: {error}");
    }
}

#[test]
fn the_files_for_clients_are_read_like_those_for_nodes() {
    let (mut cluster, directory) = (Cluster::start(1), tempfile::tempdir().unwrap());
    output("certificates --nodes 1 --out", &[directory.path()]);
    let read = |name| fs::read_to_string(directory.path().join(name)).unwrap();
    let untidy =
        |name| file(directory.path(), name, &format!("\u{feff}{}", read(name).replace('\n', "\r\n  ")));
    let text = read("node-1.key");
    restart(&mut cluster, &["--client-cert", &untidy("node-1.pem"), "--client-key", &untidy("node-1.key")]);

    file(directory.path(), "node-1.key", &text.replace('\n', " "));
    await_log(&cluster, "with its line breaks. The previous files remain");
    let (log, part) = (cluster.log(0), &text.lines().nth(2).unwrap()[..16]);
    let as_bytes = format!("{:?}", part.as_bytes());
    assert!(!log.contains(part) && !log.contains(as_bytes.trim_matches(['[', ']'])), "{log}");
}

#[test]
fn a_password_is_one_line() {
    for text in ["a b", "a b\n", "\u{feff}a b\r\n\r\n"] {
        assert!(Password::new(text).unwrap().matches(b"a b"), "{text:?}");
    }
    for text in ["", "\n", "a\nb", "a \n", "a\0", &"a".repeat(5000)] {
        assert!(Password::new(text).is_err(), "{text:?}");
    }
}

#[test]
fn operators_need_the_authority_and_the_password() {
    let (mut cluster, directory) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let file = |name: &str, text: &str| file(directory.path(), name, text);
    let (password, certificate, key) = (file("password", "secret"), file("certificate", ""), file("key", ""));
    // Installs a certificate of a new authority, and returns the file of that.
    let issue = |name: &str| {
        let out = directory.path().join(name);
        output("certificates --nodes 1 --out", &[&out]);
        fs::copy(out.join("node-1.pem"), &certificate).and(fs::copy(out.join("node-1.key"), &key)).unwrap();
        out.join("ca.pem").display().to_string()
    };
    let first = issue("first");
    restart(
        &mut cluster,
        &["--password-file", &password, "--client-cert", &certificate, "--client-key", &key],
    );
    let at = cluster.clients()[0].to_string();
    let remove = |options: &[&str]| refused(&[&["remove", "7", "--at", &at], options].concat());
    let expect = |options: &[&str], expected: &str| {
        let error = remove(options);
        assert!(error.contains(expected), "{options:?}: {error}");
    };
    expect(&[], "it requires TLS");
    expect(&["--client-ca", &first], "it requires a password");
    expect(&["--client-ca", &first, "--password-file", &file("other", "guess")], "the password is wrong");
    // The request reaches Raft, which knows no node 7.
    expect(&["--client-ca", &first, "--password-file", &password], "the cluster refuses");
    let mut command = Command::new(program());
    command.args(["remove", "7", "--at", &at, "--client-ca", &first]).env("KV_PASSWORD", "secret");
    assert!(String::from_utf8_lossy(&command.output().unwrap().stderr).contains("the cluster refuses"));

    let second = issue("second");
    await_log(&cluster, "were reloaded");
    expect(&["--client-ca", &first, "--password-file", &password], "invalid peer certificate");
    expect(&["--client-ca", &second, "--password-file", &password], "the cluster refuses");
    file("key", "");
    await_log(&cluster, "PKCS#12 to PEM. The previous files remain");
    expect(&["--client-ca", &second, "--password-file", &password], "the cluster refuses");
    cluster.kill(0);
    assert!(refused(&cluster.args(0)).contains("has no section BEGIN PRIVATE KEY"));
}

/// `chown` makes a key readable, and changes no time. A directory stands for the unreadable key, because root reads every file.
#[cfg(unix)]
#[test]
fn a_key_that_was_unreadable_is_loaded_later() {
    let (mut cluster, directory) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let path = |name: &str| directory.path().join(name).display().to_string();
    for name in ["old", "new"] {
        output("certificates --nodes 1 --out", &[path(name)]);
    }
    let certificate = path("old/node-1.pem");
    let key = path("old/node-1.key");
    restart(&mut cluster, &["--client-cert", &certificate, "--client-key", &key]);
    let at = cluster.clients()[0].to_string();
    let is_trusted_by = |file| {
        refused(&["remove", "7", "--at", &at, "--client-ca", &path(file)]).contains("the cluster refuses")
    };

    let renewed = fs::metadata(path("new/node-1.key")).unwrap().modified().unwrap();
    fs::remove_file(&key).unwrap();
    fs::create_dir(&key).unwrap();
    fs::File::open(&key).unwrap().set_modified(renewed).unwrap();
    fs::rename(path("new/node-1.pem"), &certificate).unwrap();
    await_log(&cluster, "check the path and its permissions");
    assert!(is_trusted_by("old/ca.pem"));

    fs::remove_dir(&key).unwrap();
    fs::rename(path("new/node-1.key"), &key).unwrap();
    await_log(&cluster, "were reloaded");
    assert!(is_trusted_by("new/ca.pem"));

    // The new authority is appended to a file without a last newline.
    let [old, new] = ["old/ca.pem", "new/ca.pem"].map(|name| fs::read_to_string(path(name)).unwrap());
    fs::write(path("joined.pem"), [old.trim_end(), &new].concat()).unwrap();
    assert!(is_trusted_by("joined.pem"));
}
