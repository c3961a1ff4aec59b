//! No entry point of the kit passes a false claim in silence.

mod courier;
mod fuzzed_choices;
mod hazards;
mod matrix;
mod messages;
mod mistakes;
mod other_summaries;
mod sketch;
mod summary;
mod symmetry;

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_check::cli::{self, Registry, Screen};
use quorate_check::hash::fingerprint;

/// The message with which `check` fails. Removes the drawing of a search.
fn failure(check: impl FnOnce()) -> Option<String> {
    let text = *catch_unwind(AssertUnwindSafe(check)).err()?.downcast::<String>().unwrap();
    if let Some(drawing) = text.lines().last().and_then(|line| line.strip_prefix("its drawing: ")) {
        std::fs::remove_file(drawing).unwrap();
    }
    Some(text)
}

/// The output of a command line, which must succeed.
fn command(registry: &Registry, args: &[&str]) -> String {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let args = ["test"].iter().chain(args).map(Into::into);
    let status = cli::run(registry, args, &mut Screen::plain(&mut out, &mut err));
    let text = String::from_utf8([out, err].concat()).unwrap();
    assert!(status == 0, "{text}");
    text
}

/// An input of a fuzz target.
fn bytes(seed: u64) -> Vec<u8> {
    (0..64).flat_map(|at| fingerprint(&(seed, at)).to_le_bytes()).collect()
}
