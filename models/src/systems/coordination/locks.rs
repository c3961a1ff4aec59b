//! Locks, semaphores, elections and the service registry: the shipped [`Contender`](quorate::coordination::locks::Contender)
//! and [`Mirror`](quorate::coordination::registry::Mirror) on the shipped keyspace.

// | file | concern |
// |---|---|
// | `party.rs` | drives one ownership, as the adapter does |
// | `model.rs` | applications, their resource, a watcher and an operator |
// | `properties.rs` | what is claimed |
// | `fuzz.rs` | fuzz targets |

pub mod fuzz;
mod model;
mod party;
mod properties;

use std::time::Duration;

use quorate::coordination::keyspace::LeaseId;
use quorate::coordination::locks::Claim;
use quorate::coordination::{Instance, LeaseTerms};
use quorate_check::check::Protocol;
use quorate_check::simulate::{Rng, to_u32, to_usize};
use quorate_check::state_machine::Scope;

use model::{Budget, Recipes, Resource};
use properties::{AGAIN, FENCED, HANDED_OVER, IN_ORDER, RELISTED, RENEWED, SHARED, WARNED};

/// The lock, and the service.
const NAME: &str = "a";
/// The lease that the callers of a server share. It outlasts every run.
const CALLERS_LEASE: LeaseId = LeaseId(7);
/// The lease time that each simulated client needs. After the faults, all clients share one action every 250 ms.
const TURN_MS: u64 = 400;

/// The worlds and the simulation.
#[must_use]
#[cfg_attr(fuzzing, inline)]
pub fn protocol() -> Protocol {
    let protocol = Protocol::new("locks", "Burrows 2006; Gray and Cheriton 1989; etcd's recipes")
        .model_world("queue", "two contenders race, one releases or cancels, and reads are stale", |_| {
            let budget = Budget { releases: 1, ..Budget::default() };
            (Recipes::new(vec![Claim::lock(NAME); 2], budget), Scope::new(2).lag(1).goals(&[HANDED_OVER]))
        })
        .model_world("cancel", "one contender releases, cancels or crashes; two calls fail", |_| {
            let budget = Budget { releases: 1, ..Budget::default() };
            (Recipes::new(vec![Claim::lock(NAME)], budget), Scope::new(1).failures(2).crashes(1).goals(&[]))
        })
        .model_world("permits", "three contenders for two permits", |_| {
            let model =
                Recipes::new(vec![Claim::semaphore(NAME, 2); 3], Budget { releases: 1, ..Budget::default() });
            (model.in_turn(), Scope::new(3).goals(&[SHARED, HANDED_OVER]))
        })
        .model_world("disagreement", "a lock and a semaphore have one name", |_| {
            let claims = vec![Claim::lock(NAME), Claim::semaphore(NAME, 2)];
            (Recipes::new(claims, Budget::default()), Scope::new(2).goals(&[]))
        })
        .model_world("margin", "one holder, whose clock is a tick from the service's", |_| {
            let model = Recipes::new(vec![timed(Claim::lock(NAME), 2_999, 1_000)], Budget::default());
            (model.without_watches(), Scope::new(1).ticks(4).drift(1).goals(&[]))
        })
        .model_world("renewals", "one holder renews, is warned, or releases", |_| {
            let model = Recipes::new(
                vec![timed(Claim::lock(NAME), 2_200, 0)],
                Budget { releases: 1, ..Budget::default() },
            );
            (model.without_watches(), Scope::new(1).ticks(4).in_flight(2).goals(&[RENEWED, WARNED]))
        })
        .model_world("lost-renewal", "one holder, whose renewal fails", |_| {
            let model = Recipes::new(vec![timed(Claim::lock(NAME), 1_999, 0)], Budget::default());
            (model.without_watches(), Scope::new(1).ticks(3).failures(1).in_flight(1).goals(&[]))
        })
        .model_world("pause", "a holder pauses between its check and its write", |_| paused(Resource::Fenced))
        .model_counterexample("no-fence", "the resource ignores tokens", IN_ORDER, |_| {
            paused(Resource::Unfenced)
        })
        .model_counterexample(
            "volatile-fence",
            "the resource restarts before its fence is durable",
            IN_ORDER,
            |_| paused(Resource::Forgetful),
        )
        .model_world("operator", "an operator deletes a key and compacts", |_| {
            let budget = Budget { deletions: 1, compactions: 1, ..Budget::default() };
            (Recipes::new(vec![Claim::lock(NAME); 2], budget).in_turn(), Scope::new(2).goals(&[HANDED_OVER]))
        })
        .model_world("restore", "a backup is restored under two contenders", |_| {
            let model = Recipes::new(vec![Claim::lock(NAME); 2], Budget::default());
            (model.in_turn().with_restores(), Scope::new(2).restores(1).goals(&[]))
        });
    with_registry(with_calls_of_a_server(protocol))
        .model_world("wrong-number", "the second of three contenders has another number of permits", |_| {
            let claims = [3, 1, 3].map(|permits| Claim::semaphore(NAME, permits)).into();
            let model = Recipes::new(claims, Budget { releases: 1, ..Budget::default() });
            (model.in_turn(), Scope::new(3).goals(&[SHARED]))
        })
        .model_standard("faults", "two contenders, with an expiry, a failed call and a crash", |_| {
            let claims = vec![timed(Claim::lock(NAME), 999, 0), Claim::lock(NAME)];
            let scope = Scope::new(2).ticks(2).failures(1).crashes(1).in_flight(2);
            (Recipes::new(claims, Budget::default()).in_turn(), scope.goals(&[HANDED_OVER]))
        })
        .model_simulated::<Recipes>()
}

