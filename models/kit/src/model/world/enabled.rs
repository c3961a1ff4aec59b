//! Enumerates the actions that are possible in a world.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate::id::NodeId;
use quorate::machine::{Input, InputOf, Machine as _};

use super::choices::{SEARCH_SCRIPTS_MAX, WALK_SCRIPTS_MAX};
use super::transition::Cause;
use super::{Action, ActionOf, CrashPoint, Refused, Rules, Script, World, node_index};
use crate::hash::fingerprint;
use crate::network::{Envelope, InFlight};
use crate::node::{CrashCut, Frozen, Node};
use crate::panics::catch_panic;
use crate::spec::{MessageOf, Spec};

/// The number of entries in each generation of `StepCache::restart_scripts`.
const RESTARTS_CACHED: usize = 256;

/// How many actions each bound withheld.
pub type Withheld = BTreeMap<&'static str, u64>;

impl<S: Spec> Rules<S> {
    /// Adds all possible actions in `world`, in a fixed order. Counts those that a budget or `can_expire` withholds.
    ///
    /// [`apply`](Self::apply) may still refuse an action because of a bound. A step whose choices have more than 65,536 results
    /// yields one action, which violates a property.
    pub fn actions(&self, world: &World<S>, actions: &mut Vec<ActionOf<S>>, withheld: &mut Withheld) {
        self.add_actions(world, actions, withheld, true, SEARCH_SCRIPTS_MAX);
        self.add_interruptions(world, actions, SEARCH_SCRIPTS_MAX);
    }

    /// The actions that a random walk can pick from. A step with too many choices to enumerate appears once,
    /// with the script [`TOO_WIDE`](super::TOO_WIDE). If the walk picks it, the walk must fill in random
    /// choices. Crashes that interrupt a step are left out, because finding them means running every step.
    pub(crate) fn actions_of_walk(
        &self,
        world: &World<S>,
        actions: &mut Vec<ActionOf<S>>,
        withheld: &mut Withheld,
    ) {
        self.add_actions(world, actions, withheld, true, WALK_SCRIPTS_MAX);
    }

    /// Like [`actions`](Self::actions), with or without message losses, and without the crashes that interrupt a step.
    pub(super) fn add_actions(
        &self,
        world: &World<S>,
        actions: &mut Vec<ActionOf<S>>,
        withheld: &mut Withheld,
        losses: bool,
        scripts_max: u32,
    ) {
        if world.violated_property.is_some() {
            return;
        }
        if losses && self.spec.loses_messages() {
            actions.extend(world.network.arrivals().map(|flying| Action::Drop(flying.envelope().clone())));
        }
        self.add_message_actions(world, actions, withheld, scripts_max);
        let may_crash = self.limits.crashes.is_none_or(|most| world.spent.crashes < most);
        let mut withheld_crashes = 0;
        for (id, node) in world.ids().zip(world.nodes()) {
            for (timer, _) in node.ledger.timers().iter() {
                if !self.spec.can_expire(id, &timer) {
                    count_withheld(withheld, "can_expire");
                    continue;
                }
                self.for_each_script(
                    node,
                    scripts_max,
                    || Input::Timer(timer),
                    |script| {
                        actions.push(Action::Fire(id, timer, script));
                    },
                );
            }
            if node.ledger.has_pending() {
                actions.push(Action::Flush(id));
            }
            if !node.inbox.is_empty() {
                node.for_each_pick(&mut |pick| {
                    let input = || node.picked_input(id, pick).expect("the node has offered this pick");
                    self.for_each_script(node, scripts_max, input, |script| {
                        actions.push(Action::Inbox(id, pick, script));
                    });
                });
            }
            self.add_request_actions(world, id, node, actions, withheld, scripts_max);
            node.for_each_crash_point(&mut |cut| {
                if !may_crash {
                    withheld_crashes += 1;
                    return;
                }
                self.for_each_restart(id, node, cut, scripts_max, &mut |script| {
                    actions.push(Action::Crash(id, CrashPoint::Pending(cut), script));
                });
            });
            self.add_wrong_start_actions(world, id, node, actions, withheld, scripts_max);
            self.add_tick_actions(world, id, actions, withheld);
        }
        count_all_withheld(withheld, "crashes", withheld_crashes);
    }

