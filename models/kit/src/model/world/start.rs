//! Creates the initial worlds.
//!
//! The *usual* initial worlds come first, one for each initial state of the spec. In them, every node has run
//! its `Start` step with 0 for each choice, all records are durable, and all loopbacks are delivered.
//!
//! Unless the spec has `Waiver::FirstStart`, *further* initial worlds follow. They cover all other choices in
//! the `Start` steps, and the moment at which the effects of `Start` are still pending, so that a crash can
//! lose them.
//!
//! A trace names its initial world by an *origin*, which is usually an index into that list. Two ranges of large
//! numbers name worlds that the list may lack: see `PICKED_ORIGINS` and `UNRENAMED_ORIGINS`.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate::durable::Image;
use quorate::id::NodeId;
use quorate::machine::Input;
use quorate::time::Time;
use smallvec::SmallVec;

use super::choices::{SEARCH_LIMITS, SEARCH_SCRIPTS_MAX, STARTS_ARE_FEW};
use super::transition::Cause;
use super::{Breach, CHOICES_ARE_FEW, Refused, Rules, Script, Spent, TOO_WIDE, Withheld, World};
use crate::ghost_state::GhostState;
use crate::network::Network;
use crate::node::{Frozen, InboxPick, Node};
use crate::spec::{InitialState, Spec, Waiver};

/// The maximum number of actions in a prologue, the scripted actions that run before the search begins
/// (`Spec::prologue`).
const PROLOGUE_ACTIONS: usize = 256;
/// The maximum number of rounds in which `settled` flushes records and delivers loopbacks.
const SETTLING_ROUNDS: usize = 64;
/// The maximum number of loopbacks that `settled` delivers, because a node may keep sending messages to
/// itself forever. Any that remain are left to the search.
const SETTLING_LOOPBACKS: usize = 4096;
/// The maximum number of combinations of choices in the nodes' first `Start` steps. It is low because all
/// these worlds are built up front, before a timeout can stop the search.
const STARTS_MAX: usize = 4096;
/// If there are more than `STARTS_MAX` combinations, random walks begin in a random sample of this size.
const DRAWN_STARTS: usize = 256;
/// The origin `PICKED_ORIGINS + n` is the world that [`Rules::picked_start`] builds from the number `n`. Trace
/// files contain these origins, so neither the constant nor the meaning of `n` may change.
const PICKED_ORIGINS: usize = 1 << 29;
/// The origin `UNRENAMED_ORIGINS + n` is the initial world `n` of the same rules without symmetry reduction.
pub(crate) const UNRENAMED_ORIGINS: usize = 1 << 30;

/// Which requests and faults a world counts in [`Spent`], starting with those in its prologue.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Counting {
    /// Only the kinds that have a limit, as in a search.
    Limited,
    /// All of them, as in a walk.
    All,
}

impl<S: Spec> Rules<S> {
    /// The initial worlds. In the first of each [initial state](crate::spec::Spec::initial_states), all nodes are started, all
    /// records durable, all loopbacks delivered, and the prologue is done. See [`Waiver::FirstStart`] for those that follow.
    ///
    /// If the choices of the first start have more than 4,096 combinations, one world violates a property, so that a search fails.
    /// Up to 256 drawn combinations follow it, for walks.
    #[must_use]
    pub fn initial_worlds(&self) -> Vec<World<S>> {
        self.all_worlds(self.counting())
    }

    const fn counting(&self) -> Counting {
        if self.replays_walks { Counting::All } else { Counting::Limited }
    }

    fn all_worlds(&self, counting: Counting) -> Vec<World<S>> {
        let mut worlds = self.usual_worlds(counting);
        if self.is_simulation || self.waives(Waiver::FirstStart) {
            return worlds;
        }
        let mut known: BTreeSet<_> = worlds.iter().map(World::fingerprint).collect();
        for origin in self.spec.initial_states() {
            for world in self.worlds_of_first_start(self.recovered(origin, counting)) {
                worlds.extend(known.insert(world.fingerprint()).then_some(world));
            }
        }
        worlds
    }

