//! State coverage of an exploration: which inputs each phase of a machine received, which transitions happened,
//! which outcomes applications were notified of, and whether the premise of each property was ever met.
//!
//! A check can hold vacuously, for example because no candidate ever received an `AppendEntries` of its own
//! term. So reports list everything in a protocol's [`Vocabulary`] that was never covered, and a property can
//! name its premise ([`Property::with_premise`](crate::spec::Property::with_premise)).
//!
//! Every step taken during the exploration is counted, once for each world in which it was taken, even if a
//! bound then withheld its result.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use foldhash::fast::FixedState;
use serde::Serialize;
use smallvec::SmallVec;

use crate::basics::Remarks;
use crate::spec::{Event, Spec};
use quorate::ledger::{Output, OutputOf};

/// The machine receives `Start`.
pub const START: &str = "start";
/// The machine receives the entries that it had asked to read back.
pub const LOADED: &str = "entries read back";
/// A record becomes durable. The machine receives no input, but the effects that wait for the record leave the
/// node.
pub const FLUSHED: &str = "a record is durable";
/// The node crashes and restarts.
pub const CRASHED: &str = "a crash";
/// An outcome: recovery refuses to start a node with the wrong disk after an operator's mistake. Counted only
/// if the vocabulary contains it.
pub const START_REFUSED: &str = "refused: a wrong start";
/// The label of a value that the vocabulary should list but does not. Reports show it as an error.
pub const UNLISTED: &str = "unlisted";

/// A group of labels, for example of the inputs that only coordinators receive.
pub type Labels = &'static [&'static str];

/// Defines a function that returns the label of a value, and the list of its labels. Each label is written once, next
/// to its pattern. The function returns `None` for a value that matches no pattern.
///
/// ```
/// quorate_check::labels! {
///     SIZES = fn size(bytes: usize) {
///         0 => "empty",
///         1..=100 => "small",
///     }
/// }
/// assert_eq!(SIZES, ["empty", "small"]);
/// assert_eq!((size(7), size(101)), (Some("small"), None));
/// ```
#[macro_export]
macro_rules! labels {
    ($list:ident = $visible:vis fn $name:ident$(<$generic:ident>)?($value:ident: $type:ty) {
        $($pattern:pat => $label:expr,)+
    }) => {
        const $list: $crate::coverage::Labels = &[$($label),+];

        $visible fn $name$(<$generic>)?($value: $type) -> Option<&'static str> {
            match $value {
                $($pattern => Some($label),)+
                #[allow(unreachable_patterns, reason = "the patterns may be exhaustive")]
                _ => None,
            }
        }
    };
}

/// The names that a protocol's coverage uses. Lists everything that exists, so that reports can show what was
/// not covered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Vocabulary {
    /// The phases of a machine ([`Spec::phase`]).
    pub phases: &'static [Labels],
    /// The kinds of inputs ([`Spec::input`]), [`START`],
    /// [`LOADED`], [`FLUSHED`] and [`CRASHED`] among them.
    pub inputs: &'static [Labels],
    /// The transitions between phases that a machine can make in one event.
    pub transitions: &'static [(&'static str, &'static str)],
    /// The notices to applications that are worth counting, above all refusals
    /// ([`Spec::outcome`]).
    pub outcomes: &'static [Labels],
    /// Phases, inputs that none of them can receive, and the reason.
    pub impossible: &'static [(Labels, Labels, &'static str)],
    /// Outcomes that cannot occur in any world of correct nodes, with the reason.
    pub impossible_outcomes: &'static [(Labels, &'static str)],
}

impl Vocabulary {
    /// The pairs of a phase and an input that can occur.
    pub fn possible_inputs(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let phases = || self.phases.iter().copied().flatten().copied();
        let inputs = self.inputs.iter().copied().flatten();
        let pairs = inputs.flat_map(move |input| phases().map(move |phase| (phase, *input)));
        pairs.filter(|(phase, input)| self.impossibility_reason(phase, input).is_none())
    }

