//! Random walks through a world. Each action is picked by a number, which can come from proptest, a fuzzer or a
//! file.
//!
//! A walk goes far beyond the bounds of an exhaustive search. It checks every safety property after every action.
//! The spec's own bounds still apply, and so do its limits. Each bound that withholds an action is printed once per process.

use crate::basics;
use crate::erased::AnyRules;
use crate::hash::fingerprint;
use crate::replay::{Trace, TraceOf};
use crate::scope_summary::ScopeSummary;
use crate::spec::Spec;
use crate::world::{
    Action, ActionOf, Refused, Rules, TOO_WIDE, WALK_SCRIPTS_MAX, Withheld, World, count_withheld, draws_from,
};

/// How often each kind of action is picked, out of [`WEIGHTS_TOTAL`]. Actions that make progress are frequent,
/// faults are rare. If a kind has no possible action, its share goes to the next kind that has one. So timers
/// expire mostly in worlds where little else can happen.
const WEIGHTS: [(Kind, u16); 9] = [
    (Kind::Inbox, 20),
    (Kind::Request, 10),
    (Kind::Duplicate, 4),
    (Kind::Flush, 32),
    (Kind::Deliver, 52),
    (Kind::Fire, 3),
    (Kind::Crash, 2),
    (Kind::Tick, 1),
    (Kind::Drop, 4),
];

/// The sum of all weights.
const WEIGHTS_TOTAL: u16 = 128;

/// How many different actions of one kind a 16-bit choice can select, once its low bits have selected the
/// kind.
const PICKABLE: usize = (1 << u16::BITS) / WEIGHTS_TOTAL as usize;

/// One choice in so many makes a crash interrupt the step that it picks, if that is possible.
const INTERRUPTION_PERIOD: usize = 31;

/// The largest number of actions that shrinking may execute in total.
const SHRINKING_ACTIONS: usize = 3_000_000;

/// The kinds of actions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Deliver,
    Flush,
    Inbox,
    Request,
    Fire,
    Drop,
    Duplicate,
    Crash,
    Tick,
}

const fn kind<M, T, R>(action: &Action<M, T, R>) -> Kind {
    match action {
        Action::Deliver(..) => Kind::Deliver,
        Action::Flush(_) => Kind::Flush,
        Action::Inbox(..) => Kind::Inbox,
        Action::Request(..) => Kind::Request,
        Action::Fire(..) => Kind::Fire,
        Action::Drop(_) => Kind::Drop,
        Action::Duplicate(..) => Kind::Duplicate,
        // Count a wrong start as a crash, because it begins with one.
        Action::Crash(..) | Action::WrongStart(..) => Kind::Crash,
        Action::Tick(..) => Kind::Tick,
    }
}

/// The action that `choice` picks: first its kind by weight (or the next kind that has a possible action), then
/// one action of that kind. `None` if no action is possible. Smaller choices pick more ordinary actions, so
/// that shrinking prefers them.
#[must_use]
pub fn pick<M, T, R>(actions: &[Action<M, T, R>], choice: u16) -> Option<&Action<M, T, R>> {
    let (mut weight, which) = (choice % WEIGHTS_TOTAL, usize::from(choice / WEIGHTS_TOTAL));
    let by_weight = WEIGHTS.iter().position(|(_, share)| {
        let here = weight < *share;
        weight = weight.saturating_sub(*share);
        here
    });
    let first = by_weight.unwrap_or(0);
    WEIGHTS.iter().cycle().skip(first).take(WEIGHTS.len()).find_map(|(wanted, _)| {
        let of_kind = || actions.iter().filter(|action| kind(action) == *wanted);
        let count = of_kind().count();
        of_kind().nth(which.checked_rem(count)?)
    })
}

/// The result of a random walk.
pub struct Walk<S: Spec> {
    /// The choices that were taken; each one picked an action.
    pub choices: Vec<u16>,
    /// The actions that happened, without those that a bound withheld.
    pub trace: TraceOf<S>,
    /// The property that was violated at the end.
    pub violated: Option<&'static str>,
    /// How many picked actions a bound withheld.
    pub withheld: usize,
    /// The last world.
    pub world: World<S>,
}

impl<S: Spec> Walk<S> {
    /// How many actions were taken.
    #[must_use]
    pub fn steps(&self) -> usize {
        self.trace.actions.len()
    }

    /// The violated property with a short trace, readable. `None` if no property was violated.
    #[must_use]
    pub fn report(&self, rules: &Rules<S>) -> Option<String> {
        let property = self.violated?;
        let rules = &rules.for_traces_of_walks();
        let lines = rules.render(&self.short_trace(rules, property));
        Some(violation_text(property, self.steps(), &lines))
    }

    /// Shrinks this walk to a short trace from the same initial world that also violates `property`. `rules`
    /// must come from [`Rules::for_traces_of_walks`].
    pub(crate) fn short_trace(&self, rules: &Rules<S>, property: &str) -> TraceOf<S> {
        let origin = self.trace.origin;
        let Some(start) = rules.initial_world(origin) else { return self.trace.clone() };
        let walk =
            |choices: &[u16]| walk_from(rules, origin, start.clone(), choices.iter().copied(), |_, _, _| {});
        let shrunk = shrink_choices(&walk, &self.choices, property);
        rules.minimise(&walk(&shrunk).trace, property)
    }
}

