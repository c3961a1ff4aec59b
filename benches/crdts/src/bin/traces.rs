//! Replays recorded editing sessions on quorate's list, and on the texts of automerge and loro: in one process and one thread.
//!
//! ```sh
//! cargo run --profile bench --manifest-path benches/crdts/Cargo.toml --features lists --bin traces -- FOLDER [--no-automerge]
//! ```
//!
//! `FOLDER` has unpacked traces of <https://github.com/josephg/editing-traces>. Concurrent traces are skipped.
//! `--no-automerge` omits the peer that takes nearly all of the time.
//!
//! The libraries take turns for some rounds, and the least value of each counts. Each edit is a change of its own. Both peers retain
//! their whole history. quorate retains the positions of removed characters, and collects nothing here.

use std::error::Error;
use std::hint::black_box;
use std::path::Path;

use automerge::transaction::Transactable as _;
use automerge::{AutoCommit, ObjId, ObjType, ROOT, ReadDoc as _};
use harness::{allocations, cpu_time};
use loro::{ExportMode, LoroDoc, LoroText};
use quorate::clock::Epoch;
use quorate::crdt::{Crdt, List, Replica};
use quorate::id::NodeId;
use serde_json::Value;

const USAGE: &str = "usage: traces FOLDER [--no-automerge]";
const ROUNDS: usize = 3;
const LINES: [&str; 8] = [
    "replay, ms",
    "heap, MB",
    "first save, ms",
    "save after an edit, ms",
    "saved, kB",
    "load and read, ms",
    "load, edit and read, ms",
    "catching up one edit, B",
];
const KEYSTROKE: Edit<'static> = Edit { at: 0, removed: 0, inserted: "x" };

