//! The results of the choices of one step: all of them if they are few, or a drawn one.

use std::hash::Hash;

use quorate::machine::InputOf;

use super::{Rules, Script};
use crate::hash::fingerprint;
use crate::node::Node;
use crate::panics::catch_panic;
use crate::spec::Spec;

/// The properties of searches, which do not apply to walks. Only the report of a violation lists one.
pub(crate) const SEARCH_LIMITS: [&str; 2] = [CHOICES_ARE_FEW, STARTS_ARE_FEW];
pub(crate) const STARTS_ARE_FEW: &str = "the choices of the first start have no more than 4096 combinations";
pub(crate) const CHOICES_ARE_FEW: &str = "the choices of a step have at most 65,536 results";
pub(super) const SEARCH_SCRIPTS_MAX: u32 = 1 << 16;
/// A walk picks among only 512 actions of a kind, so the results of one step must leave room for other steps.
pub(super) const WALK_SCRIPTS_MAX: u32 = 64;
/// The script that stands for too many results. No choice has this result. A step with it violates [`CHOICES_ARE_FEW`].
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
        if !self.spec.extensions().environment.makes_choices() {
            return each(Script::new());
        }
        let input = input();
        for script in all_scripts(scripts_max, &|script| self.choice_ranges(node, &input, script)) {
            each(script);
        }
    }

    /// One script of a step. `draw` receives the number of alternatives.
    pub(super) fn drawn_script(
        &self,
        node: &Node<S>,
        input: &InputOf<S::Machine>,
        draw: &mut dyn FnMut(u32) -> u32,
    ) -> Script {
        let mut script = Script::new();
        // Later choices can depend on earlier ones.
        while let Some(upto) = self.choice_ranges(node, input, &script).get(script.len()) {
            script.push(draw(*upto));
        }
        script
    }

    /// The range of each choice in a step, up to its end or its panic. Applying the action reports a panic.
    fn choice_ranges(&self, node: &Node<S>, input: &InputOf<S::Machine>, script: &[u32]) -> Vec<u32> {
        let mut node = node.clone();
        let mut ranges = Vec::new();
        let _ = catch_panic(|| node.step(&self.spec, input.clone(), script, &mut ranges));
        ranges
    }
}

/// `ranges_of` runs the step. This function is not generic, so it is compiled once.
fn all_scripts(scripts_max: u32, ranges_of: &dyn Fn(&[u32]) -> Vec<u32>) -> Vec<Script> {
    let mut scripts = Vec::new();
    let mut script = Script::new();
    for _ in 0..scripts_max {
        let ranges = ranges_of(&script);
        // Counting up to the limit is slow. Later choices can depend on earlier ones, so only a vast product settles the question.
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
    vec![Script::from_slice(&TOO_WIDE)]
}

/// The results of choices that `seed` determines.
pub(crate) fn draws_from<T: Hash>(seed: &T) -> impl FnMut(u32) -> u32 + use<T> {
    let mut random = oorandom::Rand32::new(fingerprint(seed));
    move |upto| random.rand_range(0..upto)
}
