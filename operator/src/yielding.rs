//! Options with common names, which give way to a program's own option of the same name.

use clap::{Arg, Command};

pub(crate) const ELECTION_TIMEOUT: Yielding =
    Yielding { id: "quorate-election-timeout", name: "election-timeout" };
pub(crate) const REQUEST_TIMEOUT: Yielding =
    Yielding { id: "quorate-request-timeout", name: "request-timeout" };
pub(crate) const SECRET_FILE: Yielding = Yielding { id: "quorate-secret-file", name: "secret-file" };
pub(crate) const INSECURE: Yielding = Yielding { id: "quorate-insecure", name: "insecure" };

#[derive(Clone, Copy)]
pub(crate) struct Yielding {
    /// The id of this argument in clap. It is not a valid Rust identifier, so it cannot clash with an id
    /// derived from a field of the program's own options.
    pub(crate) id: &'static str,
    pub(crate) name: &'static str,
}

/// Renames and hides each of our options whose name the program uses too. With two options of the same name,
/// clap panics only in a debug build. In a release build, it gives the value to the first one, and the other
/// silently keeps its default.
///
/// Pass this to `Command::defer`, because the program may add its option after ours. A command keeps only one
/// deferred function, so this one checks all of our options.
pub(crate) fn yield_to_program(command: Command) -> Command {
    [ELECTION_TIMEOUT, REQUEST_TIMEOUT, SECRET_FILE, INSECURE].into_iter().fold(command, rename_if_taken)
}

fn rename_if_taken(command: Command, Yielding { id, name }: Yielding) -> Command {
    let has_name = |option: &Arg| {
        option.get_long() == Some(name) || option.get_all_aliases().is_some_and(|all| all.contains(&name))
    };
    let has_ours = command.get_arguments().any(|option| option.get_id() == id);
    let is_taken =
        has_ours && command.get_arguments().any(|option| option.get_id() != id && has_name(option));
    if is_taken { command.mut_arg(id, |option| option.long(id).hide(true)) } else { command }
}
