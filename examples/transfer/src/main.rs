//! The program `transfer`. See the library for its parts.

use std::io::{Read, Write};
use std::process::ExitCode;
use std::thread;

use clap::Parser;
use quorate_transfer::args::{Invocation, Role};
use quorate_transfer::{bank, coordinator, demo, lines, print_line};

fn main() -> ExitCode {
    match run(Invocation::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(invocation: Invocation) -> Result<(), String> {
    match invocation {
        Invocation::Demo { stay } => demo::run(stay)?,
        Invocation::Ask { address, request } => {
            let request = request.join(" ").parse().map_err(|error| format!("ask: {error}"))?;
            let answer = lines::ask(address, &request, lines::ASK_TIMEOUT).map_err(|error| {
                format!("no answer from {address}: {error}; send it again with the same id")
            })?;
            print_line(&answer.to_string());
        }
        Invocation::Init { role } => role.node().init()?,
        Invocation::Serve(role) => {
            if role.node().until_stdin_closes {
                thread::spawn(exit_with_stdin);
            }
            match role {
                Role::Coordinator(args) => coordinator::run(args)?,
                Role::Bank(args) => bank::run(&args)?,
            }
        }
    }
    Ok(())
}

/// Ends the process when stdin closes. The parent process holds the other end of this pipe, and the pipe closes however
/// the parent ends.
fn exit_with_stdin() {
    let mut ignored = [0; 64];
    while std::io::stdin().read(&mut ignored).is_ok_and(|read| read > 0) {}
    std::process::exit(0);
}
