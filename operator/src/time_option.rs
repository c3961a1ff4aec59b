//! Options that take a time, and that give way to a program's own option of the same name.

use std::ops::RangeInclusive;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command};

pub(crate) const ELECTION_TIMEOUT: TimeOption =
    TimeOption { id: "quorate-election-timeout", name: "election-timeout" };
pub(crate) const REQUEST_TIMEOUT: TimeOption =
    TimeOption { id: "quorate-request-timeout", name: "request-timeout" };

#[derive(Clone, Copy)]
pub(crate) struct TimeOption {
    /// The id of this argument in clap. It is not a valid Rust identifier, so it cannot clash with an id
    /// derived from a field of the program's own options.
    id: &'static str,
    name: &'static str,
}

impl TimeOption {
    pub(crate) fn add_to(
        self,
        command: Command,
        permitted: RangeInclusive<Duration>,
        help: &'static str,
    ) -> Command {
        let parser = move |text: &str| parse(text, &permitted);
        let option = Arg::new(self.id).long(self.name).value_name("TIME").value_parser(parser).help(help);
        // The program may have its own option with this name, and may add it after ours. So defer the check
        // for a clash until all options are known. A command keeps only one deferred function, so that
        // function must check all of our options.
        command
            .arg(option)
            .defer(|command| [ELECTION_TIMEOUT, REQUEST_TIMEOUT].into_iter().fold(command, yield_to_program))
    }

    pub(crate) fn value(self, matches: &ArgMatches) -> Option<Duration> {
        matches.get_one(self.id).copied()
    }
}

/// If the command has our option and another one of the same name, renames and hides ours. Two options with
/// the same name would make clap panic.
fn yield_to_program(command: Command, TimeOption { id, name }: TimeOption) -> Command {
    let has_name = |option: &Arg| {
        option.get_long() == Some(name) || option.get_all_aliases().is_some_and(|all| all.contains(&name))
    };
    let has_ours = command.get_arguments().any(|option| option.get_id() == id);
    let is_taken =
        has_ours && command.get_arguments().any(|option| option.get_id() != id && has_name(option));
    if is_taken { command.mut_arg(id, |option| option.long(id).hide(true)) } else { command }
}

/// Parses a duration such as `500ms` or `1.5s`. A number without a unit means milliseconds.
fn parse(text: &str, permitted: &RangeInclusive<Duration>) -> Result<Duration, String> {
    let time = match text.strip_suffix("ms").unwrap_or(text).parse() {
        Ok(millis) => Some(Duration::from_millis(millis)),
        Err(_) => text.strip_suffix('s').and_then(|it| Duration::try_from_secs_f64(it.parse().ok()?).ok()),
    };
    time.filter(|time| permitted.contains(time)).ok_or_else(|| {
        format!("give a time from {:?} to {:?}, such as 500ms or 1.5s", permitted.start(), permitted.end())
    })
}
