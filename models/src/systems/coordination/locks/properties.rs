//! The properties of locks and of the registry.

use quorate::coordination::keyspace::{KeyValue, Keyspace};
use quorate::coordination::locks::Standing;
use quorate::coordination::registry::Mirror;
use quorate::coordination::{RecipeError, Roster};
use quorate::time::Time;
use quorate_check::state_machine::{Property, View};

use super::model::{Recipes, all_keys};
use super::party::Party;
use super::{CALLERS_LEASE, NAME, instance};

pub(super) const IN_ORDER: &str = "the resource accepts writes in the order of the grants";
pub(super) const UNIQUE: &str = "no token is granted twice";
pub(super) const FAIR: &str = "a lock is granted in the order of arrival";
pub(super) const STOPS_RENEWING: &str = "a released lease is never renewed";
pub(super) const STAYS_LOST: &str = "a guard that was invalid is never valid again";
pub(super) const NEVER_BACK: &str = "a view never goes back";
pub(super) const NEWS: &str = "an observer returns its first value, and then exactly the changes";
const EXCLUSIVE: &str = "no more clients believe to hold than there are permits";
const ABANDONED: &str = "calls that are cancelled while they wait leave no key";
const AGREED: &str = "nobody holds behind a key with another number of permits";
const RETAINED: &str = "an instance gives up no lease that the keyspace retains";
const LATEST: &str = "the registry shows the latest confirmed state of an instance";
pub(super) const HANDED_OVER: &str = "a waiter acquires";
pub(super) const SHARED: &str = "two hold permits at once";
pub(super) const RENEWED: &str = "a holder outlasts its first deadline";
pub(super) const WARNED: &str = "a holder learns of a loss before its deadline";
pub(super) const FENCED: &str = "the resource refuses a former holder";
pub(super) const AGAIN: &str = "an instance registers again";
pub(super) const RELISTED: &str = "a view is listed again after a compaction";

type Moment<'a> = View<'a, Recipes>;

/// The properties that `model` can violate, and the goals.
pub(super) fn all(model: &Recipes) -> Vec<Property<Recipes>> {
    let claims = claims(model).into_iter().filter_map(|(can_fail, claim)| can_fail.then_some(claim));
    claims.chain(goals()).collect()
}

fn claims(model: &Recipes) -> Vec<(bool, Property<Recipes>)> {
    let owns_lease = !model.shares_lease();
    let is_guarded = owns_lease && model.keeps_keys;
    let competes = model.parties.len() > 1 && !model.is_registry();
    let disagrees = model.permits.iter().any(|permits| *permits != model.permits[0]);
    let is_watched = model.mirror().is_some();
    vec![
        (model.budget.writes > 0, Property::observed(IN_ORDER)),
        (owns_lease, Property::observed(UNIQUE)),
        (is_guarded && competes, Property::observed(FAIR)),
        (owns_lease && model.budget.releases > 0, Property::observed(STOPS_RENEWING)),
        (true, Property::observed(STAYS_LOST)),
        (is_watched, Property::observed(NEVER_BACK)),
        (is_watched, Property::observed(NEWS)),
        (is_watched, Property::always("a view equals the keyspace at its revision", is_true_view)),
        (is_guarded && competes, Property::always(EXCLUSIVE, is_exclusive)),
        (is_guarded, Property::always("a holder's key remains until its deadline", keeps_its_key)),
        (true, Property::always("a contender misses no change of its standing", misses_nothing)),
        (owns_lease, Property::always("a finished release leaves no key", leaves_no_key)),
        (!owns_lease, Property::always("a cancelled call leaves the key of a successful one", spares_key)),
        (model.is_taken, Property::always(ABANDONED, abandons_no_key)),
        (model.is_taken, Property::always("no call overtakes the holder", overtakes_nobody)),
        (model.is_registry(), Property::always("a registered instance never gives up", persists)),
        (model.is_registry(), Property::always(LATEST, shows_latest)),
        (model.is_registry() && is_guarded, Property::always(RETAINED, retains_its_lease)),
        (disagrees, Property::always(AGREED, holds_behind_no_conflict)),
    ]
}

fn goals() -> Vec<Property<Recipes>> {
    vec![
        Property::sometimes(HANDED_OVER, |view: &Moment<'_>| {
            working(view).any(|(_, party)| party.has_waited)
                && view.model.tokens.len() > view.model.permits[0]
        }),
        Property::sometimes(SHARED, |view: &Moment<'_>| working(view).count() > 1),
        Property::sometimes(RENEWED, |view: &Moment<'_>| {
            working(view).any(|(client, _)| view.clock(client).0 > 3_500_000_000)
                && view.model.tokens.len() == 1
        }),
        Property::sometimes(WARNED, |view: &Moment<'_>| {
            working(view).any(|(client, party)| party.standing(view.clock(client)) != Standing::Holding)
        }),
        Property::sometimes(FENCED, |view: &Moment<'_>| view.model.was_fenced),
        Property::sometimes(AGAIN, |view: &Moment<'_>| {
            view.model.is_registry() && view.model.tokens.len() > view.model.parties.len()
        }),
        Property::sometimes(RELISTED, |view: &Moment<'_>| {
            view.model.was_compacted && view.model.mirror().is_some_and(|mirror| mirror.cursor().is_some())
        }),
    ]
}

fn keeps_its_key(view: &Moment<'_>) -> bool {
    working(view).all(|(_, party)| own_key(view.state, party).is_some())
}