    /// The outcomes that can occur.
    pub fn possible_outcomes(&self) -> impl Iterator<Item = &'static str> {
        let outcomes = self.outcomes.iter().copied().flatten().copied();
        outcomes.filter(|outcome| self.impossible_outcome_reason(outcome).is_none())
    }

    /// Why a machine in `phase` cannot receive `input`, if it cannot.
    #[must_use]
    pub fn impossibility_reason(&self, phase: &str, input: &str) -> Option<&'static str> {
        let mut groups = self.impossible.iter();
        let group = groups.find(|(phases, inputs, _)| phases.contains(&phase) && inputs.contains(&input));
        group.map(|(.., reason)| *reason)
    }

    /// Why no world of correct nodes has this outcome, if none has.
    #[must_use]
    pub fn impossible_outcome_reason(&self, outcome: &str) -> Option<&'static str> {
        let group = self.impossible_outcomes.iter().find(|(outcomes, _)| outcomes.contains(&outcome));
        group.map(|(_, reason)| *reason)
    }
}

/// A machine in one phase received an input, and was in phase `to` afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[non_exhaustive]
pub struct PhaseTransition {
    /// The phase before.
    pub phase: &'static str,
    /// The kind of input.
    pub input: &'static str,
    /// The phase after.
    pub to: &'static str,
}

impl PhaseTransition {
    /// The transition from `phase` to `to` by `input`.
    #[must_use]
    pub const fn new(phase: &'static str, input: &'static str, to: &'static str) -> Self {
        Self { phase, input, to }
    }
}

/// What an exploration covered, and how often.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Coverage {
    /// Everything that could be covered.
    pub vocabulary: Vocabulary,
    /// How often each input led from one phase to another.
    pub phase_transitions: BTreeMap<PhaseTransition, u64>,
    /// How often applications were notified of each outcome.
    pub outcomes: BTreeMap<&'static str, u64>,
    /// In how many simulated runs each pair of features was in use at the same moment; 0 for a pair that never met.
    pub feature_pairs: BTreeMap<(&'static str, &'static str), u64>,
    pub(crate) remarks: Remarks,
}

impl Coverage {
    /// Empty coverage.
    #[must_use]
    pub const fn new(vocabulary: Vocabulary) -> Self {
        Self {
            vocabulary,
            phase_transitions: BTreeMap::new(),
            outcomes: BTreeMap::new(),
            feature_pairs: BTreeMap::new(),
            remarks: Remarks::NONE,
        }
    }

    /// Whether the protocol defines a vocabulary.
    #[must_use]
    pub const fn has_vocabulary(&self) -> bool {
        !self.vocabulary.phases.is_empty()
    }

    /// Whether the protocol defines no vocabulary.
    #[must_use]
    pub const fn has_no_vocabulary(&self) -> bool {
        !self.has_vocabulary()
    }

    /// Adds the counts of `other`.
    pub fn merge(&mut self, other: &Self) {
        if !self.has_vocabulary() {
            self.vocabulary = other.vocabulary;
        }
        for (meeting, times) in &other.phase_transitions {
            *self.phase_transitions.entry(*meeting).or_default() += times;
        }
        for (pair, runs) in &other.feature_pairs {
            *self.feature_pairs.entry(*pair).or_default() += runs;
        }
        for (outcome, times) in &other.outcomes {
            *self.outcomes.entry(outcome).or_default() += times;
        }
    }

    /// How often a machine in `phase` received `input`.
    #[must_use]
    pub fn input_count(&self, phase: &str, input: &str) -> u64 {
        let same = |meeting: &PhaseTransition| meeting.phase == phase && meeting.input == input;
        self.phase_transitions.iter().filter(|(meeting, _)| same(meeting)).map(|(_, times)| times).sum()
    }

    /// How often a machine went from one phase to another.
    #[must_use]
    pub fn transition_count(&self, from: &str, to: &str) -> u64 {
        let same = |meeting: &PhaseTransition| meeting.phase == from && meeting.to == to;
        self.phase_transitions.iter().filter(|(meeting, _)| same(meeting)).map(|(_, times)| times).sum()
    }