    /// The initial world with index `origin`. We try the usual worlds first (see the module header), because
    /// the further ones can number in the thousands.
    pub(crate) fn initial_world(&self, origin: usize) -> Option<World<S>> {
        if let Some(index) = origin.checked_sub(UNRENAMED_ORIGINS) {
            return self.with_empty_caches().without_symmetry().initial_worlds().into_iter().nth(index);
        }
        if let Some(number) = origin.checked_sub(PICKED_ORIGINS) {
            return self.picked_world(u16::try_from(number).ok()?, self.counting());
        }
        let usual = self.usual_worlds(self.counting()).into_iter().nth(origin);
        usual.or_else(|| self.initial_worlds().into_iter().nth(origin))
    }

    /// The first of [`starts_of_walks`](Self::starts_of_walks).
    pub(crate) fn first_start_of_walks(&self) -> Option<World<S>> {
        self.usual_worlds(Counting::All).into_iter().next()
    }

    /// The initial worlds in which a random walk can begin, each with its index. Leaves out the marker world
    /// that only exists to fail a search with too many choices (see `drawn_starts`).
    pub(crate) fn starts_of_walks(&self) -> Vec<(usize, World<S>)> {
        let worlds = self.all_worlds(Counting::All).into_iter().enumerate();
        let starts: Vec<_> = worlds
            .filter(|(origin, world)| {
                *origin == 0 || world.violated_property.is_none_or(|it| !SEARCH_LIMITS.contains(&it))
            })
            .collect();
        assert!(!starts.is_empty(), "the protocol has no initial world");
        starts
    }

    /// Whether the first `Start` step of some node makes a choice that worlds explore.
    pub(crate) fn chooses_at_first_start(&self) -> bool {
        if !self.spec.makes_choices() || self.waives(Waiver::FirstStart) {
            return false;
        }
        for state in self.spec.initial_states() {
            for node in self.recovered(state, Counting::All).nodes() {
                if !self.choice_ranges(node, &Input::Start, &[]).is_empty() {
                    return true;
                }
            }
        }
        false
    }

    /// The initial world of a walk that `number` picks, with its origin. It builds only that world, whereas
    /// there can be thousands. `None` if a bound withholds this start.
    pub(crate) fn picked_start(&self, number: u16) -> Option<(usize, World<S>)> {
        Some((PICKED_ORIGINS + usize::from(number), self.picked_world(number, Counting::All)?))
    }

    fn picked_world(&self, number: u16, counting: Counting) -> Option<World<S>> {
        let mut draw = digits_of(number);
        let leaves_effects_pending = draw(2) == 1;
        let states = self.spec.initial_states();
        let index = draw(u32::try_from(states.len()).ok()?.max(1));
        let mut started = self.recovered(states.into_iter().nth(index as usize)?, counting);
        for id in started.ids() {
            let script = self.drawn_script(started.node(id)?, &Input::Start, &mut draw);
            self.start(&mut started, id, &script).ok()?;
        }
        let (begun, pending) = self.begin(started);
        Some(pending.filter(|_| leaves_effects_pending).unwrap_or(begun))
    }

    /// Runs the first `Start` step of node `id` with these choices, and notes a bound that withholds it.
    fn start(&self, world: &mut World<S>, id: NodeId, script: &Script) -> Result<(), Refused> {
        let started = self.apply_event(world, id, &Cause::Start, script);
        if let Err(Refused::Bound(bound)) = started {
            self.notes.add(format!("NOT JUDGED: a first start of {id}, which exceeds the bound \"{bound}\""));
            self.step_cache.local().tally.step_facts.has_bounded_start = true;
        }
        started.map(drop)
    }

    fn usual_worlds(&self, counting: Counting) -> Vec<World<S>> {
        let mut worlds = Vec::new();
        for origin in self.spec.initial_states() {
            let mut world = self.recovered(origin, counting);
            for id in world.ids() {
                // If the `Start` step exceeds one of the spec's bounds, the node stays recovered but unstarted.
                let _ = self.start(&mut world, id, &Script::new());
            }
            worlds.push(self.canonicalize(self.run_prologue(self.settled(world))));
        }
        worlds
    }

