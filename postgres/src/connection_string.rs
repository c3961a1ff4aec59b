//! Reads a connection string, and keeps plain text from leaving this machine by accident.
//!
//! The default `sslmode` is `prefer`, with which `tokio_postgres` silently falls back to plain text if the
//! client or the server has no TLS. We accept that only if every host is local.

use std::any::TypeId;
use std::net::IpAddr;

use tokio_postgres::config::{Host, SslMode};
use tokio_postgres::{Config, NoTls};

use crate::Error;

/// Parses a connection string or URL for a connection without TLS, as [`Postgres::connect`](crate::Postgres::connect) does.
/// Use it for a client of your own, such as that of an outbox.
///
/// [`tokio_postgres::Config`] lists the options, which are fewer than those of psql. No environment variable or
/// password file is read.
///
/// # Errors
/// The text is invalid. Or it lacks `sslmode=disable`, and names [another host](crate#connect-to-another-host).
pub fn parse_without_tls(text: &str) -> Result<Config, Error> {
    let mut config = text.parse().map_err(|error| match Error::from(error) {
        // What follows a space or `&` in an unquoted password looks like an unknown option.
        Error::ConnectionString(Some(problem)) if may_quote_password(text, &problem) => {
            Error::ConnectionString(None)
        }
        error => error,
    })?;
    forbid_plain_text::<NoTls>(&mut config)?;
    Ok(config)
}

fn may_quote_password(text: &str, problem: &str) -> bool {
    let option = problem.strip_prefix("unknown option ").map(|option| option.trim_matches('`'));
    option.zip(text.split_once("password")).is_some_and(|(option, (_, rest))| rest.contains(option))
}

/// Makes TLS mandatory if `config` names another host and does not say `sslmode=disable`. Fails if the connector
/// `Tls` is `NoTls`, because no connection could then succeed.
pub(crate) fn forbid_plain_text<Tls: 'static>(config: &mut Config) -> Result<(), Error> {
    if config.get_ssl_mode() == SslMode::Disable || is_local(config) {
        return Ok(());
    }
    if TypeId::of::<Tls>() == TypeId::of::<NoTls>() {
        return Err(Error::PlainText);
    }
    config.ssl_mode(SslMode::Require);
    Ok(())
}

/// We resolve no name, because its address can change before the next connection.
fn is_local(config: &Config) -> bool {
    let is_loopback = |address: &IpAddr| address.to_canonical().is_loopback();
    // With `hostaddr`, `host` is only the name that a certificate must have.
    if !config.get_hostaddrs().is_empty() {
        return config.get_hostaddrs().iter().all(is_loopback);
    }
    config.get_hosts().iter().all(|host| match host {
        // A URL with a port and a socket, `postgresql://:5433?host=/run/postgresql`, also has an empty host.
        Host::Tcp(name) if name.is_empty() || name.eq_ignore_ascii_case("localhost") => true,
        Host::Tcp(name) => name.parse().is_ok_and(|address| is_loopback(&address)),
        #[cfg(unix)]
        Host::Unix(_) => true,
    })
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use crate::Options;

    const LOCAL: [&str; 10] = [
        "host=/run/postgresql",
        "host=localhost",
        "host=LOCALHOST,127.0.0.2,::1,::ffff:127.0.0.1,/tmp",
        "hostaddr=127.0.0.1",
        "host=db.invalid hostaddr=::1",
        "postgresql://bank@localhost:5433/bank",
        "postgres://[::1],127.0.0.1/bank",
        "postgresql://%2Frun%2Fpostgresql/bank",
        "postgresql:///bank?host=/run/postgresql",
        "postgresql://:5433/bank?host=/run/postgresql",
    ];
    const REMOTE: [&str; 15] = [
        "host=db.invalid",
        "host=192.0.2.1 sslmode=prefer",
        "host=192.0.2.1 sslmode=require",
        "host=192.0.2.1 sslmode=disable sslmode=prefer",
        "host=192.0.2.1 password='sslmode=disable'",
        "host=localhost.invalid",
        "host=127.0.0.1.invalid",
        "host=localhost,db.invalid",
        "host=/tmp host=2001:db8::1",
        "host=localhost hostaddr=192.0.2.1",
        "host=/tmp hostaddr=192.0.2.1",
        "hostaddr=127.0.0.1,::ffff:192.0.2.1",
        "postgresql://localhost@db.invalid/bank",
        "postgresql://localhost/bank?host=db.invalid",
        "postgresql://localhost/bank?hostaddr=192.0.2.1",
    ];

    #[test]
    fn plain_text_to_another_host_needs_sslmode_disable() {
        for text in LOCAL {
            assert_eq!(parse_without_tls(text).expect(text), text.parse().unwrap());
        }
        for text in REMOTE {
            assert!(matches!(parse_without_tls(text), Err(Error::PlainText)), "{text}");
            let separator = if text.contains('?') {
                '&'
            } else if text.contains("://") {
                '?'
            } else {
                ' '
            };
            parse_without_tls(&format!("{text}{separator}sslmode=disable")).expect(text);
        }
    }

    #[test]
    fn a_connector_does_not_fall_back_at_another_host() {
        struct Connector;
        let mode = |text: &str| {
            let mut config = text.parse().unwrap();
            forbid_plain_text::<Connector>(&mut config).unwrap();
            config.get_ssl_mode()
        };
        assert_eq!(LOCAL.map(mode), [SslMode::Prefer; LOCAL.len()]);
        assert_eq!(REMOTE.map(mode), [SslMode::Require; REMOTE.len()]);
        assert_eq!(mode("host=db.invalid sslmode=disable"), SslMode::Disable);
    }

    #[test]
    fn no_message_has_a_part_of_a_password() {
        for text in [
            "postgresql+psycopg://bank:hunter@localhost/bank?sslmode=disable",
            " postgresql://bank:hunter@localhost/bank?sslmode=disable",
            "postgresql://bank:p@hunter@localhost/bank",
            "postgresql://localhost/bank?password=p&hunter=2",
            "host=localhost password=p hunter=2",
            "host=localhost password=p q \u{2603}",
            "host=db.invalid password=hunter",
        ] {
            let error = parse_without_tls(text).expect_err(text);
            let options = text.parse().map(Options::new).map_err(Error::from);
            let mut shown = format!("{error} {error:?}");
            shown.extend(options.map(|options| format!("{options:?}")));
            assert!(!shown.contains("hunter") && !shown.contains('\u{2603}'), "{shown}");
        }
        for (text, option) in [("sslrootcert=x password=p", "sslrootcert"), ("password=p port=x", "port")] {
            let error = parse_without_tls(text).unwrap_err().to_string();
            assert!(error.contains(&format!("option `{option}`")), "{error}");
        }
    }
}
