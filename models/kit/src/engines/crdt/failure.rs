//! Turns a history that violates a rule into the failure of a test: a trace in words, and a drawing.

use std::sync::Arc;

use super::search::{CHANGES_MAX, deepen, model};
use super::tested::Tested;
use super::{Bounds, EFFECT, Explored, Replicated, Violation};
use crate::assertion::trace_text;
use crate::draw::{Delivery, Drawing, Lane, LocalKind, Row, RowKind};
use crate::engine::Progress;
use crate::report;

/// Explores all histories within `bounds`, and fails a test unless all rules hold. Otherwise prints the rules, the bounds and
/// the number of histories.
///
/// # Panics
/// If a rule is violated, no operation has an effect, or `bounds` has more than 16 changes. For a violation, the message has a
/// shortest history, what each replica sees, and the path of a drawing in the temporary directory.
#[track_caller]
pub fn assert_holds<R: Replicated>(subject: R, bounds: Bounds) {
    assert_search(bounds, |tested, progress| deepen(&subject, tested, bounds, progress));
}

/// As [`assert_holds`], with [`stateright`] as the engine. Each history is one of its states.
///
/// # Panics
/// As [`assert_holds`], and [near the end of memory](crate::check::RunOptions::max_memory_bytes).
#[track_caller]
pub fn assert_holds_with_stateright<R: Replicated>(subject: R, bounds: Bounds) {
    assert_search(bounds, |tested, progress| model::explore(subject, Arc::clone(tested), bounds, progress));
}

#[track_caller]
fn assert_search(
    bounds @ Bounds { changes, .. }: Bounds,
    search: impl FnOnce(&Arc<Tested>, &Progress) -> Result<Explored, Violation>,
) {
    assert!(
        changes <= CHANGES_MAX,
        "changes is {changes}, but a search holds at most {CHANGES_MAX}: lower it"
    );
    let tested = Arc::default();
    let explored = match Progress::printed(|progress| search(&tested, progress)) {
        Ok(explored) => explored,
        Err(violation) => panic!("{}", failure(violation)),
    };
    tested.print(bounds, explored);
}

fn failure(Violation { rule, difference, scene, .. }: Violation) -> String {
    if rule == EFFECT {
        return format!("NEVER REACHED: {rule}\n{difference}");
    }
    let steps = scene.changes.iter().map(SceneChange::text).collect();
    let trace = report::Violation { property: rule, steps, shortest: true, state: difference, file: None };
    format!("VIOLATED: {rule}{}", trace_text(&trace, Some(Ok(scene.drawing(rule)))))
}

/// A violating history, rendered as text for traces and drawings. It ends with an extra, observing replica
/// that receives the set of changes for which the rule fails.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Scene {
    pub(super) changes: Vec<SceneChange>,
    /// The numbers of the changes that the observing replica receives.
    pub(super) arrived: Vec<usize>,
    /// What readers of the observing replica see.
    pub(super) view: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SceneChange {
    pub(super) replica: u64,
    /// The numbers of the changes that the replica had seen when it made this one, counted from 0.
    pub(super) past: Vec<usize>,
    pub(super) op: String,
    /// What readers of the replica see afterwards.
    pub(super) view: String,
}

impl SceneChange {
    fn text(&self) -> String {
        let past: Vec<String> = self.past.iter().map(|number| (number + 1).to_string()).collect();
        let past = if past.is_empty() { "nothing".to_owned() } else { past.join(", ") };
        format!("replica {}, which has {past}: {}  [{}]", self.replica, self.op, self.view)
    }

    fn lane(&self) -> usize {
        usize::try_from(self.replica).unwrap_or(0)
    }
}

impl Scene {
    /// Draws the history with one lane per replica. A history does not record when deltas arrive, so we draw
    /// each arrival just before the first change that has seen it.
    fn drawing(&self, rule: &str) -> Drawing {
        let replicas = self.changes.iter().map(|change| change.lane() + 1).max().unwrap_or(0);
        let lane = |number| Lane { name: format!("replica {number}"), state: Vec::new() };
        let mut lanes: Vec<Lane> = (0..replicas).map(lane).collect();
        let mut rows = Rows { scene: self, rows: Vec::new(), sent: Vec::new(), arrived: Vec::new() };
        for change in &self.changes {
            rows.deliver(&change.past, change.lane());
            rows.make(change);
            lanes[change.lane()].state = vec![change.view.clone()];
        }
        rows.deliver(&self.arrived, replicas);
        lanes.push(Lane { name: "any replica".to_owned(), state: vec![self.view.clone()] });
        Drawing {
            title: "a history of changes".to_owned(),
            violated: Some(rule.to_owned()),
            lanes,
            rows: rows.rows,
            phases: Vec::new(),
            undelivered: Vec::new(),
            cycle: None,
        }
    }
}

/// The rows of a drawing so far.
struct Rows<'a> {
    scene: &'a Scene,
    rows: Vec<Row>,
    /// For each change, the number of rows before its delta was sent.
    sent: Vec<usize>,
    /// The deliveries drawn so far, as pairs of a change's number and the receiving lane.
    arrived: Vec<(usize, usize)>,
}

impl Rows<'_> {
    /// Draws the delivery to lane `to` of each of the `changes` that it does not have yet.
    fn deliver(&mut self, changes: &[usize], to: usize) {
        for &number in changes {
            let from = self.scene.changes[number].lane();
            if from == to || self.arrived.contains(&(number, to)) {
                continue;
            }
            self.arrived.push((number, to));
            let label = format!("delta of {}", number + 1);
            let sent = self.sent[number];
            self.push(
                label.clone(),
                RowKind::Message { from, to, sent, label, delivery: Delivery::Delivered },
            );
        }
    }

    fn make(&mut self, change: &SceneChange) {
        let label = vec![change.op.clone()];
        self.push(change.text(), RowKind::Local { lane: change.lane(), kind: LocalKind::Request, label });
        self.sent.push(self.rows.len());
    }

    /// Adds a row. It is labelled with the number of the change that is about to be made, so that it matches
    /// the trace text.
    fn push(&mut self, text: String, kind: RowKind) {
        self.rows.push(Row { step: self.sent.len() + 1, text, at_ns: None, kind });
    }
}