fn leaves_no_key(view: &Moment<'_>) -> bool {
    let is_cleaned =
        |entry: &KeyValue| entry.lease().is_some_and(|lease| view.model.cleaned.contains(&lease));
    view.model.cleaned.is_empty() || !all_keys(view.state).iter().any(is_cleaned)
}

fn spares_key(view: &Moment<'_>) -> bool {
    view.model.returned.as_ref().is_none_or(|entry| view.state.get(entry.key()).is_some())
}

fn abandons_no_key(view: &Moment<'_>) -> bool {
    let is_done = |party: &Option<Party>| party.as_ref().is_some_and(|party| party.is_done());
    !view.model.is_taken
        || !view.model.parties.iter().all(is_done)
        || all_keys(view.state).iter().all(|entry| entry.lease() != Some(CALLERS_LEASE))
}

fn overtakes_nobody(view: &Moment<'_>) -> bool {
    !view.model.is_taken || view.model.tokens.is_empty()
}

fn persists(view: &Moment<'_>) -> bool {
    parties(view).all(|(_, party, now)| {
        party.held.is_none() || party.is_released || !matches!(party.standing(now), Standing::Ended(_))
    })
}

fn retains_its_lease(view: &Moment<'_>) -> bool {
    parties(view)
        .filter_map(|(_, party, _)| party.given_up)
        .all(|lease| view.state.lease(lease, false).is_err())
}

fn holds_behind_no_conflict(view: &Moment<'_>) -> bool {
    working(view)
        .filter_map(|(_, party)| own_key(view.state, party))
        .all(|own| !has_conflict(view.state, &own))
}

/// Whether a key before `own` has another number of permits.
fn has_conflict(state: &Keyspace, own: &KeyValue) -> bool {
    fn permits(entry: &KeyValue) -> Option<&[u8]> {
        entry.key().split(|byte| *byte == b'.').nth(1)
    }
    all_keys(state)
        .iter()
        .any(|it| it.create_revision() < own.create_revision() && permits(it) != permits(own))
}

fn is_true_view(view: &Moment<'_>) -> bool {
    view.model.mirror().is_none_or(|mirror| {
        let then = view.ghost.iter().rfind(|(revision, _)| *revision <= mirror.revision());
        mirror.entries().eq(then.into_iter().flat_map(|(_, entries)| entries.iter()))
    })
}

fn parties<'a>(view: &'a Moment<'_>) -> impl Iterator<Item = (usize, &'a Party, Time)> {
    view.model
        .parties
        .iter()
        .enumerate()
        .filter_map(|(client, party)| Some((client, party.as_ref()?, view.clock(client))))
}

/// The holders whose applications may be at work. After the notice of a loss, that lasts until the deadline.
fn working<'a>(view: &'a Moment<'_>) -> impl Iterator<Item = (usize, &'a Party)> {
    let is_working = |(_, party, now): &(_, &Party, _)| match party.standing(*now) {
        standing if standing == Standing::Holding || party.is_valid(*now) => !view.model.shares_lease(),
        Standing::Ended(RecipeError::LeaseLost) => {
            party.held.is_some() && !party.is_released && party.ownership.contender.deadline() > Some(*now)
        }
        _ => false,
    };
    parties(view).filter(is_working).map(|(client, party, _)| (client, party))
}

fn own_key(state: &Keyspace, party: &Party) -> Option<KeyValue> {
    all_keys(state).into_iter().find(|entry| entry.lease() == party.lease)
}

fn is_exclusive(view: &Moment<'_>) -> bool {
    let count = working(view).count();
    working(view).all(|(client, _)| count <= view.model.permits[client])
}

/// Liveness as an invariant: if no watched key has an event, a contender has its key, and a waiter has a reason to wait.
fn misses_nothing(view: &Moment<'_>) -> bool {
    parties(view).all(|(client, party, _)| {
        let Some((keys, from)) = party.ownership.contender.watched() else { return true };
        if !keys.iter().all(|keys| view.state.events(keys, from).is_ok_and(|page| page.events.is_empty())) {
            return true;
        }
        match own_key(view.state, party) {
            None => false,
            Some(own) if party.ownership.contender.entry().is_none() => {
                let older = all_keys(view.state)
                    .into_iter()
                    .filter(|it| it.create_revision() < own.create_revision());
                older.count() >= view.model.permits[client] || has_conflict(view.state, &own)
            }
            Some(_) => true,
        }
    })
}

fn roster(state: &Keyspace) -> Roster {
    let mut mirror = Mirror::of_service(NAME);
    mirror.listed(&state.range(&mirror.list()).expect("the current revision is readable"));
    Roster::new(&mirror)
}

fn shows_latest(view: &Moment<'_>) -> bool {
    let is_shown = |(client, party, now): (usize, &Party, _)| {
        let is_published = party.ownership.contender.is_published()
            || party.ownership.clone().published(now) == Some(Ok(()));
        let is_confirmed = is_published && own_key(view.state, party).is_some();
        !is_confirmed || roster(view.state).instances.contains(&instance(client, view.model.weights[client]))
    };
    parties(view).all(is_shown)
}

/// The keys of the dead have expired, every lock has been released, and the watcher lists exactly the running instances.
pub(super) fn is_settled(view: &Moment<'_>) -> bool {
    let expected = if view.model.is_registry() { view.model.parties.len() } else { 0 };
    let keys = all_keys(view.state);
    let is_at_rest =
        |party: &Party| if expected > 0 { party.ownership.contender.is_published() } else { party.is_done() };
    (keys.len() == expected || view.model.shares_lease())
        && view.model.parties.iter().all(|party| party.as_ref().is_some_and(is_at_rest))
        && view.model.mirror().is_none_or(|mirror| mirror.entries().eq(&keys))
}
