//! The file of a mutant: one small TOML file for each bug.
//!
//! `PROTOCOL/NAME.toml`:
//!
//! ```toml
//! name = "vote-not-durable"                  # the file name
//! source = "Ongaro and Ousterhout 2014, figure 2"   # paper and section, issue, or code
//! why = "A voter that forgets its vote in a crash votes again in the same term."
//! expect = ["at most one vote per term, across crashes"]  # one of these properties must be violated
//! world = ["one-term"]                       # optional: the worlds to check, the most likely first; default: all
//! engine = "stateright"                      # optional: the engine of the exhaustive checks; default: "builtin"
//! search_misses = "why"                      # optional: why no world finds it; the simulator must then find it
//! simulator_expect = ["the protocol heals once the faults end"]   # optional: also accepted from the simulator
//!
//! [[edit]]                                   # several edits are planted together
//! file = "src/core/raft/election.rs"              # relative to the root of the workspace
//! find = '''cx.send(from, Message::RequestVoteReply { term, granted, store });'''   # must occur exactly once
//! replace = '''@reached; cx.send_immediate(from, Message::RequestVoteReply { term, granted, store });'''
//! ```
//!
//! `@reached;` becomes a statement that records that the line was executed. If a mutant survives, that tells
//! you whether a property is missing or the worlds are too small, so add it wherever possible. It does not
//! work in a `const fn`, and needs a block where an expression is expected: `{ @reached; true }`.
//!
//! The search must find each mutant, unless the file sets `search_misses`. `expect` names every property that
//! may be violated first. `grade.rs` defines these rules and the outcomes.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::super::Engine;

/// The marker in a replacement. It becomes a statement that records that its line was executed.
pub(super) const TOKEN: &str = "@reached;";

/// The content of a mutant's file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Spec {
    /// The mutant's name, equal to the file's.
    pub(crate) name: String,
    /// The paper, issue or code that the mutant comes from.
    pub(crate) source: String,
    /// How the edit breaks the protocol.
    pub(crate) why: String,
    /// The properties of which one must be violated.
    #[serde(default)]
    pub(crate) expect: Vec<String>,
    /// Further properties that may be violated first in a simulation, which also tests healing and much longer runs.
    #[serde(default)]
    pub(crate) simulator_expect: Vec<String>,
    /// Why no exhaustive check finds the mutant. The simulator then runs by default, and must find it.
    pub(crate) search_misses: Option<String>,
    /// Why the simulator does not find the mutant. This excuses a miss in a run without the search, such as
    /// one with `--explorers simulate`. A mutant that the search kills needs no such excuse.
    pub(crate) simulator_misses: Option<String>,
    /// The worlds to run, the likeliest to kill the mutant first; all worlds of the protocol if empty.
    #[serde(default)]
    pub(crate) world: Vec<String>,
    /// The engine of the exhaustive checks; the built-in search if not set.
    pub(crate) engine: Option<Engine>,
    /// The claimed outcome.
    #[serde(default)]
    pub(crate) expected_outcome: Claim,
    /// Why no property is violated, or why the mutant does not apply.
    pub(crate) argument: Option<String>,
    /// The edits, all applied together.
    #[serde(default)]
    pub(crate) edit: Vec<Edit>,
}

/// The outcome that a mutant's file claims.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Claim {
    /// An expected property is violated.
    #[default]
    Killed,
    /// The edit is not really a bug, as the file's `argument` explains. If there is an edit, we still apply
    /// it, to confirm that it violates nothing.
    Equivalent,
    /// The bug cannot be written for this code, as the file's `argument` explains.
    Inapplicable,
}

/// One edit of one file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Edit {
    /// The file, relative to the workspace's root.
    pub(crate) file: PathBuf,
    /// The text to replace. It must occur exactly once.
    pub(crate) find: String,
    /// The replacement; `@reached;` marks a line, to record that it is executed.
    pub(crate) replace: String,
}

/// A mutant of a protocol.
#[derive(Clone, Debug)]
pub(crate) struct Mutant {
    /// The protocol.
    pub(crate) protocol: String,
    /// The content of its file.
    pub(crate) spec: Spec,
}