    /// The pairs of a phase and an input that are possible but did not occur.
    #[must_use]
    pub fn uncovered_inputs(&self) -> Vec<(&'static str, &'static str)> {
        let met: BTreeSet<_> =
            self.phase_transitions.keys().map(|meeting| (meeting.phase, meeting.input)).collect();
        self.vocabulary.possible_inputs().filter(|pair| !met.contains(pair)).collect()
    }

    /// The transitions that are possible but did not occur.
    #[must_use]
    pub fn uncovered_transitions(&self) -> Vec<(&'static str, &'static str)> {
        let taken: BTreeSet<_> =
            self.phase_transitions.keys().map(|meeting| (meeting.phase, meeting.to)).collect();
        self.vocabulary.transitions.iter().filter(|pair| !taken.contains(pair)).copied().collect()
    }

    /// The outcomes that are possible but did not occur.
    #[must_use]
    pub fn uncovered_outcomes(&self) -> Vec<&'static str> {
        let told = |outcome: &&str| self.outcomes.contains_key(outcome);
        self.vocabulary.possible_outcomes().filter(|outcome| !told(outcome)).collect()
    }

    /// Everything that occurred although the vocabulary does not contain it or calls it impossible. If there is
    /// anything, the vocabulary is wrong.
    #[must_use]
    pub fn vocabulary_errors(&self) -> Vec<String> {
        if !self.has_vocabulary() {
            return Vec::new();
        }
        let words = &self.vocabulary;
        let contains = |groups: &[Labels], label: &str| groups.iter().any(|group| group.contains(&label));
        let mut all = BTreeSet::new();
        for PhaseTransition { phase, input, to } in self.phase_transitions.keys() {
            if !contains(words.phases, phase) || !contains(words.inputs, input) {
                all.insert(format!("{input} at {phase}: not in the vocabulary"));
            } else if let Some(why) = words.impossibility_reason(phase, input) {
                all.insert(format!("{input} at {phase}: argued to be impossible ({why})"));
            }
            // A crash may lead to any phase, because the machine reverts to its durable state. So the
            // vocabulary need not list transitions by a crash.
            if phase != to && *input != CRASHED && !words.transitions.contains(&(*phase, *to)) {
                all.insert(format!("from {phase} to {to} by {input}: not in the vocabulary"));
            }
        }
        for outcome in self.outcomes.keys() {
            if !contains(words.outcomes, outcome) {
                all.insert(format!("{outcome}: not in the vocabulary"));
            } else if let Some(why) = words.impossible_outcome_reason(outcome) {
                all.insert(format!("{outcome}: argued to be impossible ({why})"));
            }
        }
        all.into_iter().collect()
    }
}

/// The format of result files: the vocabulary, the counts, and what was not covered.
impl Serialize for Coverage {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Times {
            #[serde(flatten)]
            transition: PhaseTransition,
            times: u64,
        }
        #[derive(Serialize)]
        struct Document<'a> {
            vocabulary: Vocabulary,
            phase_transitions: Vec<Times>,
            outcomes: &'a BTreeMap<&'static str, u64>,
            uncovered_inputs: Vec<(&'static str, &'static str)>,
            uncovered_transitions: Vec<(&'static str, &'static str)>,
            uncovered_outcomes: Vec<&'static str>,
            vocabulary_errors: Vec<String>,
        }
        let times =
            |(meeting, times): (&PhaseTransition, &u64)| Times { transition: *meeting, times: *times };
        let document = Document {
            vocabulary: self.vocabulary,
            phase_transitions: self.phase_transitions.iter().map(times).collect(),
            outcomes: &self.outcomes,
            uncovered_inputs: self.uncovered_inputs(),
            uncovered_transitions: self.uncovered_transitions(),
            uncovered_outcomes: self.uncovered_outcomes(),
            vocabulary_errors: self.vocabulary_errors(),
        };
        document.serialize(serializer)
    }
}