/// The worlds of instances and their watchers.
fn with_registry(protocol: Protocol) -> Protocol {
    protocol
        .model_world("outage", "the renewals of an instance are answered after its deadline", |_| {
            let model = Recipes::new(vec![timed(registration(0), 1_999, 0)], Budget::default());
            (model.without_watches(), Scope::new(1).ticks(3).in_flight(2).goals(&[]))
        })
        .model_world("instance", "an instance changes, and its key is deleted", |_| {
            let budget = Budget { updates: 1, deletions: 1, ..Budget::default() };
            (Recipes::new(vec![registration(0)], budget), Scope::new(1).ticks(1).goals(&[AGAIN]))
        })
        .model_world("successor", "the update of a former registration arrives late", |_| {
            let model = Recipes::new(vec![registration(0)], Budget { updates: 2, ..Budget::default() });
            (model.without_watches(), Scope::new(1).ticks(1).failures(2).crashes(1).goals(&[AGAIN]))
        })
        .model_world("view", "a watcher reads stale replicas, twice at once, across a compaction", |_| {
            let budget = Budget { releases: 1, compactions: 1, ..Budget::default() };
            let model = Recipes::new(vec![registration(0)], budget).without_watches();
            (model.watched(), Scope::new(1).lag(1).in_flight(3).goals(&[RELISTED]))
        })
}

/// The worlds in which calls share a lease of the caller.
fn with_calls_of_a_server(protocol: Protocol) -> Protocol {
    protocol
        .model_world("callers-lease", "two calls with one lease; one is cancelled", |_| {
            let budget = Budget { releases: 1, ..Budget::default() };
            (Recipes::new(vec![callers_lock(); 2], budget), Scope::new(2).goals(&[]))
        })
        .model_world(
            "abandoned",
            "two calls with one lease wait behind a holder; both may be cancelled",
            |_| {
                let budget = Budget { releases: 2, ..Budget::default() };
                (
                    Recipes::new(vec![callers_lock(); 2], budget).in_turn().behind_a_holder(),
                    Scope::new(2).goals(&[]),
                )
            },
        )
        .model_standard("challenge", "two calls wait behind a holder at level 2; one is cancelled", |_| {
            let model = Recipes::new(vec![answering_lock(); 2], Budget { releases: 1, ..Budget::default() });
            (model.in_turn().behind_a_holder().gathered(), Scope::new(2).ticks(1).goals(&[]))
        })
        .model_world("orphan", "a call is cancelled after the node of a later one has died", |_| {
            let model = Recipes::new(vec![answering_lock()], Budget { releases: 1, ..Budget::default() });
            (model.behind_a_holder().with_dead_call(), Scope::new(1).ticks(1).goals(&[]))
        })
}

fn paused(resource: Resource) -> (Recipes, Scope) {
    let claims = vec![timed(Claim::lock(NAME), 999, 0), Claim::lock(NAME)];
    let model =
        Recipes::new(claims, Budget { writes: 2, ..Budget::default() }).in_turn().writing_to(resource);
    (
        model.without_watches(),
        Scope::new(2).ticks(2).goals(if resource == Resource::Fenced { &[FENCED] } else { &[] }),
    )
}

/// The keyspace adds a millisecond to each TTL, so a lease of 2,999 ms ends at the third tick.
fn timed(mut claim: Claim, ttl_ms: u64, error_ms: u64) -> Claim {
    claim.terms = LeaseTerms::new(Duration::from_millis(ttl_ms));
    claim.terms.max_clock_error = Duration::from_millis(error_ms);
    claim
}

fn callers_lock() -> Claim {
    let mut claim = Claim::lock(NAME);
    claim.lease = Some(CALLERS_LEASE);
    claim
}

fn answering_lock() -> Claim {
    let mut claim = callers_lock();
    claim.level = 2;
    claim
}

fn instance(client: usize, weight: u16) -> Instance {
    Instance::new(client.to_string()).weight(weight)
}

fn registration(client: usize) -> Claim {
    Claim::registration(NAME, &instance(client, 1)).expect("a valid instance")
}

/// A lock, a semaphore, a mix of both, a server's calls or a service, with up to four clients.
fn sampled(rng: &mut Rng) -> (Recipes, Scope) {
    let (clients, kind, drift) = (to_usize(rng.between(2, 4)), rng.below(8), rng.below(2));
    let claim = |client| match kind {
        0..=2 => Claim::lock(NAME),
        3 => Claim::semaphore(NAME, 2),
        4 => Claim::semaphore(NAME, 1 + u32::from(client > 0)),
        5 if client > 0 => answering_lock(),
        5 => callers_lock(),
        _ => registration(client),
    };
    // Instances heal only if all hold at once, so a lease must last until each has had a turn to renew it.
    let shortest_ms = if kind > 5 { clients as u64 * TURN_MS } else { 0 };
    let ttl_ms = rng.between(1_000, 4_000).max(shortest_ms) + drift * 2_000;
    let claims = (0..clients).map(|client| timed(claim(client), ttl_ms, drift * 1_000)).collect();
    let budget = Budget {
        releases: 12,
        writes: if kind < 3 { 200 } else { 0 },
        updates: if kind > 5 { 40 } else { 0 },
        deletions: if kind != 5 && rng.per_mille(300) { 2 } else { 0 },
        compactions: 8,
    };
    let model = Recipes::new(claims, budget).watched().repeating(Duration::from_secs(2 * rng.below(3)));
    (model, Scope::new(clients).drift(to_u32(drift)).lag(2).crashes(1))
}