    fn worlds_of_first_start(&self, recovered: World<S>) -> Vec<World<S>> {
        let mut worlds = Vec::new();
        for started in self.all_starts(recovered) {
            let (begun, pending) = self.begin(started);
            worlds.push(self.canonicalize(begun));
            worlds.extend(pending.map(|world| self.canonicalize(world)));
        }
        worlds
    }

    /// The initial worlds that follow from `started`, in which each node has just run its `Start` step.
    fn begin(&self, started: World<S>) -> (World<S>, Option<World<S>>) {
        let settled = self.settled(started.clone());
        let begun = self.run_prologue(settled.clone());
        // Also explore from the moment before the effects of `Start` were flushed, unless the prologue changed
        // the world. A spec with a prologue wants the exploration to begin after it.
        let is_pending = begun == settled && has_pending_effects(&started);
        (begun, is_pending.then(|| self.with_canonical_nodes(started)))
    }

    /// The worlds after all nodes have started, one for each combination of their choices within the bounds.
    fn all_starts(&self, recovered: World<S>) -> Vec<World<S>> {
        let mut worlds = vec![recovered.clone()];
        for (id, node) in recovered.ids().zip(recovered.nodes()) {
            let mut scripts = Vec::new();
            self.for_each_script(node, SEARCH_SCRIPTS_MAX, || Input::Start, |script| scripts.push(script));
            if scripts.iter().any(|script| **script == TOO_WIDE) {
                return self.drawn_starts(&recovered, CHOICES_ARE_FEW);
            }
            // Check whether this node would take us past `STARTS_MAX` before building the combinations.
            // Whether a bound rejects a script depends only on this node, so it is enough to try each script
            // in one of the worlds.
            let room = STARTS_MAX.checked_div(worlds.len()).unwrap_or(usize::MAX);
            let mut allowed = scripts
                .iter()
                .filter(|script| self.apply_event(&mut worlds[0].clone(), id, &Cause::Start, script).is_ok());
            if scripts.len() > room && allowed.nth(room).is_some() {
                return self.drawn_starts(&recovered, STARTS_ARE_FEW);
            }
            for world in std::mem::take(&mut worlds) {
                for script in &scripts {
                    let mut started = world.clone();
                    if self.start(&mut started, id, script).is_ok() {
                        worlds.push(started);
                    }
                }
            }
        }
        worlds
    }

    /// The fallback when the `Start` steps have too many choices to enumerate. The first world violates
    /// `limit`, which makes a search fail. The others are a random sample for walks. A walk cannot make these
    /// choices itself, because a trace identifies its initial world only by an index into this list.
    fn drawn_starts(&self, recovered: &World<S>, limit: &'static str) -> Vec<World<S>> {
        let mut refused = recovered.clone();
        refused.note_breach(&Breach::of(limit));
        // Use a constant seed and not a fingerprint. Fingerprints can differ between platforms, and the index
        // in a trace must identify the same world everywhere.
        let mut random = oorandom::Rand32::new(0);
        let drawn = (0..DRAWN_STARTS).filter_map(|_| {
            let mut started = recovered.clone();
            for (id, node) in recovered.ids().zip(recovered.nodes()) {
                let script = self.drawn_script(node, &Input::Start, &mut |upto| random.rand_range(0..upto));
                self.start(&mut started, id, &script).ok()?;
            }
            Some(started)
        });
        [refused].into_iter().chain(drawn).collect()
    }

