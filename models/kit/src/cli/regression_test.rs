//! Converts a trace into a Rust regression test.

use crate::trace::{Header, Replayed};

use super::Registry;
use super::violation_files::slug;

/// Generates the source of a test that replays the trace file `text`. `place` describes the trace's world,
/// and `replayed` is the result of replaying it now.
///
/// The test also asserts how many actions can be replayed. Otherwise a later change could make an early
/// action impossible, and the test would pass without reaching the bug.
pub(super) fn test(
    registry: &Registry,
    header: &Header,
    place: &str,
    text: &str,
    replayed: &Replayed,
) -> String {
    let Header { protocol, world, property, .. } = header;
    let property = property.as_deref().unwrap_or("no violation");
    let name = slug(&format!("{protocol} {} {property}", world.name())).replace('-', "_");
    // A Rust identifier must not begin with a digit.
    let name =
        if name.starts_with(|c: char| c.is_ascii_alphabetic()) { name } else { format!("trace_{name}") };
    let path = registry.test_path.replace("{}", &protocol.replace('-', "_"));
    let hashes = hashes(text);
    let happen = replayed.steps.len();
    let until = match replayed.violations.first() {
        Some(_) => format!(
            "    // Still violated. After the fix, fewer than {happen} actions may be possible: then adjust it.\n"
        ),
        None => String::new(),
    };
    format!(
        "/// Regression test: in {place}, this was violated: {}.\n#[test]\nfn {name}() {{\n    let trace = r{hashes}\"{text}\"{hashes};\n    \
         let outcome = quorate_check::trace::check_regression(&{path}, trace);\n    \
         assert!(outcome.is_ok(), \"{{}}\", outcome.unwrap_err());\n{until}    \
         assert_eq!(outcome, Ok({happen}), \"the number of replayed actions\");\n}}\n",
        property.replace(['\n', '\r'], " "),
    )
}

/// The `#` characters with which to delimit `text` as a raw string: one more than the longest run that
/// follows a quote in it.
fn hashes(text: &str) -> String {
    let runs = text.split('"').skip(1).map(|after| after.chars().take_while(|c| *c == '#').count());
    "#".repeat(runs.max().map_or(1, |most| most + 1))
}

#[cfg(test)]
mod tests {
    use super::hashes;

    #[test]
    fn a_raw_string_ends_where_it_should() {
        assert_eq!(hashes("{}"), "#");
        assert_eq!(hashes(r##"{"a":"#"}"##), "##");
        assert_eq!(hashes(r###"{"a":"b"##"}"###), "###");
    }
}