type Round = fn(&[Edit<'_>], &str) -> [f64; LINES.len()];

/// Positions count characters.
struct Edit<'a> {
    at: usize,
    removed: usize,
    inserted: &'a str,
}

trait Library {
    fn new() -> Self;
    fn edit(&mut self, edit: &Edit<'_>);
    fn save(&mut self) -> Vec<u8>;
    fn load(saved: &[u8]) -> Self;
    fn read(&self) -> String;
    /// Makes an edit, and then computes what a replica without it lacks.
    fn catch_up(&mut self, edit: &Edit<'_>) -> Vec<u8>;
}

struct Quorate(Crdt<List<char>>, Replica);

impl Library for Quorate {
    fn new() -> Self {
        Self(Crdt::default(), Replica::new(NodeId(1), Epoch(u64::MAX)))
    }

    fn edit(&mut self, edit: &Edit<'_>) {
        for op in self.0.splice_ops(edit.at..edit.at + edit.removed, edit.inserted.chars()).unwrap() {
            black_box(&self.0.apply(&mut self.1, op).unwrap());
        }
    }

    fn save(&mut self) -> Vec<u8> {
        self.0.save().unwrap()
    }

    fn load(saved: &[u8]) -> Self {
        Self(Crdt::from_saved(saved).unwrap(), Replica::new(NodeId(2), Epoch(u64::MAX)))
    }

    fn read(&self) -> String {
        self.0.iter().collect()
    }

    fn catch_up(&mut self, edit: &Edit<'_>) -> Vec<u8> {
        let base = self.0.seen().clone();
        self.edit(edit);
        quorate::wire::Encoding::Postcard.encode(&self.0.patch(&base)).unwrap()
    }
}

struct Automerge(AutoCommit, ObjId);

impl Library for Automerge {
    fn new() -> Self {
        let mut doc = AutoCommit::new();
        let text = doc.put_object(ROOT, "text", ObjType::Text).unwrap();
        Self(doc, text)
    }

    fn edit(&mut self, edit: &Edit<'_>) {
        self.0.splice_text(&self.1, edit.at, edit.removed.cast_signed(), edit.inserted).unwrap();
        self.0.commit();
    }

    fn save(&mut self) -> Vec<u8> {
        self.0.save()
    }

    fn load(saved: &[u8]) -> Self {
        let doc = AutoCommit::load(saved).unwrap();
        let text = doc.get(ROOT, "text").unwrap().unwrap().1;
        Self(doc, text)
    }

    fn read(&self) -> String {
        self.0.text(&self.1).unwrap()
    }

    fn catch_up(&mut self, edit: &Edit<'_>) -> Vec<u8> {
        let base = self.0.get_heads();
        self.edit(edit);
        self.0.save_after(&base)
    }
}

struct Loro(LoroDoc, LoroText);

impl Library for Loro {
    fn new() -> Self {
        let doc = LoroDoc::new();
        let text = doc.get_text("text");
        Self(doc, text)
    }

    fn edit(&mut self, edit: &Edit<'_>) {
        self.1.delete(edit.at, edit.removed).unwrap();
        self.1.insert(edit.at, edit.inserted).unwrap();
        self.0.commit();
    }

    fn save(&mut self) -> Vec<u8> {
        self.0.export(ExportMode::Snapshot).unwrap()
    }

    fn load(saved: &[u8]) -> Self {
        let loaded = Self::new();
        loaded.0.import(saved).unwrap();
        loaded
    }

    fn read(&self) -> String {
        self.1.to_string()
    }

    fn catch_up(&mut self, edit: &Edit<'_>) -> Vec<u8> {
        let base = self.0.oplog_vv();
        self.edit(edit);
        self.0.export(ExportMode::updates(&base)).unwrap()
    }
}

fn millis(work: impl FnOnce()) -> f64 {
    cpu_time(work).as_secs_f64() * 1e3
}

/// The measurements in the order of [`LINES`].
fn round<L: Library>(edits: &[Edit<'_>], expected: &str) -> [f64; LINES.len()] {
    let mut text = L::new();
    let (replay, heap) = allocations::count(|| millis(|| edits.iter().for_each(|edit| text.edit(edit))));
    let mut saved = Vec::new();
    let save = millis(|| saved = text.save());
    let load = millis(|| assert!(L::load(&saved).read() == expected, "the text differs from the trace"));
    let load_and_edit = millis(|| {
        let mut loaded = L::load(&saved);
        loaded.edit(&KEYSTROKE);
        black_box(loaded.read());
    });
    let patch = text.catch_up(&KEYSTROKE);
    let save_again = millis(|| drop(black_box(text.save())));
    let (heap, saved) = (heap.retained as f64 / 1e6, saved.len() as f64 / 1e3);
    [replay, heap, save, save_again, saved, load, load_and_edit, patch.len() as f64]
}

/// The edits of a trace, and its final text.
fn parse(trace: &Value) -> Option<(Vec<Edit<'_>>, &str)> {
    let number = |value: &Value| usize::try_from(value.as_u64()?).ok();
    let mut edits = Vec::new();
    for transaction in trace["txns"].as_array()? {
        for patch in transaction["patches"].as_array()? {
            edits.push(Edit {
                at: number(&patch[0])?,
                removed: number(&patch[1])?,
                inserted: patch[2].as_str()?,
            });
        }
    }
    Some((edits, trace["endContent"].as_str()?))
}

fn compare(path: &Path, libraries: &[(&str, Round)]) -> Result<(), Box<dyn Error>> {
    let name = path.file_stem().unwrap_or_default().to_string_lossy();
    let trace: Value = serde_json::from_slice(&std::fs::read(path)?)?;
    if trace["kind"] == "concurrent" {
        println!("{name}: skipped, because it is concurrent");
        return Ok(());
    }
    let (edits, expected) = parse(&trace).ok_or("this is no editing trace")?;
    let mut best = vec![[f64::MAX; LINES.len()]; libraries.len()];
    for _ in 0..ROUNDS {
        for (best, (_, run)) in best.iter_mut().zip(libraries) {
            best.iter_mut().zip(run(&edits, expected)).for_each(|(best, value)| *best = best.min(value));
        }
    }
    print!("{name:<30}");
    libraries.iter().for_each(|(library, _)| print!(" {library:>12}"));
    println!(" {:>14}", "quorate / loro");
    for (at, line) in LINES.iter().enumerate() {
        print!("{line:<30}");
        best.iter().for_each(|round| print!(" {:>12.1}", round[at]));
        println!(" {:>14.2}", best[0][at] / best[libraries.len() - 1][at]);
    }
    Ok(())
}

fn main() -> Result<(), Box<dyn Error>> {
    let folder = std::env::args().nth(1).ok_or(USAGE)?;
    let mut libraries: Vec<(&str, Round)> =
        vec![("quorate", round::<Quorate>), ("automerge", round::<Automerge>), ("loro", round::<Loro>)];
    match std::env::args().nth(2).as_deref() {
        None => {}
        Some("--no-automerge") => libraries.retain(|(library, _)| *library != "automerge"),
        Some(_) => return Err(USAGE.into()),
    }
    let files = std::fs::read_dir(&folder).map_err(|error| format!("{folder}: {error}"))?;
    let mut paths = files.map(|file| file.map(|file| file.path())).collect::<Result<Vec<_>, _>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    paths.sort();
    if paths.is_empty() {
        return Err(format!("{folder} has no .json file: unpack the traces with gunzip").into());
    }
    for path in paths {
        compare(&path, &libraries).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(())
}
