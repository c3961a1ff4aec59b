//! Mutant schemata: one build contains many mutants, and an environment variable selects one for each process.
//!
//! The body of each edited function becomes `match SELECTED { Some(7) => { edited } _ => { original } }`,
//! with one *arm* per mutant. A mutant gets a separate build if it changes anything other than
//! [exchangeable](bodies::exchangeable) function bodies, or if one of its arms does not compile.
//!
//! `examples/plant.rs` includes this file, `bodies.rs` and `sources.rs`, so they use only the standard library.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::bodies;
use super::sources::{Change, Sources};

/// The environment variable that selects a mutant of a shared build.
pub(super) const SELECTION: &str = "QUORATE_MUTANT";

/// One mutant's version of one function body. It becomes an arm of the generated `match`.
#[derive(Debug)]
struct Arm {
    mutant: usize,
    file: PathBuf,
    /// The byte range of the original body in the file.
    original: Range<usize>,
    text: String,
}

/// Where an [`Arm`] ended up in the generated file, so that we can trace a compiler error back to its mutant.
#[derive(Debug)]
struct Placed<'a> {
    arm: &'a Arm,
    bytes: Range<usize>,
    /// The byte range of the whole `match` that contains the arm.
    body: Range<usize>,
}

/// Builds as many of `mutants` as possible into one binary, and then restores the sources. After a failed
/// build, we drop the mutants that caused the errors and try again.
///
/// `build` receives the indices of the mutants that the sources now contain. If it fails, it returns the
/// files and byte offsets of the errors.
pub(crate) fn build_together<T>(
    sources: &Sources<'_>,
    mutants: &[Vec<Change>],
    mut build: impl FnMut(BTreeSet<usize>) -> Result<T, Vec<(PathBuf, usize)>>,
) -> Option<T> {
    let mut arms = Vec::new();
    for (index, changes) in mutants.iter().enumerate() {
        let by_file: Option<Vec<_>> = changes.iter().map(|change| arms_of(index, change)).collect();
        arms.extend(by_file.into_iter().flatten().flatten());
    }
    while !arms.is_empty() {
        let (changes, placed) = schemata(sources, &arms)?;
        let _applied = sources.apply(changes).ok()?;
        let rejected = match build(arms.iter().map(|arm| arm.mutant).collect()) {
            Ok(built) => return Some(built),
            Err(places) => blamed(&placed, &places),
        };
        if rejected.is_empty() {
            break;
        }
        arms.retain(|arm| !rejected.contains(&arm.mutant));
    }
    None
}

/// One `Arm` for each function body that the change edits. `None` if it also edits anything outside of those
/// bodies.
fn arms_of(mutant: usize, Change { file, before, after }: &Change) -> Option<Vec<Arm>> {
    let (old, new) = (bodies::exchangeable(before), bodies::exchangeable(after));
    if file.extension()? != "rs" || around(before, &old) != around(after, &new) {
        return None;
    }
    let edited = old.into_iter().zip(new).filter(|(old, new)| before[old.clone()] != after[new.clone()]);
    let arm = |(original, new)| Arm { mutant, file: file.clone(), original, text: String::from(&after[new]) };
    Some(edited.map(arm).collect())
}

/// The parts of `text` before, between and after `bodies`.
fn around<'a>(text: &'a str, bodies: &[Range<usize>]) -> Vec<&'a str> {
    let starts = [0].into_iter().chain(bodies.iter().map(|body| body.end));
    let ends = bodies.iter().map(|body| body.start).chain([text.len()]);
    starts.zip(ends).map(|(start, end)| &text[start..end]).collect()
}

/// Generates the source files with all `arms` inserted. Also returns where each arm ended up.
fn schemata<'a>(sources: &Sources<'_>, arms: &'a [Arm]) -> Option<(Vec<Change>, Vec<Placed<'a>>)> {
    let mut by_file: BTreeMap<&Path, Vec<&Arm>> = BTreeMap::new();
    for arm in arms {
        by_file.entry(&arm.file).or_default().push(arm);
    }
    let (mut changes, mut placed) = (Vec::new(), Vec::new());
    for (file, arms) in by_file {
        let before = sources.read(file).ok()?;
        let after = with_arms(&before, arms, &selector(), &mut placed);
        changes.push(Change { file: file.to_owned(), before, after });
    }
    Some((changes, placed))
}

