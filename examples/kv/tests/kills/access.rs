//! The password and TLS, for clients and for operators.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;

use crate::client::Connection;
use crate::handshakes::replies;
use crate::password::Password;
use crate::processes::{Cluster, output, program, refused, wait};

/// Restarts the only node with more options.
fn restart(cluster: &mut Cluster, options: &[&str]) {
    cluster.kill(0);
    cluster.options = options.iter().map(|word| (*word).to_owned()).collect();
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
    await_log(&cluster, "name a PEM file with a private key. The previous files remain");
    expect(&["--client-ca", &second, "--password-file", &password], "the cluster refuses");
    cluster.kill(0);
    assert!(refused(&cluster.args(0)).contains("name a PEM file with a private key"));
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
