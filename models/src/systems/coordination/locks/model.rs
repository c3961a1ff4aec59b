//! Applications that contend, the resource that they write to, a watcher, and an operator.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use quorate::coordination::keyspace::{
    Answer, Command, Delete, Get, KeyRange, KeyValue, Keyspace, LeaseId, Put, Query, Revision,
};
use quorate::coordination::locks::{Claim, Standing};
use quorate::coordination::registry::Mirror;
use quorate::coordination::{Fence, FencingToken};
use quorate::internal::coordination::Follower;
use quorate::time::Time;
use quorate_check::simulate::Rng;
use quorate_check::state_machine::{Client, Entry, Model, Property, Reply, Scope, View};

use super::party::{Call, Party};
use super::properties::{self, FAIR, IN_ORDER, NEVER_BACK, NEWS, STAYS_LOST, UNIQUE};
use super::{CALLERS_LEASE, NAME, instance};

/// The lease of a holder that is no client of the world.
const HOLDERS_LEASE: LeaseId = LeaseId(8);

/// How often each action may still happen, over all clients.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Budget {
    /// Releases and cancellations.
    pub releases: u8,
    pub writes: u8,
    pub updates: u8,
    pub deletions: u8,
    pub compactions: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
pub(super) enum Resource {
    #[default]
    Fenced,
    Unfenced,
    /// It may restart with an empty fence.
    Forgetful,
}

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Recipes {
    claims: Claims,
    /// How many may hold at once, in the opinion of each client.
    pub permits: Arc<[usize]>,
    pub parties: Vec<Option<Party>>,
    /// The weight that each instance has last set.
    pub weights: Vec<u16>,
    pub budget: Budget,
    /// A client begins only after the one before it has read the queue.
    begins_in_turn: bool,
    /// No event reaches a contender. Watches multiply the states, and add nothing to some worlds.
    lacks_watches: bool,
    /// A client begins again after its release.
    repeats: bool,
    /// The least time from a beginning to its release, so that long runs also have long holds.
    patience: Duration,
    /// Neither a deletion nor a restore takes a key from its holder.
    pub keeps_keys: bool,
    /// The lock has a holder from the start, which has not begun to unlock.
    pub is_taken: bool,
    /// Nobody releases or unlocks before all calls wait. This excludes races with their entries.
    is_gathering: bool,
    /// A further call has yet to write the key. Its node then dies.
    expects_dead_call: bool,
    resource: Resource,
    fence: Fence,
    /// The token of each client's write that has passed the client's check, and has not reached the resource.
    writes: Vec<Option<FencingToken>>,
    last_write: FencingToken,
    /// The tokens of all holds, in order.
    pub tokens: Vec<Revision>,
    /// The leases whose release has succeeded.
    pub cleaned: Vec<LeaseId>,
    /// The key that was returned to a caller with its own lease.
    pub returned: Option<KeyValue>,
    /// The watcher shares the connection of client 0.
    follower: Option<Follower>,
    mirror_calls: u8,
    pub was_fenced: bool,
    pub was_compacted: bool,
}

/// The claims are constant, so they are not hashed.
#[derive(Clone, Debug, Default)]
struct Claims(Arc<[Claim]>);

impl Hash for Claims {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

#[derive(Clone, Debug, Hash)]
pub(super) enum Action {
    Begin,
    Wake,
    Poll(usize),
    Release,
    Detach,
    Update,
    Check,
    Write,
    RestartResource,
    Follow,
    DeleteKey,
    Compact,
    Unlock,
    DeadCall,
}

#[derive(Clone, Debug, Hash)]
pub(super) enum Tag {
    Party(Call),
    Mirror,
    Revision,
    DeadCall,
    Ignored,
}

impl Recipes {
    pub(super) fn new(claims: Vec<Claim>, budget: Budget) -> Self {
        let clients = claims.len();
        let (parties, weights, writes) = (vec![None; clients], vec![1; clients], vec![None; clients]);
        Self {
            permits: claims.iter().map(permits).collect(),
            claims: Claims(claims.into()),
            parties,
            weights,
            writes,
            budget,
            keeps_keys: budget.deletions == 0,
            ..Self::default()
        }
    }

    pub(super) fn in_turn(self) -> Self {
        Self { begins_in_turn: true, ..self }
    }

