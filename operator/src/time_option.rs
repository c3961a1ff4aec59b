//! Options that take a time within a range.

use std::ops::RangeInclusive;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command};

use crate::parse_duration;
use crate::yielding::{self, Yielding, yield_to_program};

pub(crate) const ELECTION_TIMEOUT: TimeOption = TimeOption(yielding::ELECTION_TIMEOUT);
pub(crate) const REQUEST_TIMEOUT: TimeOption = TimeOption(yielding::REQUEST_TIMEOUT);

#[derive(Clone, Copy)]
pub(crate) struct TimeOption(Yielding);

impl TimeOption {
    pub(crate) fn add_to(
        self,
        command: Command,
        permitted: RangeInclusive<Duration>,
        help: &'static str,
    ) -> Command {
        let parser = move |text: &str| parse(text, &permitted);
        let option = Arg::new(self.0.id).long(self.0.name).value_name("TIME").value_parser(parser).help(help);
        command.arg(option).defer(yield_to_program)
    }

    pub(crate) fn value(self, matches: &ArgMatches) -> Option<Duration> {
        matches.get_one(self.0.id).copied()
    }
}

/// Parses a duration such as `500ms` or `1.5s`.
fn parse(text: &str, permitted: &RangeInclusive<Duration>) -> Result<Duration, String> {
    parse_duration(text).ok().filter(|time| permitted.contains(time)).ok_or_else(|| {
        format!("give a time from {:?} to {:?}, such as 500ms or 1.5s", permitted.start(), permitted.end())
    })
}
