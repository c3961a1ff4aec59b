//! The `list` command: protocols, worlds, bounds and mutants.

use crate::check::{Check, Level, Protocol};

use super::mutants::{self, Mutant};
use super::table::{Column, Row, bounds, count_noun, table};
use super::{HOLDS, ListArgs, Registry, Screen, select};

/// Runs `list`.
pub(super) fn list(registry: &Registry, args: &ListArgs, screen: &mut Screen<'_>) -> Result<u8, String> {
    let protocols = select::protocols(registry, &args.protocols)?;
    let planted = mutants::all(registry, false);
    for protocol in protocols {
        screen.print(format_args!("{}: {}\n", protocol.name, protocol.source));
        if protocol.checks.is_empty() {
            screen.print("no worlds");
        } else {
            screen.print(worlds(protocol, args, screen.width));
        }
        screen.print("");
        if let Ok(planted) = &planted {
            let ours: Vec<&Mutant> =
                planted.iter().filter(|mutant| mutant.protocol == protocol.name).collect();
            screen.print(mutants_of(&ours, screen.width));
            screen.print("");
        }
    }
    if let Err(why) = planted {
        screen.print(format_args!("mutants are not shown: {why}"));
    }
    Ok(HOLDS)
}

/// The table of a protocol's worlds, with their bounds.
fn worlds(protocol: &Protocol, args: &ListArgs, width: u16) -> String {
    let row = |check: &dyn Check| Row {
        cells: vec![check.name().to_owned(), runs(check).to_owned(), check.varies().to_owned()],
        notes: vec![format!("{} bounds: {}", args.bounds.name(), bounds(&check.bounds(args.bounds.into())))],
    };
    let rows: Vec<Row> = protocol.checks.iter().map(|check| row(&**check)).collect();
    table(width, &[Column::Text("world"), Column::Text("runs from"), Column::Text("what varies")], &rows)
}

/// The "runs from" cell: the lowest `--bounds` level at which a world runs without being named.
fn runs(check: &dyn Check) -> &'static str {
    match check.min_level() {
        Level::Quick if check.is_cross_checked() => "quick, both engines",
        Level::Quick => "quick",
        Level::Standard => "standard",
        Level::Deep => "deep",
    }
}

/// The table of a protocol's mutants, with the property that each must violate.
fn mutants_of(mutants: &[&Mutant], width: u16) -> String {
    let row = |mutant: &&Mutant| Row {
        cells: vec![mutant.spec.name.clone(), mutant.spec.claim()],
        notes: vec![format!("{} ({})", mutant.spec.why, mutant.spec.source)],
    };
    let rows: Vec<Row> = mutants.iter().map(row).collect();
    let total = count_noun(mutants.len(), "mutant");
    if rows.is_empty() {
        return total;
    }
    format!("{}\n{total}", table(width, &[Column::Text("mutant"), Column::Text("must violate")], &rows))
}
