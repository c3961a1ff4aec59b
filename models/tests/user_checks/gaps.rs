//! A world that lacks some behaviour of its machines does not hold, and its failure names the remedy.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use quorate_check::check::{Check, Kind, Progress, Protocol, RunOptions};
use quorate_check::cli::{HOLDS, Screen, VIOLATED};
use quorate_check::explore::{self, WorldCheck};
use quorate_check::liveness::{self, LeadsTo, LivenessCheck};
use quorate_check::prelude::*;
use quorate_check::spec::{Event, ensure};
use quorate_check::world::{Action, ActionOf, Rules};
use quorate_check::{assert_holds, assert_holds_with_stateright};

const NAME: CellId = CellId(0);
const QUIET: &str = "no bell rings";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Habit {
    Ignores,
    Rings,
    /// It rings once the clock has moved.
    RingsLater,
    Calls(u64),
    CallsBothOthers,
    /// It calls the next node, which calls both others.
    Relays,
    /// It changes at its start, and then only sets a timer.
    Dozes,
    /// At its start, the first node sends a message to itself.
    CallsItselfAtStart,
    /// At its start, the last of this many choices rings.
    ChoosesAtStart(u32),
    /// At its first start, it announces a name that is not yet durable.
    AnnouncesAtStart,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
struct Bell {
    me: NodeId,
    #[permute(skip)]
    habit: Habit,
    has_name: bool,
    has_rung: bool,
}

impl Machine for Bell {
    type Config = ();
    type Message = ();
    type Timer = ();
    type Request = ();
    type Cell = ();
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match (self.habit, input) {
            (Habit::Relays, Input::Request(())) if self.me == NodeId(0) => cx.send(NodeId(1), ()),
            (Habit::Relays, Input::Message { .. }) if self.me == NodeId(1) => {
                cx.send(NodeId(0), ());
                cx.send(NodeId(2), ());
            }
            (Habit::Dozes, Input::Start) => self.has_name = true,
            (Habit::Dozes, Input::Request(())) => cx.set_timer((), Delay::exactly(Duration::from_secs(1))),
            (Habit::CallsItselfAtStart, Input::Start) if self.me == NodeId(0) => cx.send(self.me, ()),
            (Habit::Rings, Input::Request(())) | (_, Input::Message { .. }) => self.has_rung = true,
            (Habit::RingsLater, Input::Request(())) => {
                self.has_name = true;
                cx.set_timer((), Delay::exactly(Duration::from_nanos(1)));
            }
            (Habit::RingsLater, Input::Timer(())) => self.has_rung = cx.now().0 > 0,
            (Habit::Calls(id), Input::Request(())) => cx.send(NodeId(id), ()),
            (Habit::CallsBothOthers, Input::Request(())) => {
                (1..3).for_each(|ahead| cx.send(NodeId((self.me.0 + ahead) % 3), ()));
            }
            (Habit::ChoosesAtStart(count), Input::Start) => self.has_rung = cx.choose(count) == count - 1,
            (Habit::AnnouncesAtStart, Input::Start) if self.me == NodeId(0) && !self.has_name => {
                self.has_name = true;
                cx.persist(Record::Put { cell: NAME, value: () });
                cx.send_immediate(NodeId(1), ());
            }
            _ => {}
        }
    }
}

#[derive(Clone)]
struct Bells {
    habit: Habit,
    properties: fn() -> Vec<Property<Self>>,
    waivers: &'static [Waiver],
    ticks: &'static [i64],
    makes_choices: bool,
    claims: usize,
    begins_after_request: bool,
}

fn bells(habit: Habit) -> Bells {
    let properties =
        || vec![Property::always(QUIET, |world| world.machines().all(|bell: &Bell| !bell.has_rung))];
    Bells {
        habit,
        properties,
        waivers: &[],
        ticks: &[],
        makes_choices: false,
        claims: 0,
        begins_after_request: false,
    }
}

fn ringing(properties: fn() -> Vec<Property<Bells>>) -> Bells {
    Bells { properties, ..bells(Habit::Rings) }
}

impl Spec for Bells {
    type Machine = Bell;
    type History = ();

    fn nodes(&self) -> usize {
        3
    }

    fn recover(&self, me: NodeId, disk: &ImageOf<Self>, _: u64) -> Result<Bell, RecoverError> {
        Ok(Bell { me, habit: self.habit, has_name: disk.get(NAME).is_some(), has_rung: false })
    }

