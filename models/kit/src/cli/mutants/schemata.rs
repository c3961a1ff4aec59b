//! Mutant schemata: one build contains many mutants, and an environment variable selects one for each process.
//!
//! The body of each edited function becomes `match planted_mutant() { 7 => { edited } _ => { original } }`. A mutant
//! gets a build of its own if it changes anything but [exchangeable](bodies::exchangeable) bodies, or if the compiler
//! rejects one of its arms.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::bodies;
use super::spec::Mutant;
use super::workspace_copy::{Binary, Change, SELECTION, WorkspaceCopy};

/// A build that contains several mutants.
#[derive(Debug)]
pub(super) struct SharedBuild {
    path: PathBuf,
    /// The mutants, by their index in the run.
    mutants: BTreeSet<usize>,
}

/// The body of one function as one mutant has it.
#[derive(Debug)]
struct Arm {
    mutant: usize,
    file: PathBuf,
    /// The place of the original body in the file.
    original: Range<usize>,
    text: String,
}

/// The place of an [`Arm`] in the file that is compiled.
#[derive(Debug)]
struct Placed<'a> {
    arm: &'a Arm,
    bytes: Range<usize>,
    /// The whole `match`.
    body: Range<usize>,
}

impl SharedBuild {
    /// Builds as many of `mutants` together as possible. The binary is valid until the next build of the copy.
    pub(super) fn new(copy: &WorkspaceCopy, mutants: &[Mutant]) -> Option<Self> {
        let mut arms = Vec::new();
        for (index, mutant) in mutants.iter().enumerate() {
            let changes = copy.changes(&mutant.spec.edit).unwrap_or_default();
            let by_file: Option<Vec<_>> = changes.iter().map(|change| arms_of(index, change)).collect();
            arms.extend(by_file.into_iter().flatten().flatten());
        }
        while !arms.is_empty() {
            let (changes, placed) = schemata(copy, &arms)?;
            let _applied = copy.apply(changes).ok()?;
            let rejected = match copy.build(None) {
                Ok(path) => return Some(Self { path, mutants: arms.iter().map(|arm| arm.mutant).collect() }),
                Err(failure) => blamed(&placed, &failure.places),
            };
            if rejected.is_empty() {
                break;
            }
            arms.retain(|arm| !rejected.contains(&arm.mutant));
        }
        None
    }

    /// The binary with no mutant selected.
    pub(super) fn unmodified(&self) -> Binary {
        Binary { path: self.path.clone(), mutant: None }
    }

    /// The binary with the mutant at `index` selected, if this build contains it.
    pub(super) fn select(&self, index: usize) -> Option<Binary> {
        self.mutants.contains(&index).then(|| Binary { path: self.path.clone(), mutant: Some(index) })
    }
}

/// The bodies that `change` edits; `None` if it edits anything else.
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

/// The files with all `arms`, and the marked crate with the function that selects among them.
fn schemata<'a>(copy: &WorkspaceCopy, arms: &'a [Arm]) -> Option<(Vec<Change>, Vec<Placed<'a>>)> {
    let mut by_file: BTreeMap<&Path, Vec<&Arm>> = BTreeMap::from([(copy.marker_file(), Vec::new())]);
    for arm in arms {
        by_file.entry(&arm.file).or_default().push(arm);
    }
    let (mut changes, mut placed) = (Vec::new(), Vec::new());
    for (file, arms) in by_file {
        let before = copy.read(file).ok()?;
        let mut after = with_arms(&before, arms, copy.marker_path(file), &mut placed);
        if file == copy.marker_file() {
            after.push_str(&selector());
        }
        changes.push(Change { file: file.to_owned(), before, after });
    }
    Some((changes, placed))
}

/// `text` with a `match` in place of each body that has `arms`. `marker` is the path of the marked crate.
fn with_arms<'a>(text: &str, mut arms: Vec<&'a Arm>, marker: &str, placed: &mut Vec<Placed<'a>>) -> String {
    arms.sort_by_key(|arm| arm.original.start);
    let (mut out, mut copied) = (String::new(), 0);
    for arms in arms.chunk_by(|one, other| one.original == other.original) {
        let original = arms[0].original.clone();
        out.push_str(&text[copied..original.start]);
        let (start, mut places) = (out.len(), Vec::new());
        out.push_str(&format!("{{ match {marker}::planted_mutant() {{\n"));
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

/// The function that reads the selection, at its first call: no code can run before the selection applies.
///
/// It panics without the variable. So a build script or a macro that calls an edited function fails the shared build;
/// otherwise it would use the original body, whichever mutant is selected later.
fn selector() -> String {
    format!(
        "/// The mutant that this process runs.\n\
         #[inline]\n\
         pub fn planted_mutant() -> Option<usize> {{\n    \
             extern crate std;\n    \
             static SELECTED: std::sync::OnceLock<Option<usize>> = std::sync::OnceLock::new();\n    \
             *SELECTED.get_or_init(|| std::env::var({SELECTION:?}).expect({SELECTION:?}).parse().ok())\n\
         }}\n"
    )
}

/// The mutants that may have caused errors at `places`: the owner of the arm, or else all mutants of the function.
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
             fn a() { match m::planted_mutant() { Some(4) => { uno }, Some(5) => { eins }, _ => { one }, } } \
             fn b() { match m::planted_mutant() { Some(4) => { due }, _ => { two }, } }"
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