impl Spec {
    /// What the mutant must violate, in a few words, for the `list` command.
    pub(crate) fn claim(&self) -> String {
        match self.expected_outcome {
            Claim::Killed if self.expect.is_empty() => self.simulator_expect.join(" or "),
            Claim::Killed => self.expect.join(" or "),
            Claim::Equivalent => "none: equivalent".to_owned(),
            Claim::Inapplicable => "none: inapplicable".to_owned(),
        }
    }

    /// Whether any edit contains `@reached;`, so that we can tell whether the edited line was executed.
    pub(crate) fn is_marked(&self) -> bool {
        self.edit.iter().any(|edit| edit.replace.contains(TOKEN))
    }

    /// Whether the file sets any of the keys that apply to only the search or only the simulator.
    fn has_explorer_claims(&self) -> bool {
        !self.simulator_expect.is_empty() || self.search_misses.is_some() || self.simulator_misses.is_some()
    }

    /// Reads and validates a file.
    fn read(file: &Path) -> Result<Self, String> {
        let text = fs::read_to_string(file).map_err(|error| error.to_string())?;
        let spec: Self = toml::from_str(&text).map_err(|error| error.to_string())?;
        if file.file_stem().is_none_or(|stem| stem != spec.name.as_str()) {
            return Err(format!("its name is `{}`: name the file {}.toml", spec.name, spec.name));
        }
        let blank = |argument: &Option<String>| argument.as_ref().is_some_and(|text| text.trim().is_empty());
        if blank(&spec.search_misses) || blank(&spec.simulator_misses) {
            return Err("`search_misses` or `simulator_misses` is empty: it needs a reason".into());
        }
        if spec.search_misses.is_some() && spec.simulator_misses.is_some() {
            return Err("both explorers are claimed to miss it: then it is equivalent or inapplicable".into());
        }
        let argued = spec.argument.as_ref().is_some_and(|argument| !argument.trim().is_empty());
        match spec.expected_outcome {
            Claim::Killed if spec.expect.is_empty() && spec.simulator_expect.is_empty() => {
                Err("neither `expect` nor `simulator_expect` names a property that must be violated".into())
            }
            Claim::Equivalent | Claim::Inapplicable if spec.has_explorer_claims() => {
                Err("a mutant that is not to be killed must not set `simulator_expect` or `*_misses`".into())
            }
            Claim::Killed if spec.edit.is_empty() => Err("it has no [[edit]]: nothing to plant".into()),
            Claim::Equivalent | Claim::Inapplicable if !argued => {
                Err("an outcome other than killed needs an `argument`".into())
            }
            Claim::Killed | Claim::Equivalent | Claim::Inapplicable => Ok(spec),
        }
    }
}

/// Loads all mutants of the known protocols from `folder`, ordered by protocol and name.
///
/// `is_complete` says that `protocols` lists every protocol. A folder for any other name is then an error,
/// because its mutants would silently never run.
pub(crate) fn load(folder: &Path, protocols: &[&str], is_complete: bool) -> Result<Vec<Mutant>, String> {
    let unreadable = |error: std::io::Error| format!("{} cannot be read: {error}", folder.display());
    let mut mutants = Vec::new();
    for entry in fs::read_dir(folder).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let is_known = protocols.contains(&name.as_str());
        if !path.is_dir() || !(is_known || is_complete) {
            continue;
        }
        if !is_known {
            let known = protocols.join(", ");
            return Err(format!("{} belongs to no protocol; there are: {known}", path.display()));
        }
        for file in fs::read_dir(&path).map_err(unreadable)? {
            let file = file.map_err(unreadable)?.path();
            if file.extension().is_some_and(|extension| extension == "toml") {
                let spec = Spec::read(&file).map_err(|error| format!("{}: {error}", file.display()))?;
                mutants.push(Mutant { protocol: name.clone(), spec });
            }
        }
    }
    // Order protocols as in the registry, not as in the file system.
    let place = |mutant: &Mutant| protocols.iter().position(|protocol| *protocol == mutant.protocol);
    mutants.sort_by(|a, b| (place(a), &a.spec.name).cmp(&(place(b), &b.spec.name)));
    Ok(mutants)
}
