//! Detects a mistake in specs: numbering requests by `World::spent().requests` without setting
//! `Limits::requests`. A search counts requests only if they have a limit, so the number would stay 0 and
//! later requests would never be explored.

use crate::spec::Spec;
use crate::world::{Limits, Rules, Spent, TOO_WIDE, Withheld, World, draws_from};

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
    let mut world = start.counting();
    let mut draw = draws_from(&"requests");
    for _ in 0..PROBE_ACTIONS {
        let mut actions = Vec::new();
        rules.actions_of_walk(&world, &mut actions, &mut Withheld::new());
        if actions.is_empty() || rules.violated(&world).is_some() {
            break;
        }
        let picked = draw(u32::try_from(actions.len()).unwrap_or(u32::MAX));
        let mut action = actions.swap_remove(picked as usize);
        if action.choices() == TOO_WIDE {
            rules.fill_in_choices(&world, &mut action, &mut draw);
        }
        let Ok(next) = rules.apply_keeping_names(&world, &action) else { continue };
        world = next;
        let mut uncounted = world.clone();
        uncounted.counted = Some(Box::new(Spent { requests: 0, ..*world.spent() }));
        if offered(&world) != offered(&uncounted) {
            return true;
        }
    }
    false
}