    fn check_durable_state(&self, bell: &Bell, _: &ImageOf<Self>) -> Result<(), &'static str> {
        let needs_name = self.habit == Habit::AnnouncesAtStart && bell.me == NodeId(0);
        ensure(bell.has_name || !needs_name, "the first node has a name")
    }

    fn requests(&self, _: &World<Self>, _: NodeId, requests: &mut Vec<()>) {
        requests.push(());
    }

    fn properties(&self) -> Vec<Property<Self>> {
        (self.properties)()
    }

    fn waivers(&self) -> &[Waiver] {
        self.waivers
    }

    fn prologue(&self, _: &World<Self>, offered: &[ActionOf<Self>]) -> Option<ActionOf<Self>> {
        offered
            .iter()
            .find(|action| self.begins_after_request && matches!(action, Action::Request(..)))
            .cloned()
    }

    fn makes_choices(&self) -> bool {
        self.makes_choices
    }

    fn ticks(&self) -> &[i64] {
        self.ticks
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        let claim = || LeadsTo { name: "it ends", from: |_| false, to: |_| true, allowed_forever: |_| true };
        std::iter::repeat_with(claim).take(self.claims).collect()
    }
}

fn limits(in_flight: u64) -> Limits {
    Limits { requests: Some(1), ticks: Some(1), ..Limits::faults(in_flight, 1, 0) }
}

/// Each way in which a test can check a world.
const ENTRY_POINTS: [fn(Bells, Limits); 3] = [assert_holds, assert_holds_with_stateright, |spec, limits| {
    let world: &dyn Check = &WorldCheck::new("bells", "world", "", move |_| (spec.clone(), limits));
    world.assert_holds(&RunOptions::default());
}];

#[track_caller]
fn assert_panics(check: impl FnOnce(), words: &[&str]) {
    let panic = catch_unwind(AssertUnwindSafe(check)).expect_err("the check fails");
    let text: &String = panic.downcast_ref().unwrap();
    for words in words {
        assert!(text.contains(words), "{words:?} is missing in\n{text}");
    }
}

#[track_caller]
fn assert_fails(spec: &Bells, limits: Limits, words: &[&str]) {
    for check in ENTRY_POINTS {
        assert_panics(|| check(spec.clone(), limits), words);
    }
}

#[track_caller]
fn assert_passes(spec: &Bells, limits: Limits) {
    for check in ENTRY_POINTS {
        check(spec.clone(), limits);
    }
}

#[test]
fn crashes_and_ignored_requests_are_not_enough() {
    assert_fails(
        &bells(Habit::Ignores),
        limits(1),
        &["NEVER REACHED: a step changes a machine", "offer a request"],
    );
}

#[test]
fn a_world_without_a_step_has_a_verdict_of_its_own() {
    let without_steps = Limits { requests: Some(0), ..Limits::faults(1, 0, 0) };
    assert_fails(&bells(Habit::Ignores), without_steps, &["no step leads out of the initial state"]);
}

#[test]
fn the_first_start_and_timers_are_not_enough() {
    let without_crashes = Limits { crashes: Some(0), ..limits(1) };
    assert_fails(&bells(Habit::Dozes), without_crashes, &["NEVER REACHED: a step changes a machine"]);
}

/// It counts requests in its history, and its machine ignores them.
#[derive(Clone)]
struct Turnstile;

impl Spec for Turnstile {
    type Machine = Bell;
    type History = u8;

    fn nodes(&self) -> usize {
        1
    }

    fn recover(&self, me: NodeId, _: &ImageOf<Self>, _: u64) -> Result<Bell, RecoverError> {
        Ok(Bell { me, habit: Habit::Ignores, has_name: false, has_rung: false })
    }

    fn check_durable_state(&self, _: &Bell, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, _: &World<Self>, _: NodeId, requests: &mut Vec<()>) {
        requests.push(());
    }