/// The counters that one event of a node increments, by their numbers in a [`CoverageCounter`].
pub(crate) type CounterIds = SmallVec<u32, 2>;

/// What a coverage counter counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Countable {
    Transition(PhaseTransition),
    Outcome(&'static str),
}

/// Flags that record whether any step so far did certain things. `gaps.rs` uses them to detect a world that
/// leaves out behaviour of its machines.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StepFacts {
    /// A step changed its machine, or had an effect other than setting or cancelling a timer. The initial
    /// `Start` step does not count.
    pub(crate) has_progress: bool,
    pub(crate) has_read_clock: bool,
    /// A step ran while its node's clock was past zero.
    pub(crate) has_moved_clock: bool,
    pub(crate) has_unknown_receiver: bool,
    /// A step was withheld because it alone sends more messages than `Limits::in_flight` allows.
    pub(crate) is_oversized: bool,
    /// A step or a recovery had another result when it was run again.
    pub(crate) is_impure: bool,
    /// `Machine::for_peer` changes a message for a peer without capabilities.
    pub(crate) adapts_to_peers: bool,
    pub(crate) has_loaded: bool,
    /// A request was of the variant that `Machine::space_request` returns.
    pub(crate) has_reported_space: bool,
    /// A request was of the variant that `Machine::damage_request` returns.
    pub(crate) has_reported_damage: bool,
    pub(crate) offers_wrong_start: bool,
    /// A bound withheld the first start of a node, or an action of the prologue.
    pub(crate) has_bounded_start: bool,
    /// The prologue is too long, or has an impossible action.
    pub(crate) has_cut_prologue: bool,
    /// A crash that the limits allow could separate two outputs of a `Start` step.
    pub(crate) has_separable_start: bool,
}

impl StepFacts {
    pub(crate) const fn add(&mut self, other: Self) {
        self.has_progress |= other.has_progress;
        self.has_read_clock |= other.has_read_clock;
        self.has_moved_clock |= other.has_moved_clock;
        self.has_unknown_receiver |= other.has_unknown_receiver;
        self.is_oversized |= other.is_oversized;
        self.is_impure |= other.is_impure;
        self.adapts_to_peers |= other.adapts_to_peers;
        self.has_loaded |= other.has_loaded;
        self.has_reported_space |= other.has_reported_space;
        self.has_reported_damage |= other.has_reported_damage;
        self.offers_wrong_start |= other.offers_wrong_start;
        self.has_bounded_start |= other.has_bounded_start;
        self.has_cut_prologue |= other.has_cut_prologue;
        self.has_separable_start |= other.has_separable_start;
    }
}

/// The coverage counters of one worker thread.
#[derive(Debug, Default)]
pub(crate) struct CoverageCounter {
    ids: HashMap<Countable, u32, FixedState>,
    counters: Vec<(Countable, u64)>,
    /// For each property, in order: whether its premise was met.
    pub(crate) premises_met: Vec<bool>,
    pub(crate) step_facts: StepFacts,
    pub(crate) computed_steps: usize,
}

impl CoverageCounter {
    /// Looks up the coverage counters to increment for `event`: one for the machine's phase transition, and
    /// one for each notice that the vocabulary counts as an outcome.
    pub(crate) fn counter_ids<S: Spec>(
        &mut self,
        spec: &S,
        event: &Event<'_, S>,
        (before, after): (&S::Machine, &S::Machine),
        outputs: impl Iterator<Item = impl std::borrow::Borrow<OutputOf<S::Machine>>>,
    ) -> CounterIds {
        let input = spec.input(before, event);
        let meeting = PhaseTransition { phase: spec.phase(before), input, to: spec.phase(after) };
        let mut met = CounterIds::new();
        met.push(self.counter_id(Countable::Transition(meeting)));
        for output in outputs {
            if let Output::Notify(notice) = output.borrow()
                && let Some(outcome) = spec.outcome(notice)
            {
                met.push(self.counter_id(Countable::Outcome(outcome)));
            }
        }
        met
    }

