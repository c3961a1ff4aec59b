//! Detects a mistake in specs: numbering requests by `World::spent().requests` without setting
//! `Limits::requests`. A search counts requests only if they have a limit, so the number would stay 0 and
//! later requests would never be explored.

use crate::spec::Spec;
use crate::walk::walk_from;
use crate::world::{Limits, Rules, Spent, World, draws_from};

/// The length of the random walk with which `lacks_count` probes the spec.
const PROBE_ACTIONS: usize = 256;

/// Whether requests have no limit although `Spec::requests` depends on their count. We take a short random
/// walk, which does count them, and check whether resetting the count to 0 changes the offered requests.
pub(crate) fn lacks_count<S: Spec>(spec: &S, limits: Limits) -> bool {
    if limits.requests.is_some() {
        return false;
    }
    let offered = |world: &World<S>| {
        let mut requests = Vec::new();
        world.ids().for_each(|id| spec.requests(world, id, &mut requests));
        requests
    };
    let rules = Rules::new(spec.clone(), limits);
    let Some(start) = rules.initial_world(0) else { return false };
    let mut draw = draws_from(&"requests");
    let choices = (0..PROBE_ACTIONS).map(|_| u16::try_from(draw(1 << u16::BITS)).unwrap_or(0));
    let mut differs = false;
    walk_from(&rules, 0, start, choices, |_, _, world| {
        let spent = Spent { requests: 0, ..*world.spent() };
        let mut uncounted = world.clone();
        uncounted.counted = Some(Box::new(spent));
        differs |= offered(world) != offered(&uncounted);
    });
    differs
}