/// The failure message for a walk that violated `property` after `steps` actions. `lines` is the shrunk
/// trace.
pub(crate) fn violation_text(property: &str, steps: usize, lines: &[String]) -> String {
    format!(
        "\"{property}\" is violated after {steps} actions, and also after these {}:\n  {}",
        lines.len(),
        lines.join("\n  ")
    )
}

/// One choice for every two bytes.
pub(crate) fn choices_of(bytes: &[u8]) -> impl Iterator<Item = u16> {
    bytes.as_chunks().0.iter().copied().map(u16::from_le_bytes)
}

/// Walks from the first initial world. Every two bytes (little-endian) pick one action. Ends with the bytes or
/// at the first violation. [`fuzz::world`](crate::fuzz::world()) begins in the other initial worlds too.
///
/// # Panics
/// If the protocol has no initial world.
#[must_use]
pub fn walk<S: Spec>(rules: &Rules<S>, bytes: &[u8]) -> Walk<S> {
    walk_by(rules, choices_of(bytes), |_, _, _| {})
}

/// Walks from the first initial world. Each of `choices` picks one action. `visit` receives the world before
/// each action, the action, and the world after it.
///
/// # Panics
/// If the protocol has no initial world.
pub fn walk_by<S: Spec>(
    rules: &Rules<S>,
    choices: impl IntoIterator<Item = u16>,
    visit: impl FnMut(&World<S>, &ActionOf<S>, &World<S>),
) -> Walk<S> {
    let world = rules.first_start_of_walks().expect("the protocol has no initial world");
    let mut withheld = Withheld::new();
    let calm_choices = 0;
    let walk = walk_with_late_faults(rules, 0, world, choices, calm_choices, &mut withheld, visit);
    if walk.violated.is_none() {
        print_findings(rules, "walk", std::any::type_name::<S>(), walk.steps() as u64, &withheld);
    }
    walk
}

/// Prints what is new in the scope summary of `entry_point` for the `spec` of this name, after an input that has
/// passed with this number of `actions`.
pub(crate) fn print_findings(
    rules: &dyn AnyRules,
    entry_point: &'static str,
    spec: &'static str,
    actions: u64,
    withheld: &Withheld,
) {
    let summary = ScopeSummary::of_rules(rules, &[basics::Kind::Always], withheld);
    summary.print_once(entry_point, spec, &|| format!("an input holds for {actions} actions"));
}

/// As [`walk_by`], from `world`, which is the initial world with the index `origin`.
fn walk_from<S: Spec>(
    rules: &Rules<S>,
    origin: usize,
    world: World<S>,
    choices: impl IntoIterator<Item = u16>,
    visit: impl FnMut(&World<S>, &ActionOf<S>, &World<S>),
) -> Walk<S> {
    let calm_choices = 0;
    walk_with_late_faults(rules, origin, world, choices, calm_choices, &mut Withheld::new(), visit)
}

/// Like [`walk_from`], but ignores any crash or duplicate that one of the first `calm_choices` choices picks.
/// That saves those fault budgets for later in the walk. Counts in `withheld` the actions that a bound withholds.
pub(crate) fn walk_with_late_faults<S: Spec>(
    rules: &Rules<S>,
    origin: usize,
    world: World<S>,
    choices: impl IntoIterator<Item = u16>,
    calm_choices: usize,
    withheld: &mut Withheld,
    mut visit: impl FnMut(&World<S>, &ActionOf<S>, &World<S>),
) -> Walk<S> {
    let world = world.counting();
    let trace = Trace { origin, actions: Vec::new() };
    let violated = rules.violated(&world);
    let mut walk = Walk { choices: Vec::new(), trace, violated, withheld: 0, world };
    let mut actions = Vec::new();
    for (number, choice) in choices.into_iter().enumerate() {
        if walk.violated.is_some() {
            break;
        }
        actions.clear();
        rules.actions_of_walk(&walk.world, &mut actions, withheld);
        // A choice can select only among the first `PICKABLE` actions of a kind. If there may be more, rotate
        // the list by a pseudo-random amount. Otherwise the actions of the last nodes could never be picked.
        if actions.len() > PICKABLE {
            let first = fingerprint(&(choice, walk.steps())) % actions.len() as u64;
            actions.rotate_left(usize::try_from(first).unwrap_or(0));
        }
        let Some(mut action) = pick(&actions, choice).cloned() else { break };
        if number < calm_choices && matches!(kind(&action), Kind::Crash | Kind::Duplicate) {
            continue;
        }
        if action.choices() == TOO_WIDE {
            rules.fill_in_choices(&walk.world, &mut action, &mut draws_from(&(choice, walk.steps())));
        }
        if number >= calm_choices
            && usize::from(choice / WEIGHTS_TOTAL) % INTERRUPTION_PERIOD == INTERRUPTION_PERIOD - 1
        {
            action = interrupted(rules, &walk.world, action, choice);
        }
        let applied = rules.apply_keeping_names(&walk.world, &action);
        if let Err(Refused::Bound(bound)) = applied {
            count_withheld(withheld, bound);
        }
        let Ok(next) = applied else {
            walk.withheld += 1;
            continue;
        };
        visit(&walk.world, &action, &next);
        walk.violated = rules.violated(&next);
        walk.trace.actions.push(action);
        walk.choices.push(choice);
        walk.world = next;
    }
    walk
}

