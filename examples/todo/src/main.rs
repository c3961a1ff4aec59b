//! A shared to-do list on [`quorate::driver::crdt`]: three processes over TCP. Each can change the list at any time, also while it
//! is cut off from the others.
//!
//! ```sh
//! cargo run -p todo                    # three processes, a partition, and how they agree again: live in the terminal
//! cargo run -p todo -- node --help     # one process, for a list of your own
//! ```
//!
//! | file | concern |
//! |---|---|
//! | `list.rs` | the list: a record of the tasks and their order |
//! | `node.rs` | one process: commands come from stdin, and the list goes to stdout after each change |
//! | `import.rs` | reads a directory whose store is a plain map |
//! | `demo.rs` | starts three processes, cuts one off, and shows all lists |

mod demo;
mod import;
mod list;
mod node;

use std::io::Write;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// A shared to-do list without a server.
#[derive(Parser)]
struct CommandLine {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Three processes, one of which is cut off for a while. This is the default.
    Demo,
    /// One process. It reads commands from stdin: add TASK, done TASK, top TASK, remove TASK, cut, heal.
    Node(node::NodeArgs),
}

fn main() -> ExitCode {
    let outcome = match CommandLine::parse().command.unwrap_or(Command::Demo) {
        Command::Demo => demo::run(),
        Command::Node(args) => node::run(args),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Prints a line. Ignores errors: stdout may be closed.
fn print_line(line: &str) {
    let mut out = std::io::stdout().lock();
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}