    pub(super) fn behind_a_holder(self) -> Self {
        Self { is_taken: true, ..self }
    }

    pub(super) fn gathered(self) -> Self {
        Self { is_gathering: true, ..self }
    }

    pub(super) fn with_dead_call(self) -> Self {
        Self { expects_dead_call: true, ..self.gathered() }
    }

    fn all_wait(&self) -> bool {
        self.parties
            .iter()
            .all(|party| party.as_ref().is_some_and(|party| party.ownership.contender.watched().is_some()))
    }

    pub(super) fn without_watches(self) -> Self {
        Self { lacks_watches: true, ..self }
    }

    pub(super) fn repeating(self, patience: Duration) -> Self {
        Self { repeats: true, patience, ..self }
    }

    pub(super) fn with_restores(self) -> Self {
        Self { keeps_keys: false, ..self }
    }

    pub(super) fn writing_to(self, resource: Resource) -> Self {
        Self { resource, ..self }
    }

    pub(super) fn watched(self) -> Self {
        let follower = if self.is_registry() {
            Follower::of_entries(Mirror::of_service(NAME))
        } else {
            Follower::of_leader(NAME.as_bytes())
        };
        Self { follower: Some(follower), ..self }
    }

    pub(super) fn mirror(&self) -> Option<&Mirror> {
        self.follower.as_ref().map(Follower::mirror)
    }

    pub(super) fn is_registry(&self) -> bool {
        self.permits[0] == usize::MAX
    }

    pub(super) fn shares_lease(&self) -> bool {
        self.claims.0[0].lease.is_some()
    }

    /// Lets the contender move, and records a new hold or a finished release.
    fn run(&mut self, cx: &mut Client<'_, Self>) {
        let is_exclusive = self.keeps_keys && self.permits[cx.id()] == 1;
        let (shares_lease, is_registry) = (self.shares_lease(), self.is_registry());
        let Some(party) = &mut self.parties[cx.id()] else { return };
        party.run(cx);
        let token = party.ownership.contender.entry().map(KeyValue::create_revision);
        if let Some(token) =
            token.filter(|_| token != party.held && party.standing(cx.now()) == Standing::Holding)
        {
            cx.ensure(is_registry || party.held.is_none(), STAYS_LOST);
            party.held = Some(token);
            cx.ensure(shares_lease || !self.tokens.contains(&token), UNIQUE);
            cx.ensure(!is_exclusive || shares_lease || self.tokens.last() < Some(&token), FAIR);
            self.tokens.push(token);
        }
        if party.ownership.released() == Some(Ok(())) && !shares_lease {
            self.cleaned.extend(party.lease.take());
        }
    }

    fn write(&mut self, token: FencingToken, cx: &mut Client<'_, Self>) {
        if self.resource == Resource::Unfenced || self.fence.admit(token).is_ok() {
            cx.ensure(self.last_write <= token, IN_ORDER);
            self.last_write = token;
        } else {
            self.was_fenced = true;
        }
    }

    fn follow(&mut self, reply: Reply<Keyspace>, cx: &mut Client<'_, Self>) {
        let is_registry = self.is_registry();
        let Some(follower) = &mut self.follower else { return };
        let before = follower.mirror().clone();
        self.mirror_calls -= 1;
        let is_new = match reply {
            Reply::Read(Ok(Answer::Found(found))) => Ok(follower.on_listed(&found)),
            Reply::Read(Ok(Answer::Events(page))) => follower.on_page(Ok(page)),
            Reply::Read(Err(error)) => {
                self.was_compacted = true;
                follower.on_page(Err(error.into()))
            }
            _ => return,
        };
        let after = follower.mirror();
        let has_changed = if is_registry {
            !after.entries().eq(before.entries())
        } else {
            after.leader() != before.leader()
        };
        let is_first = before.revision() == Revision(0);
        cx.ensure(after.revision() >= before.revision(), NEVER_BACK);
        cx.ensure(is_new == Ok(is_first || has_changed), NEWS);
    }

