//! Failover of a primary by leader election, with a fencing token that its storage checks.
//!
//! | file | concern |
//! |---|---|
//! | `candidate.rs` | a node of the keyspace that campaigns, and writes while it leads |
//! | `storage.rs` | the resource: one durable value behind a fence |
//! | `demo.rs` | starts the processes, and pauses the primary |

mod candidate;
mod demo;
mod storage;

use std::process::{ExitCode, exit};
use std::{env, io, thread};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> ExitCode {
    let args: Vec<String> = env::args().skip(1).collect();
    let result = command(&args.iter().map(String::as_str).collect::<Vec<_>>());
    result.inspect_err(|error| eprintln!("error: {error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// The storage listens on `port`, and candidate `id` on `port + id`.
fn command(args: &[&str]) -> Result {
    match *args {
        [] if cfg!(unix) => demo::run(),
        ["storage", directory, port] => {
            exit_with_parent();
            storage::serve(directory.as_ref(), port.parse()?)
        }
        ["candidate", directory, port, id] => {
            exit_with_parent();
            candidate::run(directory.as_ref(), port.parse()?, id.parse()?)
        }
        _ => Err("run this demo without arguments, on Unix".into()),
    }
}

fn exit_with_parent() {
    thread::spawn(|| exit(io::copy(&mut io::stdin(), &mut io::sink()).map_or(1, |_| 0)));
}