    /// A world whose nodes have recovered from their disks, but have not started.
    fn recovered(&self, origin: InitialState<S>, counting: Counting) -> World<S> {
        let mut disks = origin.disks.into_iter();
        let mut world = World {
            nodes: SmallVec::new(),
            network: Network::empty(self.spec.has_ordered_channels() && !self.is_simulation),
            spent: Spent::default(),
            counted: (counting == Counting::All).then(Box::default),
            ghost_state: Arc::new(GhostState::new(origin.history)),
            violated_property: None,
            reason: None,
            silent_node: None,
        };
        for id in (0..self.spec.nodes()).map(|at| NodeId(at as u64)) {
            let (disk, applied) = disks.next().unwrap_or_else(|| (Image::default(), 0));
            match self.spec.recover(id, &disk, applied) {
                Ok(machine) => {
                    let node = Node::new(id, machine, disk, applied, Time::ZERO);
                    world.nodes.push(Arc::new(Frozen::new(node)));
                }
                // An initial disk must recover. Report a violation, so that the author of the spec notices the
                // mistake.
                Err(error) => world.note_breach(&Breach::recovery_failed(&error)),
            }
        }
        // Intern the initial nodes and history to detect hash collisions between initial states. Otherwise
        // the step cache could answer for this world with the results of an earlier one that has the same
        // fingerprints, and the interner would never see these values.
        let interner = &mut self.step_cache.local().interner;
        for node in &world.nodes {
            interner.node(Arc::clone(node));
        }
        interner.history::<S>(Arc::clone(&world.ghost_state));
        world
    }

    /// Makes all records durable, and delivers all loopbacks.
    fn settled(&self, mut world: World<S>) -> World<S> {
        let script = Script::new();
        let mut loopbacks = 0;
        for _ in 0..SETTLING_ROUNDS {
            if !has_pending_effects(&world) {
                break;
            }
            for id in world.ids() {
                while self.apply_event(&mut world, id, &Cause::Flush, &script).is_ok() {}
                while loopbacks < SETTLING_LOOPBACKS
                    && self.apply_event(&mut world, id, &Cause::Inbox(InboxPick::NEXT), &script).is_ok()
                {
                    loopbacks += 1;
                }
            }
        }
        self.with_canonical_nodes(world)
    }

    fn with_canonical_nodes(&self, mut world: World<S>) -> World<S> {
        for id in world.ids() {
            self.canonicalize_node(&mut world, id, None);
        }
        world
    }

    /// Applies the actions of the protocol's prologue.
    fn run_prologue(&self, mut world: World<S>) -> World<S> {
        let mut taken = 0;
        let mut is_bounded = false;
        let obstacle = loop {
            let mut offered = Vec::new();
            self.add_actions(&world, &mut offered, &mut Withheld::default(), true, SEARCH_SCRIPTS_MAX);
            let Some(action) = self.spec.prologue(&world, &offered) else {
                return world;
            };
            if taken == PROLOGUE_ACTIONS {
                break format!("it has over {PROLOGUE_ACTIONS} actions");
            }
            world = match self.apply_keeping_names(&world, &action) {
                Ok(next) => next,
                Err(Refused::Bound(bound)) => {
                    is_bounded = true;
                    break format!("its next action exceeds the bound \"{bound}\"");
                }
                Err(Refused::Impossible) => break "its next action is impossible".to_owned(),
            };
            taken += 1;
        };
        self.notes.add(format!("NOT JUDGED: the end of the prologue, because {obstacle}"));
        let facts = &mut self.step_cache.local().tally.step_facts;
        facts.has_bounded_start |= is_bounded;
        facts.has_cut_prologue |= !is_bounded;
        world
    }
}

/// A `draw` function for choices that reads `number` as digits, each in the base of its choice. So every
/// combination of choices has a number, as long as there are at most 65,536. Further choices are pseudo-random.
fn digits_of(number: u16) -> impl FnMut(u32) -> u32 {
    let mut rest = u32::from(number);
    let mut capacity = 1 << u16::BITS;
    let mut random = oorandom::Rand32::new(number.into());
    move |upto| {
        if upto > capacity {
            return random.rand_range(0..upto);
        }
        let digit = rest % upto;
        rest /= upto;
        capacity /= upto;
        digit
    }
}

fn has_pending_effects<S: Spec>(world: &World<S>) -> bool {
    world.nodes.iter().any(|node| node.ledger.has_pending() || !node.inbox.is_empty())
}