    fn party_actions(&self, party: &Party, client: usize, now: Time) -> Vec<Action> {
        let standing = party.standing(now);
        let (holds, budget) = (standing == Standing::Holding, self.budget);
        let has_ended = matches!(standing, Standing::Ended(_));
        let may_release = budget.releases > 0 || self.repeats && (has_ended || holds && !self.is_registry());
        let actions = [
            (party.alarm.is_some_and(|alarm| now >= alarm), Action::Wake),
            (
                may_release && !self.is_gathering && !party.is_released && now >= party.stays_until,
                Action::Release,
            ),
            (holds && self.shares_lease(), Action::Detach),
            (holds && budget.updates > 0, Action::Update),
            (holds && budget.writes > 0 && self.writes[client].is_none(), Action::Check),
            (budget.deletions > 0 && party.ownership.contender.watched().is_some(), Action::DeleteKey),
        ];
        let watched = party
            .ownership
            .contender
            .watched()
            .filter(|_| !party.is_polling && !self.lacks_watches)
            .map_or(0, |(keys, _)| keys.len());
        possible(actions).chain((0..watched).map(Action::Poll)).collect()
    }

    fn act_as_party(&mut self, action: &Action, cx: &mut Client<'_, Self>) {
        let client = cx.id();
        let Some(party) = &mut self.parties[client] else { return };
        match *action {
            Action::Poll(key) => return party.poll(key, cx),
            Action::Release => {
                self.budget.releases = self.budget.releases.saturating_sub(1);
                party.is_released = true;
                party.ownership.contender.release();
            }
            Action::Detach => {
                (self.returned, party.is_released) = (party.ownership.contender.entry().cloned(), true);
                party.ownership.contender.detach();
            }
            Action::Update => {
                self.budget.updates -= 1;
                self.weights[client] += 1;
                party
                    .ownership
                    .contender
                    .set_value(instance(client, self.weights[client]).to_text().expect("valid").into());
            }
            Action::Check => {
                self.budget.writes -= 1;
                self.writes[client] = party.held.map(|token| FencingToken(token.0));
                return;
            }
            Action::DeleteKey => {
                self.budget.deletions -= 1;
                let lease = party.lease.map_or(0, |lease| lease.0);
                let name = if self.is_registry() { format!("services/{NAME}") } else { NAME.into() };
                return cx.write(
                    Tag::Ignored,
                    Command::Delete(Delete::new(KeyRange::prefix(format!("{name}/{lease:x}")))),
                );
            }
            _ => {}
        }
        self.run(cx);
    }
}

fn permits(claim: &Claim) -> usize {
    let is_claimed = |permits: &u32| {
        let mut other = Claim::semaphore(NAME, *permits);
        (other.terms, other.lease) = (claim.terms, claim.lease);
        other.level = claim.level;
        other == *claim
    };
    (1..=3).find(is_claimed).map_or(usize::MAX, |permits| permits as usize)
}

fn possible<const N: usize>(actions: [(bool, Action); N]) -> impl Iterator<Item = Action> {
    actions.into_iter().filter_map(|(is_possible, action)| is_possible.then_some(action))
}

pub(super) fn all_keys(state: &Keyspace) -> Vec<KeyValue> {
    state.range(&Get::new(KeyRange::all())).expect("the current revision is readable").entries
}

impl Model for Recipes {
    type State = Keyspace;
    type Action = Action;
    type Tag = Tag;
    /// The keys at each revision.
    type Ghost = Vec<(Revision, Arc<[KeyValue]>)>;

    fn actions(&self, client: usize, now: Time) -> Vec<Action> {
        let party = self.parties[client].as_ref();
        let has_turn = client.checked_sub(1).filter(|_| self.begins_in_turn).is_none_or(|before| {
            self.parties[before].as_ref().is_some_and(|before| {
                before.ownership.contender.watched().is_some() || before.held.is_some() || before.is_refused()
            })
        });
        let repeats = |party: &Party| {
            self.repeats
                && party.is_done()
                && !party.is_polling
                && (self.budget.releases > 0 || self.is_registry())
        };
        let is_first = client == 0;
        let actions = [
            (has_turn && party.is_none_or(repeats), Action::Begin),
            (self.writes[client].is_some(), Action::Write),
            (is_first && self.resource == Resource::Forgetful, Action::RestartResource),
            (is_first && self.follower.is_some() && self.mirror_calls < 2, Action::Follow),
            (is_first && self.budget.compactions > 0, Action::Compact),
            (is_first && self.is_taken && !self.is_gathering, Action::Unlock),
            (is_first && self.expects_dead_call && self.all_wait(), Action::DeadCall),
        ];
        possible(actions)
            .chain(party.into_iter().flat_map(|party| self.party_actions(party, client, now)))
            .collect()
    }