    /// Adds the counter for `START_REFUSED` to `met`, if the vocabulary lists that outcome.
    pub(crate) fn add_refused_start(&mut self, vocabulary: &Vocabulary, met: &mut CounterIds) {
        if vocabulary.outcomes.iter().any(|group| group.contains(&START_REFUSED)) {
            met.push(self.counter_id(Countable::Outcome(START_REFUSED)));
        }
    }

    fn counter_id(&mut self, what: Countable) -> u32 {
        let counted = &mut self.counters;
        *self.ids.entry(what).or_insert_with(|| {
            counted.push((what, 0));
            u32::try_from(counted.len() - 1).unwrap_or(u32::MAX)
        })
    }

    /// Increments the counters in `met`.
    pub(crate) fn count(&mut self, met: &CounterIds) {
        for number in met {
            if let Some((_, times)) = self.counters.get_mut(*number as usize) {
                *times += 1;
            }
        }
    }

    /// Adds these counts to `coverage`.
    pub(crate) fn add_to(&self, coverage: &mut Coverage) {
        for (what, times) in self.counters.iter().filter(|(_, times)| *times > 0) {
            match what {
                Countable::Transition(meeting) => {
                    *coverage.phase_transitions.entry(*meeting).or_default() += times;
                }
                Countable::Outcome(outcome) => *coverage.outcomes.entry(outcome).or_default() += times,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORDS: Vocabulary = Vocabulary {
        phases: &[&["asleep", "awake"]],
        inputs: &[&["bell", "tea"]],
        transitions: &[("asleep", "awake"), ("awake", "asleep")],
        outcomes: &[&["no tea left", "no cup"]],
        impossible: &[(&["asleep"], &["tea"], "nobody drinks while asleep")],
        impossible_outcomes: &[(&["no cup"], "cups abound")],
    };

    fn coverage(meetings: &[(&'static str, &'static str, &'static str)]) -> Coverage {
        let mut coverage = Coverage::new(WORDS);
        for (phase, input, to) in meetings {
            *coverage.phase_transitions.entry(PhaseTransition { phase, input, to }).or_default() += 1;
        }
        coverage
    }

    #[test]
    fn uncovered_pairs_are_listed_unless_argued_impossible() {
        let coverage = coverage(&[("asleep", "bell", "awake"), ("awake", "bell", "awake")]);
        assert_eq!(coverage.uncovered_inputs(), [("awake", "tea")]);
        assert_eq!(coverage.uncovered_transitions(), [("awake", "asleep")]);
        assert_eq!(coverage.uncovered_outcomes(), ["no tea left"]);
        assert_eq!(coverage.vocabulary_errors(), Vec::<String>::new());
    }

    #[test]
    fn a_covered_pair_that_was_argued_impossible_is_an_error() {
        let mut coverage = coverage(&[("asleep", "tea", "asleep"), ("awake", "bell", "asleep")]);
        coverage.outcomes.insert("no cup", 1);
        coverage.phase_transitions.insert(PhaseTransition { phase: "awake", input: "rain", to: "awake" }, 1);
        let surprises = coverage.vocabulary_errors();
        assert_eq!(surprises.len(), 3, "{surprises:?}");
        assert!(surprises.iter().any(|surprise| surprise.contains("nobody drinks")));
        assert!(surprises.iter().any(|surprise| surprise.contains("cups abound")));
        assert!(surprises.iter().any(|surprise| surprise.contains("rain")));
    }

    #[test]
    fn counts_of_several_worlds_add_up() {
        let mut sum = Coverage::default();
        sum.merge(&coverage(&[("asleep", "bell", "awake")]));
        sum.merge(&coverage(&[("asleep", "bell", "awake"), ("asleep", "bell", "asleep")]));
        assert_eq!(sum.input_count("asleep", "bell"), 3);
        assert_eq!(sum.transition_count("asleep", "awake"), 2);
        assert_eq!(sum.vocabulary, WORDS);
    }
}