    fn add_message_actions(
        &self,
        world: &World<S>,
        actions: &mut Vec<ActionOf<S>>,
        withheld: &mut Withheld,
        scripts_max: u32,
    ) {
        let again = self.limits.duplicates.is_none_or(|most| world.spent.duplicates < most);
        let mut withheld_duplicates = 0;
        for flying in world.network.arrivals() {
            let envelope = flying.envelope();
            let Some(node) = world.node(envelope.to) else { continue };
            let admitting =
                if self.spec.makes_choices() { self.node_after_admission(node, flying) } else { None };
            let node = admitting.as_ref().unwrap_or(node);
            let input = || Input::Message { from: envelope.from, message: envelope.message.clone() };
            self.for_each_script(node, scripts_max, input, |script| {
                actions.push(Action::Deliver(envelope.clone(), script.clone()));
                if again {
                    actions.push(Action::Duplicate(envelope.clone(), script));
                } else {
                    withheld_duplicates += 1;
                }
            });
        }
        count_all_withheld(withheld, "duplicates", withheld_duplicates);
    }

    /// A copy of `node` after `admit_message` has seen the message. That call may change the machine, and
    /// with it the choices of the following step. Returns `None` if admission is waived or the call panics.
    fn node_after_admission(&self, node: &Node<S>, flying: &InFlight<MessageOf<S>>) -> Option<Node<S>> {
        let Envelope { from, message, .. } = flying.envelope();
        let mut node = self.has_admission.then(|| node.clone())?;
        catch_panic(|| node.machine.admit_message(*from, flying.origin(), message)).map(|_| node)
    }

    fn add_request_actions(
        &self,
        world: &World<S>,
        id: NodeId,
        node: &Node<S>,
        actions: &mut Vec<ActionOf<S>>,
        withheld: &mut Withheld,
        scripts_max: u32,
    ) {
        let mut requests = Vec::new();
        self.spec.requests(world, id, &mut requests);
        let more = self.limits.requests.is_none_or(|most| world.spent.requests < most);
        for request in requests {
            self.for_each_script(
                node,
                scripts_max,
                || Input::Request(request.clone()),
                |script| {
                    if more {
                        actions.push(Action::Request(id, request.clone(), script));
                    } else {
                        count_withheld(withheld, "requests");
                    }
                },
            );
        }
    }

    /// Calls `each` with every script of the `Start` step after a crash, which is part of the crash action.
    pub(super) fn for_each_restart(
        &self,
        id: NodeId,
        node: &Frozen<S>,
        cut: CrashCut,
        scripts_max: u32,
        each: &mut dyn FnMut(Script),
    ) {
        if self.spec.makes_choices() {
            self.restart_scripts(id, node, cut, scripts_max).iter().cloned().for_each(each);
        } else {
            each(Script::new());
        }
    }

    fn restart_scripts(
        &self,
        id: NodeId,
        node: &Frozen<S>,
        cut: CrashCut,
        scripts_max: u32,
    ) -> Arc<Vec<Script>> {
        let recover = || self.node_after_crash(id, node, cut).unwrap_or_else(|| Node::clone(node));
        let enumerate = |recovered: &Node<S>| {
            let mut scripts = Vec::new();
            self.for_each_script(recovered, scripts_max, || Input::Start, |script| scripts.push(script));
            Arc::new(scripts)
        };
        // A walk lists the crashes of all nodes before each action, but the action changes only one node. So
        // it would spend most of its time here without a cache. The lists of a search can be too long to keep.
        if scripts_max != WALK_SCRIPTS_MAX {
            return enumerate(&recover());
        }
        let cache = &mut *self.step_cache.local();
        cache.restart_scripts.get_or_insert_with(
            (node.fingerprint(), fingerprint(&cut)),
            RESTARTS_CACHED,
            || {
                // Most steps leave the disk alone, so the node recovers to a state that we have seen before.
                let recovered = Frozen::new(recover());
                let key = recovered.fingerprint();
                cache.start_scripts.get_or_insert_with(key, RESTARTS_CACHED, || enumerate(&recovered))
            },
        )
    }

    /// Adds an action for each operator mistake with which node `id` can be restarted. Adds none, and counts
    /// none as withheld, if the world has no budget for wrong starts.
    fn add_wrong_start_actions(
        &self,
        world: &World<S>,
        id: NodeId,
        node: &Node<S>,
        actions: &mut Vec<ActionOf<S>>,
        withheld: &mut Withheld,
        scripts_max: u32,
    ) {
        let most = self.limits.wrong_starts_max();
        if most == 0 {
            return;
        }
        for mistake in self.possible_mistakes(world, id) {
            self.step_cache.local().tally.step_facts.offers_wrong_start = true;
            if world.spent.wrong_starts >= most {
                count_withheld(withheld, "wrong_starts");
                continue;
            }
            let reborn =
                if self.spec.makes_choices() { self.node_after_wrong_start(id, node, mistake) } else { None };
            self.for_each_script(
                reborn.as_ref().unwrap_or(node),
                scripts_max,
                || Input::Start,
                |script| actions.push(Action::WrongStart(id, mistake, script)),
            );
        }
    }

