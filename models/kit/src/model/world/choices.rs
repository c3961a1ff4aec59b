//! Finds the scripts of a step. A *script* lists the results of the step's calls to `cx.choose`. A search
//! enumerates all scripts, up to a limit. A random walk picks one at random if there are too many.

use std::hash::Hash;

use quorate::machine::InputOf;

use super::{Rules, Script};
use crate::hash::fingerprint;
use crate::node::Node;
use crate::panics::catch_panic;
use crate::spec::Spec;

/// Pseudo-properties that a search reports as violated when there are too many choices to enumerate. They do
/// not apply to random walks, and reports list them only when violated.
pub(crate) const SEARCH_LIMITS: [&str; 2] = [CHOICES_ARE_FEW, STARTS_ARE_FEW];
pub(crate) const STARTS_ARE_FEW: &str = "the choices of the first start have no more than 4096 combinations";
pub(crate) const CHOICES_ARE_FEW: &str = "the choices of a step have at most 65,536 results";
pub(super) const SEARCH_SCRIPTS_MAX: u32 = 1 << 16;
/// The maximum number of scripts per step that a random walk enumerates. A walk picks among only 512 actions
/// of each kind, so one step with many scripts would otherwise crowd out the other steps.
pub(crate) const WALK_SCRIPTS_MAX: u32 = 64;
/// A sentinel script meaning "too many scripts to enumerate". `choose` never returns `u32::MAX`, so it cannot
/// be a real script. Applying an action with it violates [`CHOICES_ARE_FEW`].
pub(crate) const TOO_WIDE: [u32; 1] = [u32::MAX];

impl<S: Spec> Rules<S> {
    /// Calls `each` with every script of choices that a step can follow, or with [`TOO_WIDE`] if there are more than `scripts_max`.
    /// If machines make no choices, calls it once with an empty script, without stepping the machine.
    pub(super) fn for_each_script(
        &self,
        node: &Node<S>,
        scripts_max: u32,
        input: impl Fn() -> InputOf<S::Machine>,
        mut each: impl FnMut(Script),
    ) {
        if !self.spec.makes_choices() {
            return each(Script::new());
        }
        let input = input();
        for script in all_scripts(scripts_max, &|script| self.choice_ranges(node, &input, script)) {
            each(script);
        }
    }

    /// Builds one script for the step by calling `draw` for each choice, with the number of alternatives.
    pub(super) fn drawn_script(
        &self,
        node: &Node<S>,
        input: &InputOf<S::Machine>,
        draw: &mut dyn FnMut(u32) -> u32,
    ) -> Script {
        let mut script = Script::new();
        // The number and the ranges of later choices can depend on earlier results, so we run the step again
        // after each one.
        while let Some(upto) = self.choice_ranges(node, input, &script).get(script.len()) {
            script.push(draw(*upto));
        }
        script
    }

    /// Runs the step on a copy of `node`, and returns the number of alternatives of each choice that it made.
    /// A panic is ignored here, because it is reported when the action is applied.
    pub(super) fn choice_ranges(
        &self,
        node: &Node<S>,
        input: &InputOf<S::Machine>,
        script: &[u32],
    ) -> Vec<u32> {
        let mut node = node.clone();
        let mut ranges = Vec::new();
        let _ = catch_panic(|| node.step(self, input.clone(), script, &mut ranges));
        ranges
    }
}

/// Enumerates all scripts of a step, or returns just `TOO_WIDE` if there are more than `scripts_max`.
/// `ranges_of` runs the step with a script and returns the range of each choice. It is a `dyn Fn` so that
/// this function is compiled only once.
fn all_scripts(scripts_max: u32, ranges_of: &dyn Fn(&[u32]) -> Vec<u32>) -> Vec<Script> {
    let mut scripts = Vec::new();
    let mut script = Script::new();
    for _ in 0..scripts_max {
        let ranges = ranges_of(&script);
        // Each script costs a run of the step, so give up early if there are clearly too many. The product of
        // the ranges is only an estimate, because later choices can depend on earlier ones. So we trust it
        // only if it overflows a `u32`.
        let is_vast = ranges.iter().try_fold(1_u32, |product, upto| product.checked_mul(*upto)).is_none();
        if is_vast || ranges.iter().any(|upto| *upto > scripts_max) {
            break;
        }
        script.resize(ranges.len(), 0);
        scripts.push(script.clone());
        // The next script in lexicographic order: increment the last choice that has another value.
        let Some(at) = (0..script.len()).rev().find(|&at| script[at] + 1 < ranges[at]) else {
            return scripts;
        };
        script.truncate(at + 1);
        script[at] += 1;
    }
    vec![Script::from(&TOO_WIDE[..])]
}

/// Returns a pseudo-random `draw` function for choices, seeded with the hash of `seed`.
pub(crate) fn draws_from<T: Hash>(seed: &T) -> impl FnMut(u32) -> u32 + use<T> {
    let mut random = oorandom::Rand32::new(fingerprint(seed));
    move |upto| random.rand_range(0..upto)
}
