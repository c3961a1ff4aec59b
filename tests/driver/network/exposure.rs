//! A node without TLS listens only on loopback. `adapters.rs` checks that every family has this rule.
//!
//! No test here opens a port that another host could reach, even if the rule is broken.

use std::net::SocketAddr;

use quorate::driver::StartError;
use quorate::driver::service::Setup;

use crate::fixture::{Counter, Host};

fn start(host: &Host, setup: Setup) -> Result<(), StartError> {
    setup.start_with::<Counter>(host.store.reopen()).map(|node| crate::fixture::stop(&node))
}

fn listening_on(host: &Host, address: &str) -> Setup {
    let mut setup = host.setup(&[]).listen_on(address.parse::<SocketAddr>().unwrap());
    setup.options.listener = None;
    setup
}

/// Whether the node was refused because of its address, with both remedies.
pub(crate) fn is_refused<T>(started: &Result<T, StartError>) -> bool {
    let Err(StartError::Options(error)) = started else { return false };
    ["with_secret_file", "insecure()"].iter().all(|remedy| error.to_string().contains(remedy))
}

#[test]
fn only_a_loopback_address_needs_no_credentials() {
    let host = Host::new(1);
    for address in ["127.0.0.1:0", "127.8.9.10:0", "[::1]:0", "[::ffff:127.0.0.1]:0"] {
        // A system may lack some of these addresses.
        let started = start(&host, listening_on(&host, address));
        assert!(matches!(started, Ok(()) | Err(StartError::Io(_))), "{address}: {started:?}");
    }
    // These are reserved for documentation, so no machine can bind them.
    for address in ["192.0.2.1:0", "[2001:db8::1]:0", "[::ffff:192.0.2.1]:0"] {
        assert!(is_refused(&start(&host, listening_on(&host, address))), "{address}");
    }
}

/// Runs itself again in a network namespace that has no interface but loopback.
#[cfg(target_os = "linux")]
#[test]
fn a_wildcard_needs_a_secret_or_an_explicit_choice() {
    use std::net::TcpListener;
    use std::process::Command;

    use quorate::driver::Resolver;

    const INSIDE: &str = "QUORATE_TEST_IN_NETWORK_NAMESPACE";
    if std::env::var_os(INSIDE).is_none() {
        let isolated = |script: &str| {
            let mut command = Command::new("unshare");
            command.args(["--map-root-user", "--net", "sh", "-c", &format!("ip link set lo up && {script}")]);
            command.arg(std::env::current_exe().unwrap()).env(INSIDE, "1").output()
        };
        if !isolated("true").is_ok_and(|output| output.status.success()) {
            return eprintln!("skipped: this system permits no network namespace");
        }
        let output = isolated("exec \"$0\" a_wildcard_needs_a_secret").unwrap();
        return assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
    }
    let host = Host::new(1);
    for address in ["0.0.0.0:0", "[::]:0", "[::ffff:0.0.0.0]:0"] {
        assert!(is_refused(&start(&host, listening_on(&host, address))), "{address}");
    }
    let bound = || {
        let mut setup = host.setup(&[]);
        setup.options.listener = Some(TcpListener::bind("0.0.0.0:0").unwrap());
        setup
    };
    assert!(is_refused(&start(&host, bound())));
    start(&host, bound().insecure()).unwrap();
    #[cfg(feature = "tls")]
    start(&host, bound().with_tls(crate::secret::tls(&[crate::secret::OLD]))).unwrap();

    // A host name with several addresses is judged by the one that is bound.
    let mut named = host.adopt(Setup::new(crate::fixture::CLUSTER, host.id, [(host.id, "n1:1")]));
    named.options.listener = None;
    named.options.resolver = Resolver::new(|_, _| Ok(vec![([0; 4], 0).into(), ([127, 0, 0, 1], 0).into()]));
    assert!(is_refused(&start(&host, named)));
}
