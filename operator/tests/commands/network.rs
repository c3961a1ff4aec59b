//! The commands `secret` and `client-key`, and the options that protect a node's ports.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use clap::{CommandFactory, Parser};
use quorate::driver::service::ClientSetup;
use quorate::id::ClusterId;
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate_operator::{NodeArgs, NodeOptions};

use crate::cluster::{Cluster, assert_contains};

const NODE: &str = "app --dir data --id 1 --address 127.0.0.1:7100";

#[derive(Parser)]
struct Options {
    #[command(flatten)]
    node: NodeArgs,
}

fn parse(options: &str) -> Result<NodeArgs, String> {
    let parsed = Options::try_parse_from(format!("{NODE} {options}").split_whitespace());
    parsed.map(|options| options.node).map_err(|error| error.to_string())
}

#[test]
fn a_new_secret_is_private_and_admits_only_its_holders() {
    let mut cluster = Cluster::empty();
    let printed = cluster.succeeds("secret @ours");
    let secret = fs::read_to_string(cluster.path("ours")).unwrap();
    assert!(!printed.contains(secret.trim()));
    assert_eq!(fs::metadata(cluster.path("ours")).unwrap().permissions().mode() & 0o777, 0o600);
    cluster.fails("secret @ours", "never overwritten");

    cluster.found(2, |_| "--secret-file @ours".to_owned());
    cluster.write(1, [1]);
    cluster.succeeds("secret @theirs");
    cluster.processes.kill([2]);
    cluster.options.insert(2, cluster.options[&2].replace("@ours", "@theirs"));
    cluster.start(2);
    example_support::wait("a report", || cluster.processes.log(2).contains("same secret file").then_some(()));
}

#[test]
fn a_client_key_is_private_and_fits_only_its_cluster() {
    let cluster = Cluster::empty();
    cluster.succeeds("secret @ours");
    cluster.fails("client-key --secret-file @missing @key", "missing");
    let printed = cluster.succeeds("client-key --secret-file @ours --cluster 7 @key");
    assert!(!printed.contains("PRIVATE KEY"));
    assert_eq!(fs::metadata(cluster.path("key")).unwrap().permissions().mode() & 0o777, 0o600);
    cluster.fails("client-key --secret-file @ours @key", "never overwritten");

    let start = |id| {
        ClientSetup::new(ClusterId(id), ["127.0.0.1:1"]).with_key_file(cluster.path("key")).start::<Idle>()
    };
    start(7).unwrap();
    assert_contains(&start(1).unwrap_err().to_string(), "client.cluster-1");
}

/// A client connects only at its first call, so this needs no node.
#[derive(Default)]
struct Idle;

impl StateMachine for Idle {
    type Command = ();
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = [(); 0];

    fn apply(&mut self, _: Index, (): ()) {}
    fn query(&self, (): ()) {}
    fn snapshot(&self) -> [(); 0] {
        []
    }
    fn restore(&mut self, (): ()) {}
}

/// No machine can bind 192.0.2.1, so a node that passes the rule fails at the next step.
#[test]
fn a_node_beyond_loopback_needs_a_secret_or_an_explicit_choice() {
    for program in ["", "shop"].into_iter().filter(|program| program.is_empty() || cfg!(feature = "saga")) {
        let mut cluster = Cluster::empty();
        cluster.program = program;
        cluster.succeeds("secret @secret");
        cluster.create("init", 1, "--listen 192.0.2.1:7100");
        let run = format!("run {}", cluster.options[&1]);
        cluster.fails(&run, "(--secret-file)");
        for remedy in ["--insecure", "--secret-file @secret", "--secret-file @secret --tls-mode accept"] {
            cluster.fails(&format!("{run} {remedy}"), "cannot listen for other nodes");
        }
    }
}

#[test]
fn a_client_port_without_credentials_stays_on_loopback() {
    let check = |options, address: &str| {
        parse(options).unwrap().network().check_client_port(address.parse().unwrap(), "--password-file")
    };
    for address in ["127.0.0.1:1", "127.0.1.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
        check("", address).unwrap();
    }
    for address in ["0.0.0.0:1", "[::]:1", "[::ffff:0.0.0.0]:1", "192.0.2.1:1"] {
        assert_contains(
            &check("--secret-file secret", address).unwrap_err().to_string(),
            "add --password-file",
        );
        check("--insecure", address).unwrap();
    }
}

#[test]
fn contradictory_credentials_are_refused() {
    for options in ["--tls-ca a --tls-cert b --tls-key c", "--tls-cert b", "--tls-key c"] {
        assert_contains(&parse(&format!("--secret-file s {options}")).unwrap_err(), "cannot be used with");
    }
    assert_contains(&parse("--tls-mode accept").unwrap_err(), "--secret-file");
}

#[test]
fn a_program_keeps_its_own_options_of_the_same_names() {
    #[derive(Parser)]
    struct Own {
        #[command(flatten)]
        node: NodeArgs,
        #[arg(long)]
        insecure: bool,
        #[arg(long)]
        secret_file: Option<String>,
    }

    Own::command().debug_assert();
    let parse = |options| Own::try_parse_from(format!("{NODE} {options}").split(' ')).unwrap();
    let own = parse("--insecure --secret-file tokens");
    assert!(own.insecure && own.secret_file.is_some() && !own.node.setup().unwrap().options.insecure);
    assert!(parse("--quorate-insecure").node.setup().unwrap().options.insecure);
}