/// `text` with a `match` on `selector` in place of each body that has `arms`.
fn with_arms<'a>(text: &str, mut arms: Vec<&'a Arm>, selector: &str, placed: &mut Vec<Placed<'a>>) -> String {
    arms.sort_by_key(|arm| arm.original.start);
    let (mut out, mut copied) = (String::new(), 0);
    for arms in arms.chunk_by(|one, other| one.original == other.original) {
        let original = arms[0].original.clone();
        out.push_str(&text[copied..original.start]);
        let (start, mut places) = (out.len(), Vec::new());
        out.push_str(&format!("{{ match {selector} {{\n"));
        for arm in arms {
            let start = out.len();
            out.push_str(&format!("Some({}) => {},\n", arm.mutant, arm.text));
            places.push((*arm, start..out.len()));
        }
        copied = original.end;
        out.push_str(&format!("_ => {},\n}} }}", &text[original]));
        placed.extend(places.into_iter().map(|(arm, bytes)| Placed { arm, bytes, body: start..out.len() }));
    }
    out + &text[copied..]
}

/// The Rust expression, inserted into each `match`, that reads the selected mutant from the environment. It
/// is self-contained, so it works in any crate, even with `no_std`.
///
/// It deliberately panics if the variable is unset, as it is during the build. So if a build script or a
/// procedural macro calls an edited function, the shared build fails. Otherwise it would silently bake in the
/// original body, whichever mutant is selected later.
fn selector() -> String {
    format!(
        "{{ extern crate std; use std::{{env, option::Option, sync::LazyLock}}; \
         static SELECTED: LazyLock<Option<usize>> = \
         LazyLock::new(|| env::var({SELECTION:?}).expect({SELECTION:?}).parse().ok()); *SELECTED }}"
    )
}

/// The mutants to blame for the compiler errors at `places`. An error inside an arm belongs to that arm's
/// mutant. An error elsewhere in the `match` is blamed on all mutants of that function.
fn blamed(placed: &[Placed<'_>], places: &[(PathBuf, usize)]) -> BTreeSet<usize> {
    let mut blamed = BTreeSet::new();
    for (file, byte) in places {
        let near = placed.iter().filter(|placed| placed.arm.file == *file && placed.body.contains(byte));
        match near.clone().find(|placed| placed.bytes.contains(byte)) {
            Some(owner) => blamed.extend([owner.arm.mutant]),
            None => blamed.extend(near.map(|placed| placed.arm.mutant)),
        }
    }
    blamed
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "const C: u8 = 0; fn a() { one } fn b() { two }";

    fn arms(mutant: usize, file: &str, after: &str) -> Option<Vec<Arm>> {
        arms_of(mutant, &Change { file: file.into(), before: TEXT.to_owned(), after: after.to_owned() })
    }

    #[test]
    fn a_mutant_that_edits_more_than_bodies_has_no_arms() {
        for (find, replace) in [
            ("0; fn a() { one", "1; fn a() { uno"),
            ("a()", "a(x: u8)"),
            ("one", "one } fn c() { three"),
            ("one", "{ one"),
            ("one", "// one"),
            ("one", "impl T for S {} one"),
        ] {
            assert!(arms(0, "a.rs", &TEXT.replace(find, replace)).is_none(), "{replace}");
        }
        assert!(arms(0, "a.txt", &TEXT.replace("one", "uno")).is_none());
    }

    #[test]
    fn each_edited_body_is_an_arm_that_answers_for_its_errors() {
        let both = arms(4, "a.rs", &TEXT.replace("one", "uno").replace("two", "due")).expect("arms");
        let first = arms(5, "a.rs", &TEXT.replace("one", "eins")).expect("arms");
        let mut placed = Vec::new();
        let text = with_arms(TEXT, both.iter().chain(&first).collect(), "m", &mut placed);
        assert_eq!(
            text.replace('\n', " "),
            "const C: u8 = 0; \
             fn a() { match m { Some(4) => { uno }, Some(5) => { eins }, _ => { one }, } } \
             fn b() { match m { Some(4) => { due }, _ => { two }, } }"
        );
        let blamed = |file: &str, word| {
            Vec::from_iter(blamed(&placed, &[(file.into(), text.find(word).expect("a word"))]))
        };
        assert_eq!(blamed("a.rs", "eins"), [5]);
        assert_eq!(blamed("a.rs", "one"), [4, 5]);
        assert_eq!(blamed("a.rs", "two"), [4]);
        assert!(blamed("a.rs", "const").is_empty() && blamed("b.rs", "eins").is_empty());
    }
}
