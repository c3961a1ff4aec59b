//! Plants mutants in the current directory, for a caller that builds and tests them itself, as `.ci/reverts` does.
//!
//! `plant together|alone [MUTANT FILE FIND REPLACE]..` prints a line with the positions of the mutants that it has planted, and
//! restores the files when its input ends. After a failed build, the caller replies with a line of `FILE:BYTE` for the errors,
//! separated by tabs. The mutants that compile are then planted again.
//!
//! `rustc` alone builds this program, so it need not wait for a build of the sources that it edits.

#[path = "../src/cli/mutants"]
mod mutants {
    mod bodies;
    pub(crate) mod schemata;
    pub(crate) mod sources;
}

use std::path::{Path, PathBuf};

use mutants::schemata::build_together;
use mutants::sources::{Change, Sources};

fn main() -> Result<(), String> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (mode, edits) = arguments.split_first().ok_or("the mode is missing: `together` or `alone`")?;
    let edits: Vec<&[String]> = edits.as_chunks::<4>().0.iter().map(|edit| &edit[..]).collect();
    let sources = Sources { root: Path::new("."), appendix: "" };
    if mode == "alone" {
        let _applied = sources.apply(changes(&sources, &edits)?)?;
        let _errors = await_caller([0]);
    } else {
        let mutants = edits.chunk_by(|one, next| one[0] == next[0]);
        let mutants: Vec<_> = mutants.map(|edits| changes(&sources, edits).unwrap_or_default()).collect();
        build_together(&sources, &mutants, await_caller);
    }
    Ok(())
}

fn changes(sources: &Sources<'_>, edits: &[&[String]]) -> Result<Vec<Change>, String> {
    let mut changes = Vec::new();
    for edit in edits {
        sources.edit(&mut changes, edit[1].as_ref(), &edit[2], &edit[3])?;
    }
    Ok(changes)
}

fn await_caller(planted: impl IntoIterator<Item = usize>) -> Result<(), Vec<(PathBuf, usize)>> {
    println!("{:?}", Vec::from_iter(planted));
    let Some(Ok(errors)) = std::io::stdin().lines().next() else { return Ok(()) };
    let places = errors.split('\t').filter_map(|place| place.rsplit_once(':'));
    Err(places.filter_map(|(file, byte)| Some((file.into(), byte.parse().ok()?))).collect())
}
