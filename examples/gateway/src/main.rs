//! An API gateway, or reverse proxy, on hyper. A request passes through these files in order:
//!
//! | file | concern | from quorate |
//! |---|---|---|
//! | `server.rs` | connections, reload, shutdown | |
//! | `descriptors.rs` | the limit of open files | |
//! | `gateway.rs` | the order of the steps below | |
//! | `client.rs` | the client behind trusted proxies | `forwarded_for`, `ClientKey` |
//! | `normal.rs` | one form of host and path; headers that are dropped | |
//! | `routes.rs` | routes by path, host and method | |
//! | `preflight.rs` | CORS preflights, which have no credential | |
//! | `auth.rs` | API keys, JWT and roles | |
//! | `limits.rs` | rate limits | `SharedKeyedLimiter`, `Quota` |
//! | `cache.rs` | shared responses | `Cache` |
//! | `relay.rs` | a body that is recorded while it streams | |
//! | `upstream.rs` | breaker, retries, balancing, health | `SharedPolicy`, `SharedBalancer` |
//! | `hangs.rs` | servers that receive no retry | |
//! | `registry.rs` | servers that register themselves | `KeyspaceNode`, `Roster` |
//! | `pool.rs` | connections to a server | |
//!
//! # Rules
//! - **One path.** Routes, roles, the cache and the upstream see the same normal form: `/x/../%61pi` is `/api`. A path with `%2F`, `\` or
//!   `;` gets 400. `+` and `%2B` stay as sent, and match the same routes.
//! - **Identity.** Hop-by-hop and identity headers from clients are dropped, in any spelling. The upstream can trust `X-Auth-User`,
//!   `X-Auth-Roles` and `X-Forwarded-For`.
//! - **Retries.** Bodies stream. A request that may have reached a server is repeated only if it is idempotent and has no body.
//!   That includes a 503. The gateway does not wait for its `Retry-After`, but passes the last response on to the client.
//! - **Cache.** A request with a credential or an unknown header bypasses it. A response with `Set-Cookie`, `Vary`, `private` or
//!   `no-store` reaches only the client that asked. A client's response serves different clients only if it is `public` or has
//!   `s-maxage`. Otherwise they share an anonymous load.
//! - **Discovery.** With `[registry]`, the gateway is a node of a keyspace. An upstream with a `service` follows
//!   its registered instances.
//! - **Reload.** An invalid file changes nothing. A valid one empties the cache, and retains the limits and the state of unchanged upstreams.

mod auth;
mod cache;
mod client;
mod config;
mod demo;
mod descriptors;
mod gateway;
mod hangs;
mod limits;
mod message;
mod metrics;
mod normal;
mod pool;
mod preflight;
mod registry;
mod relay;
mod routes;
mod server;
mod upstream;

use std::error::Error;
use std::io::Write;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "usage: gateway run FILE     serve; SIGHUP reloads the file, SIGTERM drains and exits
       gateway check FILE   validate the file, and print its values with their defaults
       gateway init FILE    create the store of the file's [registry], once
       gateway demo         start three backends, kill one, and show where requests go";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let result = command(&args.iter().map(String::as_str).collect::<Vec<_>>());
    result.inspect_err(|error| eprintln!("{error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn command(args: &[&str]) -> Result<(), Box<dyn Error>> {
    match *args {
        ["run", file] => server::run(file.as_ref())?,
        ["check", file] => {
            let gateway = gateway::Gateway::load(file.as_ref(), None)?;
            gateway.registry_node()?;
            let report = format!("the file is valid\n\n{}", toml::to_string(&gateway.file)?);
            std::io::stdout().write_all(report.as_bytes())?;
        }
        ["init", file] => {
            let gateway = gateway::Gateway::load(file.as_ref(), None)?;
            let (table, setup) =
                gateway.registry_node()?.ok_or("the file has no [registry], and needs no store")?;
            registry::init(table, setup)?;
            println!("created node {} in {}", table.id, table.dir.display());
        }
        ["demo"] => demo::run()?,
        ["demo-backend", name] => {
            demo::exit_with_parent();
            demo::backend(name)?;
        }
        ["demo-gateway", file] => {
            demo::exit_with_parent();
            server::run(file.as_ref())?;
        }
        ["help" | "--help" | "-h"] => println!("{USAGE}"),
        _ => return Err(USAGE.into()),
    }
    Ok(())
}