    fn observe(&self, seen: &Observation<'_, Self>, count: &mut u8) -> Result<(), &'static str> {
        *count += u8::from(matches!(seen.event, Event::Requested(_)));
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        Vec::new()
    }
}

#[test]
fn a_request_that_changes_only_the_history_is_enough() {
    assert_holds(Turnstile, limits(1));
}

#[test]
fn a_clock_that_is_read_must_move() {
    let spec = bells(Habit::RingsLater);
    assert_fails(&spec, limits(1), &["the clock that the steps read moves", "`Spec::ticks`"]);
    assert_fails(&Bells { ticks: &[1], ..spec }, limits(1), &[QUIET]);
    assert_passes(&Bells { ticks: &[1], properties: Vec::new, ..spec }, limits(1));
    let without_ticks = Limits { ticks: Some(0), ..limits(1) };
    assert_fails(&Bells { ticks: &[1], ..spec }, without_ticks, &["the clock that the steps read moves"]);
    assert_passes(&Bells { waivers: &[Waiver::FrozenClock], ..spec }, limits(1));
}

#[test]
fn a_message_to_an_unknown_node_is_reported() {
    assert_fails(&bells(Habit::Calls(2)), limits(1), &[QUIET]);
    let spec = bells(Habit::Calls(3));
    assert_fails(&spec, limits(1), &["each message goes to a node of the world", "the ids from 0"]);
    assert_passes(&Bells { waivers: &[Waiver::UnknownReceivers], ..spec }, limits(1));
}

#[test]
fn a_broadcast_must_fit_in_flight() {
    let spec = bells(Habit::CallsBothOthers);
    assert_fails(&spec, limits(2), &[QUIET]);
    assert_passes(&Bells { properties: Vec::new, ..spec }, limits(2));
    assert_fails(&spec, limits(1), &["the messages of each step fit in flight", "`Limits::in_flight`"]);
    assert_passes(&Bells { waivers: &[Waiver::OversizedSteps], ..spec }, limits(1));
}

#[test]
fn a_step_is_oversized_only_if_it_would_not_fit_into_an_empty_network() {
    let calling = Bells { properties: Vec::new, ..bells(Habit::Calls(2)) };
    assert_passes(&calling, Limits { requests: Some(2), ..limits(1) });
    assert_fails(&bells(Habit::Relays), limits(1), &["the messages of each step fit in flight"]);
}

#[test]
fn each_choice_of_the_first_start_is_explored() {
    let spec = bells(Habit::ChoosesAtStart(3));
    let without_crashes = Limits { crashes: Some(0), ..limits(1) };
    assert_fails(&spec, without_crashes, &["undeclared choices", "`Spec::makes_choices`"]);
    assert_fails(&Bells { makes_choices: true, ..spec }, without_crashes, &[QUIET]);
    let many = Bells { makes_choices: true, ..bells(Habit::ChoosesAtStart(1000)) };
    assert_fails(&many, without_crashes, &["more than 4096 combinations", "`Waiver::FirstStart`"]);
}

#[test]
fn the_records_of_the_first_start_can_be_late() {
    const DURABLE: &str = "an announced name is durable";
    let properties = || {
        let is_durable = |world: &World<Bells>| {
            !world.nodes()[1].machine.has_rung || world.nodes()[0].disk().get(NAME).is_some()
        };
        vec![Property::always(DURABLE, is_durable)]
    };
    let spec = Bells { properties, ..bells(Habit::AnnouncesAtStart) };
    assert_fails(&spec, limits(1), &[DURABLE, "begins in another initial state", "its drawing"]);
    assert_passes(&Bells { waivers: &[Waiver::FirstStart], ..spec }, limits(1));
    assert_passes(&Bells { begins_after_request: true, ..spec }, limits(1));
}

#[test]
fn a_crash_that_loses_all_records_leads_to_a_first_start() {
    assert_passes(&Bells { properties: Vec::new, ..bells(Habit::AnnouncesAtStart) }, limits(1));
}

/// The only step of this world leads from one initial state to the other.
#[test]
fn the_loopbacks_of_the_first_start_can_be_late() {
    let properties =
        || vec![Property::sometimes(QUIET, |world: &World<Bells>| !world.nodes()[0].machine.has_rung)];
    let spec = Bells { properties, ..bells(Habit::CallsItselfAtStart) };
    assert_passes(&spec, Limits { requests: Some(0), ..Limits::faults(1, 0, 0) });
}

fn with_unmet_premise() -> Vec<Property<Bells>> {
    let others = std::iter::repeat_with(|| Property::always("anything", |_| true)).take(70);
    others.chain([Property::always("the last", |_| true).with_premise(|_, _| false)]).collect()
}

#[test]
fn a_premise_must_be_met() {
    let spec = ringing(with_unmet_premise);
    assert_fails(
        &spec,
        limits(1),
        &["VACUOUS: no state meets the premise of \"the last\"", "`Waiver::UnmetPremises`"],
    );
    assert!(
        !explore::run(Rules::new(spec.clone(), limits(1)), &RunOptions::default(), &Progress::default())
            .holds()
    );
    assert_passes(&Bells { waivers: &[Waiver::UnmetPremises], ..spec }, limits(1));
    assert_passes(&ringing(|| vec![Property::always("met", |_| true).with_premise(|_, _| true)]), limits(1));
}

#[test]
fn a_search_that_stops_early_does_not_judge_premises() {
    let world: &dyn Check =
        &WorldCheck::new("bells", "world", "", |_| (ringing(with_unmet_premise), limits(1)));
    let options = RunOptions { max_states: Some(0), ..RunOptions::default() };
    assert_panics(|| drop(world.assert_holds(&options)), &["INCOMPLETE"]);
}

#[test]
fn a_cross_checked_world_retains_its_waivers() {
    let spec = Bells { waivers: &[Waiver::UnmetPremises], ..ringing(with_unmet_premise) };
    protocol(spec).cross_checked("world").checks[0].assert_holds(&RunOptions::default());
}

/// The exit status and the output of `check` on this protocol.
fn checked(protocol: Protocol, options: &[&str]) -> (u8, String) {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let args = ["verify", "check"].iter().chain(options).map(Into::into);
    let status =
        cli::run(&Registry::new("verify", vec![protocol]), args, &mut Screen::plain(&mut out, &mut err));
    (status, String::from_utf8(out).unwrap())
}

fn protocol(spec: Bells) -> Protocol {
    Protocol::new("bells", "").world("world", "", move |_| (spec.clone(), limits(1)))
}

#[test]
fn each_output_shows_an_unmet_premise_also_beside_a_counterexample() {
    let folder = tempfile::tempdir().unwrap();
    let spec = Bells { waivers: &[Waiver::UnmetPremises], ..ringing(with_unmet_premise) };
    for (option, words) in [
        ("--json", "\"verdict\": \"vacuous\""),
        ("--junit", "<failure message=\"VACUOUS"),
        ("--markdown", "violated in 1 of 2"),
        ("--html", "violated in 1 of 2"),
    ] {
        let file = folder.path().join(option);
        let both =
            protocol(spec.clone()).counterexample("limit", "", QUIET, |_| (bells(Habit::Rings), limits(1)));
        let traces = folder.path().to_str().unwrap();
        let (status, out) = checked(both, &[option, file.to_str().unwrap(), "--trace", traces]);
        assert_eq!(status, VIOLATED, "{out}");
        let text = std::fs::read_to_string(file).unwrap();
        assert!(text.contains(words), "{words:?} is missing in\n{text}");
    }
}

#[test]
fn a_premise_that_only_a_counterexample_meets_is_unmet() {
    let properties = || {
        let quiet = Property::<Bells>::always(QUIET, |world| world.machines().all(|bell| !bell.has_rung));
        vec![quiet.with_premise(|seen, ()| seen.after.has_rung)]
    };
    let silent = Bells { properties, waivers: &[Waiver::FrozenClock], ..bells(Habit::RingsLater) };
    let both = protocol(silent).counterexample("limit", "", QUIET, move |_| (ringing(properties), limits(1)));
    let traces = tempfile::tempdir().unwrap();
    let (status, out) = checked(both, &["--trace", traces.path().to_str().unwrap()]);
    assert!(status == VIOLATED && out.contains("no state of any world meets the premise"), "{out}");
}

#[test]
fn the_command_line_names_the_remedy_of_a_gap() {
    let (status, out) = checked(protocol(bells(Habit::RingsLater)), &[]);
    assert!(status == VIOLATED && out.contains("Remedy: list steps of the clock"), "{out}");
    assert_eq!(checked(protocol(ringing(Vec::new)), &[]).0, HOLDS);
}

#[test]
fn a_property_that_no_search_checks_is_refused() {
    let eventually = || vec![Property { kind: Kind::Eventually, ..Property::always("never", |_| false) }];
    assert_fails(&ringing(eventually), limits(1), &["write it as a `LeadsTo`"]);
}

#[test]
fn many_sometimes_properties_are_reached_or_refused() {
    fn reached<const COUNT: usize>() -> Vec<Property<Bells>> {
        std::iter::repeat_with(|| Property::sometimes("at once", |_| true)).take(COUNT).collect()
    }
    assert_passes(&ringing(reached::<70>), limits(1));
    let spec = ringing(reached::<130>);
    assert_holds(spec.clone(), limits(1));
    assert_panics(|| assert_holds_with_stateright(spec, limits(1)), &["stateright tracks 128 properties"]);
}

#[test]
fn a_liveness_world_says_what_its_claims_lack() {
    for (claims, words) in
        [(0, "`Spec::liveness_properties`"), (1, "no state meets the premise of \"it ends\"")]
    {
        let spec = Bells { claims, ..ringing(Vec::new) };
        let world: &dyn Check = &LivenessCheck::new("bells", "live", "", move |_| (spec.clone(), limits(1)));
        assert_panics(|| drop(world.assert_holds(&RunOptions::default())), &[words]);
    }
}

#[test]
fn a_liveness_world_has_the_gaps_and_waivers_of_a_safety_world() {
    let fails = |spec, name| {
        let rules = Rules::new(Bells { claims: 1, ..spec }, limits(1));
        let report = liveness::run(rules, &RunOptions::default(), &Progress::default());
        report.properties.iter().any(|property| property.name == name && !property.holds)
    };
    assert!(fails(bells(Habit::RingsLater), "the clock that the steps read moves"));
    assert!(fails(ringing(with_unmet_premise), "the last"));
    let waived = Bells { waivers: &[Waiver::UnmetPremises], ..ringing(with_unmet_premise) };
    assert!(!fails(waived.clone(), "the last"));
    assert!(
        LivenessCheck::new("bells", "live", "", move |_| (waived.clone(), limits(1)))
            .waives(Waiver::UnmetPremises)
    );
}