    fn act(&mut self, action: Action, cx: &mut Client<'_, Self>) {
        let client = cx.id();
        match action {
            Action::Begin => {
                let stays_until = if self.repeats { cx.now().after(self.patience) } else { Time::ZERO };
                (self.parties[client], self.weights[client]) =
                    (Some(Party::new(self.claims.0[client].clone(), stays_until)), 1);
                self.run(cx);
            }
            Action::Write => self.writes[client].take().into_iter().for_each(|token| self.write(token, cx)),
            Action::RestartResource => self.fence = Fence::default(),
            Action::Follow => {
                let Some(mirror) = self.mirror() else { return };
                let events = mirror.cursor().map(|(keys, from)| Query::Events { keys: keys.clone(), from });
                cx.read_local(Tag::Mirror, events.unwrap_or_else(|| Query::Get(mirror.list())));
                self.mirror_calls += 1;
            }
            Action::Compact => {
                self.budget.compactions -= 1;
                cx.read(Tag::Revision, Query::Get(Get::new("none")));
            }
            Action::Unlock => {
                self.is_taken = false;
                cx.write(Tag::Ignored, Command::Revoke(HOLDERS_LEASE));
            }
            Action::DeadCall => {
                self.expects_dead_call = false;
                let entry = Put::new(format!("{NAME}/{:x}", CALLERS_LEASE.0), "").lease(CALLERS_LEASE);
                cx.write(Tag::DeadCall, entry.into());
            }
            action => self.act_as_party(&action, cx),
        }
    }

    fn reply(&mut self, tag: Tag, reply: Reply<Keyspace>, cx: &mut Client<'_, Self>) {
        match (tag, reply) {
            (Tag::Party(call), reply) => {
                let Some(party) = &mut self.parties[cx.id()] else { return };
                let had_ended = matches!(party.standing(cx.now()), Standing::Ended(_));
                party.reply(call, reply, cx.now());
                cx.ensure(!had_ended || party.standing(cx.now()) != Standing::Holding, STAYS_LOST);
                self.run(cx);
                // A single call waits for the dead one.
                self.is_gathering &= self.parties.len() == 1 || !self.all_wait();
            }
            (Tag::DeadCall, _) => self.is_gathering = false,
            (Tag::Mirror, reply) => self.follow(reply, cx),
            (Tag::Revision, Reply::Read(Ok(Answer::Found(found)))) => {
                cx.write(Tag::Ignored, Command::Compact(found.revision));
            }
            _ => {}
        }
    }

    /// A write that has left for the resource still arrives.
    fn crash(&mut self, cx: &mut Client<'_, Self>) {
        self.parties[cx.id()] = None;
        if cx.id() == 0 {
            self.mirror_calls = 0;
        }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all(self)
    }

    fn sampled(rng: &mut Rng) -> (Self, Scope) {
        super::sampled(rng)
    }

    fn prepared(&self) -> Vec<Command> {
        let grant = |id| Command::Grant { id: Some(id), ttl: Duration::from_secs(3600) };
        let mut commands = Vec::from_iter(self.shares_lease().then(|| grant(CALLERS_LEASE)));
        if self.is_taken {
            // The key of the calls exists before the holder's, without a lease.
            commands.push(Put::new(format!("{NAME}/{:x}", CALLERS_LEASE.0), "").into());
            commands.push(grant(HOLDERS_LEASE));
            commands.push(Put::new(format!("{NAME}/{:x}", HOLDERS_LEASE.0), "").lease(HOLDERS_LEASE).into());
        }
        commands
    }

    fn observe(
        ghost: &mut Self::Ghost,
        before: &Keyspace,
        _: Entry<'_, Keyspace>,
        after: &Keyspace,
    ) -> Result<(), &'static str> {
        if after.revision() != before.revision() {
            ghost.push((after.revision(), all_keys(after).into()));
        }
        Ok(())
    }

    fn is_settled(view: &View<'_, Self>) -> bool {
        properties::is_settled(view)
    }
}