    fn add_tick_actions(
        &self,
        world: &World<S>,
        id: NodeId,
        actions: &mut Vec<ActionOf<S>>,
        withheld: &mut Withheld,
    ) {
        let more = self.limits.ticks.is_none_or(|most| world.spent.ticks < most);
        for by in self.spec.ticks() {
            if more {
                actions.push(Action::Tick(id, *by));
            } else {
                count_withheld(withheld, "ticks");
            }
        }
    }

    /// Calls `visit` for each timer, tick, request, crash and wrong start that [`actions`](Self::actions)
    /// leaves out because of a bound, and passes the name of that bound.
    pub(crate) fn for_each_unoffered(
        &self,
        world: &World<S>,
        visit: &mut dyn FnMut(&ActionOf<S>, &'static str),
    ) {
        let is_spent = |spent, limit: Option<u64>| limit.is_some_and(|most| spent >= most);
        for (id, node) in world.ids().zip(world.nodes()) {
            for (timer, _) in node.ledger.timers().iter() {
                if !self.spec.can_expire(id, &timer) {
                    visit(&Action::Fire(id, timer, Script::new()), "can_expire");
                }
            }
            if is_spent(world.spent.ticks, self.limits.ticks) {
                for by in self.spec.ticks() {
                    visit(&Action::Tick(id, *by), "ticks");
                }
            }
            if is_spent(world.spent.requests, self.limits.requests) {
                let mut requests = Vec::new();
                self.spec.requests(world, id, &mut requests);
                for request in requests {
                    visit(&Action::Request(id, request, Script::new()), "requests");
                }
            }
            if is_spent(world.spent.crashes, self.limits.crashes) {
                visit(&Action::Crash(id, CrashPoint::after(0), Script::new()), "crashes");
            }
            if is_spent(world.spent.wrong_starts, self.limits.wrong_starts) {
                for mistake in self.possible_mistakes(world, id) {
                    visit(&Action::WrongStart(id, mistake, Script::new()), "wrong_starts");
                }
            }
        }
    }

    /// Whether the limit `requests` or a bound of the spec withholds `action`, which is a request. `in_flight` only delays it.
    pub(crate) fn is_withheld_request(&self, world: &World<S>, action: &ActionOf<S>) -> bool {
        let Action::Request(id, request, script) = action else { return false };
        let is_bounded = |node| {
            matches!(self.cached_step(*id, node, &Cause::Request(request), script), Err(Refused::Bound(_)))
        };
        self.limits.requests.is_some_and(|most| world.spent.requests >= most)
            || world.nodes.get(node_index(*id)).is_some_and(is_bounded)
    }

    /// Fills in the choices for the step that `action` causes, if machines make choices. `draw` receives the
    /// number of alternatives.
    pub(crate) fn fill_in_choices(
        &self,
        world: &World<S>,
        action: &mut ActionOf<S>,
        draw: &mut dyn FnMut(u32) -> u32,
    ) {
        if !self.spec.makes_choices() {
            return;
        }
        let Some(node) = action.node().and_then(|id| Some((id, world.node(id)?))) else { return };
        let (id, node): (NodeId, &Node<S>) = (node.0, node.1);
        let prepared = match action {
            Action::Deliver(envelope, _) | Action::Duplicate(envelope, _) => {
                world.network.get(envelope).and_then(|flying| self.node_after_admission(node, flying))
            }
            Action::Crash(_, point, _) => self.node_after_crash(id, node, point.cut()),
            Action::WrongStart(_, mistake, _) => self.node_after_wrong_start(id, node, *mistake),
            _ => None,
        };
        let node = prepared.as_ref().unwrap_or(node);
        let input: InputOf<S::Machine> = match &*action {
            Action::Deliver(Envelope { from, message, .. }, _)
            | Action::Duplicate(Envelope { from, message, .. }, _) => {
                Input::Message { from: *from, message: message.clone() }
            }
            Action::Fire(_, timer, _) => Input::Timer(*timer),
            Action::Request(_, request, _) => Input::Request(request.clone()),
            Action::Inbox(_, pick, _) => match node.picked_input(id, *pick) {
                Some(input) => input,
                None => return,
            },
            Action::Crash(..) | Action::WrongStart(..) => Input::Start,
            Action::Drop(_) | Action::Flush(_) | Action::Tick(..) => return,
        };
        if let Some(place) = action.script_mut() {
            *place = self.drawn_script(node, &input, draw);
        }
    }
}

pub(crate) fn count_withheld(withheld: &mut Withheld, bound: &'static str) {
    count_all_withheld(withheld, bound, 1);
}

fn count_all_withheld(withheld: &mut Withheld, bound: &'static str, actions: u64) {
    if actions > 0 {
        *withheld.entry(bound).or_default() += actions;
    }
}