/// One of the crashes that can interrupt `step`, or else the step itself.
fn interrupted<S: Spec>(rules: &Rules<S>, world: &World<S>, step: ActionOf<S>, choice: u16) -> ActionOf<S> {
    let mut actions = vec![step];
    rules.add_interruptions(world, &mut actions, WALK_SCRIPTS_MAX);
    let mut draw = draws_from(&choice);
    let crashes = u32::try_from(actions.len() - 1).unwrap_or(u32::MAX);
    let mut action = actions.swap_remove(if crashes == 0 { 0 } else { 1 + draw(crashes) as usize });
    if action.choices() == TOO_WIDE {
        rules.fill_in_choices(world, &mut action, &mut draw);
    }
    action
}

/// Shrinks a walk by removing its `choices` (the numbers that pick actions) or making them smaller, as long
/// as `property` is still violated.
///
/// A choice can pick another action once earlier choices are removed. So this method finds reductions that are
/// impossible by removing actions from a trace. For example, it can remove a whole election: all later actions
/// still happen, only in an earlier term.
fn shrink_choices<S: Spec>(walk: &dyn Fn(&[u16]) -> Walk<S>, choices: &[u16], property: &str) -> Vec<u16> {
    let mut best = choices.to_vec();
    let mut actions_left = SHRINKING_ACTIONS;
    let mut attempt = |tried: &[u16]| {
        actions_left = actions_left.saturating_sub(tried.len());
        if actions_left == 0 {
            return None;
        }
        let walk = walk(tried);
        (walk.violated == Some(property)).then_some(walk.choices)
    };
    loop {
        let before = best.clone();
        let mut chunk = best.len().div_ceil(2).max(1);
        loop {
            let mut from = 0;
            while from < best.len() {
                let upto = (from + chunk).min(best.len());
                let tried = [&best[..from], &best[upto..]].concat();
                match attempt(&tried) {
                    Some(shorter) if shorter.len() < best.len() => best = shorter,
                    _ => from += chunk,
                }
            }
            if chunk == 1 {
                break;
            }
            chunk = chunk.div_ceil(2);
        }
        for at in 0..best.len() {
            for smaller in [0, best.get(at).map_or(0, |choice| choice % WEIGHTS_TOTAL)] {
                let mut tried = best.clone();
                match tried.get_mut(at) {
                    Some(choice) if smaller < *choice => *choice = smaller,
                    _ => continue,
                }
                if let Some(no_longer) = attempt(&tried)
                    && no_longer.len() <= best.len()
                {
                    best = no_longer;
                }
            }
        }
        if best == before || best.is_empty() {
            return best;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate::id::NodeId;

    type Plain = Action<u8, u8, u8>;

    #[test]
    fn the_weights_share_out_every_choice() {
        assert_eq!(WEIGHTS.iter().map(|(_, share)| share).sum::<u16>(), WEIGHTS_TOTAL);
    }

    #[test]
    fn each_kind_comes_as_often_as_its_weight_says() {
        let actions: [Plain; 3] = [
            Action::Flush(NodeId(0)),
            Action::Flush(NodeId(1)),
            Action::Crash(NodeId(0), crate::world::CrashPoint::after(0), Default::default()),
        ];
        let mut counts = [0_u32; 3];
        for choice in 0..=u16::MAX {
            let picked = pick(&actions, choice).unwrap();
            counts[actions.iter().position(|action| action == picked).unwrap()] += 1;
        }
        // The shares of deliveries and timers go to crashes, all others to flushes.
        let each = u32::from(u16::MAX / WEIGHTS_TOTAL) + 1;
        assert_eq!(counts[2], (52 + 3 + 2) * each);
        assert_eq!(counts[0] + counts[1], (20 + 10 + 4 + 32 + 1 + 4) * each);
        assert_eq!(counts[0], counts[1]);
    }

    #[test]
    fn where_nothing_can_happen_nothing_is_picked() {
        assert_eq!(pick(&[] as &[Plain], 77), None);
    }

    #[test]
    fn the_smallest_choice_is_the_most_ordinary_action() {
        let envelope = crate::network::Envelope { from: NodeId(0), to: NodeId(1), message: 3 };
        let deliver: Plain = Action::Deliver(envelope.clone(), Default::default());
        let actions =
            [Action::Drop(envelope), Action::Fire(NodeId(0), 0, Default::default()), deliver.clone()];
        assert_eq!(pick(&actions, 0), Some(&deliver));
    }
}
