//! Each scenario has a bug that needs one freedom of a real node: of its disk, its crashes or its network.

use quorate_check::check::{Check, Level, Progress, RunOptions};
use quorate_check::explore::WorldCheck;
use quorate_check::liveness::LeadsTo;
use quorate_check::prelude::*;
use quorate_check::{assert_all_hold, assert_all_hold_with_stateright, assert_walks_hold};

use super::assert_fails;
use super::scenario::{CELL, CLAIM, LOG, Letter, PEER, SCENARIO, SOON, Scenario, claim, count_at, limits};

/// Both engines and the walks must refute the claim. The trace must have `words`, and survive its file for the drawing.
#[track_caller]
fn assert_refuted(scenario: &Scenario, limits: Limits, words: &str) {
    let words = ["VIOLATED", CLAIM, words];
    let text = assert_fails(|| assert_all_hold(scenario.clone(), limits), &words);
    assert!(text.contains("its drawing: "), "{text}");
    assert_fails(|| assert_all_hold_with_stateright(scenario.clone(), limits), &words);
    let walks = std::panic::catch_unwind(|| assert_walks_hold(scenario.clone(), limits, 0..2000, 30));
    assert!(walks.expect_err("a walk finds it").downcast_ref::<String>().unwrap().contains(CLAIM));
}

fn append_three(cx: &mut dyn Context<super::scenario::Puppet>) {
    (1..=3).for_each(|index| cx.persist(Record::append(LOG, index, 1)));
}

#[test]
fn a_crash_loses_a_notice_between_two_durable_records() {
    let outbox = Scenario {
        step: |puppet, input, cx| {
            if input == Input::Request(0) {
                cx.persist(Record::Put { cell: CELL, value: 1 });
            } else if puppet.recovered != 1 {
                return;
            }
            cx.notify(1);
            cx.notify(2);
            cx.persist(Record::Put { cell: CELL, value: 2 });
        },
        // Only the second notice of the two must be lost, so a crash that loses both is not enough.
        properties: || {
            claim(|world| world.nodes()[0].disk().get(CELL) != Some(&2) || *world.history() != [1])
        },
        ..SCENARIO
    };
    assert_refuted(&outbox, limits(1, 1), "| losing tells 2");
    assert_all_hold(outbox, limits(1, 0));
}

#[test]
fn a_crash_separates_two_outputs_of_one_step() {
    let announcer = Scenario {
        step: |puppet, input, cx| match input {
            Input::Request(_) => {
                cx.send(PEER, Letter::Plain(1));
                cx.notify(1);
            }
            Input::Message { .. } => puppet.count = 1,
            _ => {}
        },
        properties: || claim(|world| count_at(world, 1) == 0 || !world.history().is_empty()),
        ..SCENARIO
    };
    assert_refuted(&announcer, limits(1, 1), "crashes during that step, losing tells 1");
    assert_all_hold(Scenario { waivers: &[Waiver::WholeSteps], ..announcer }, limits(1, 1));
}

#[test]
fn a_load_returns_any_prefix_of_its_entries() {
    let replay = Scenario {
        step: |puppet, input, cx| match input {
            Input::Request(_) => {
                append_three(cx);
                cx.load(LOG, 1, 3);
            }
            Input::Loaded { entries, .. } => puppet.count = entries.iter().sum(),
            _ => {}
        },
        properties: || claim(|world| count_at(world, 0) != 2),
        ..SCENARIO
    };
    assert_refuted(&replay, limits(1, 0), "(only some of the entries)");
}

#[test]
fn a_load_sees_later_records_only_of_its_own_fsync() {
    let reader = Scenario {
        step: |puppet, input, cx| match input {
            Input::Request(_) => {
                cx.persist(Record::append(LOG, 1, 1));
                cx.load(LOG, 1, 2);
                cx.persist(Record::append(LOG, 2, 1));
            }
            Input::Loaded { entries, .. } => puppet.count = entries.iter().sum(),
            _ => {}
        },
        properties: || claim(|world| count_at(world, 0) < 2),
        ..SCENARIO
    };
    assert_refuted(&reader, limits(1, 0), "(the load sees later records of the same fsync)");
    let without_waiting = Scenario {
        step: |puppet, input, cx| match input {
            Input::Request(_) => {
                cx.load(LOG, 1, 3);
                append_three(cx);
            }
            Input::Loaded { entries, .. } => puppet.count = entries.iter().sum(),
            _ => {}
        },
        ..reader
    };
    assert_all_hold(without_waiting, limits(1, 0));
}

#[test]
fn a_message_to_the_node_itself_overtakes_a_load() {
    let reader = Scenario {
        step: |puppet, input, cx| match input {
            Input::Request(_) => {
                cx.load(LOG, 1, 1);
                cx.send(puppet.me, Letter::Plain(0));
            }
            Input::Loaded { .. } => puppet.count = 1,
            Input::Message { .. } => cx.notify(puppet.count),
            _ => {}
        },
        properties: || claim(|world| !world.history().contains(&0)),
        ..SCENARIO
    };
    assert_refuted(&reader, limits(1, 0), "(it overtakes a load)");
}

#[test]
fn a_load_overtakes_a_response_of_the_application() {
    let asker = Scenario {
        step: |puppet, input, cx| match input {
            Input::Request(0) => {
                cx.notify(0);
                cx.load(LOG, 1, 1);
            }
            Input::Request(_) => puppet.count = 1,
            Input::Loaded { .. } => cx.notify(1 + puppet.count),
            _ => {}
        },
        response: Some(1),
        properties: || claim(|world| !world.history().contains(&1)),
        ..SCENARIO
    };
    assert_refuted(&asker, limits(1, 0), "(it overtakes a response of the application)");
}

#[test]
fn a_load_arrives_although_loopbacks_keep_overtaking_it() {
    let spinner = Scenario {
        step: |puppet, input, cx| match input {
            Input::Request(_) => {
                puppet.count = 1;
                cx.load(LOG, 1, 1);
                cx.send(puppet.me, Letter::Plain(0));
            }
            Input::Message { message, .. } => cx.send(puppet.me, message),
            Input::Loaded { .. } => puppet.count = 0,
            _ => {}
        },
        leads_to: || vec![drains()],
        waivers: &[Waiver::EndingRequests],
        ..SCENARIO
    };
    assert_all_hold(spinner, limits(1, 0));
}

fn drains() -> LeadsTo<Scenario> {
    LeadsTo {
        name: CLAIM,
        from: |it| count_at(it, 0) > 0,
        to: |it| count_at(it, 0) == 0,
        allowed_forever: |_| true,
    }
}

const DEBITS: Scenario = Scenario {
    step: |puppet, input, cx| match input {
        Input::Request(_) => (0..2).for_each(|_| cx.send(PEER, Letter::Plain(60))),
        Input::Message { .. } => puppet.count += 1,
        _ => {}
    },
    properties: || claim(|world| count_at(world, 1) < 2),
    ..SCENARIO
};

#[test]
fn two_equal_messages_both_arrive_unless_the_spec_merges_them() {
    assert_refuted(&DEBITS, limits(1, 0), "Plain(60)");
    assert_refuted(&Scenario { hides_faults: true, ..DEBITS }, limits(1, 0), "Plain(60)");
    assert_all_hold(Scenario { merges: true, ..DEBITS }, limits(1, 0));
}

#[test]
fn late_losses_drop_one_of_two_equal_messages_for_space() {
    let crowded = Scenario {
        step: |puppet, input, cx| match input {
            Input::Request(_) => {
                puppet.count += 1;
                (0..2).for_each(|_| cx.send(PEER, Letter::Plain(0)));
            }
            Input::Message { .. } => puppet.count += 1,
            _ => {}
        },
        properties: || claim(|world| (count_at(world, 0), count_at(world, 1)) != (2, 0)),
        hides_faults: true,
        ..SCENARIO
    };
    let limits = Limits { in_flight: Some(3), ..limits(2, 0) };
    assert_fails(|| assert_all_hold(crowded, limits), &[CLAIM, "(lost)"]);
}

const RESENDS: Scenario = Scenario {
    step: |puppet, input, cx| {
        if puppet.me != PEER && matches!(input, Input::Start | Input::Timer(_)) {
            cx.send(PEER, Letter::Plain(0));
            cx.set_timer(0, SOON);
        }
    },
    properties: || claim(|_| true),
    ..SCENARIO
};

#[test]
fn endless_retransmissions_need_a_limit_of_messages() {
    let unlimited = Limits { in_flight: None, ..limits(0, 0) };
    assert_fails(|| assert_all_hold(RESENDS, unlimited), &["set `Limits::in_flight`"]);
    assert_all_hold(RESENDS, Limits { duplicates: None, ..unlimited });
}

#[test]
fn a_message_arrives_as_it_decodes() {
    let credit = Scenario {
        step: |puppet, input, cx| match input {
            Input::Request(_) => cx.send(PEER, Letter::Skipped(5)),
            Input::Message { message: Letter::Skipped(amount), .. } => puppet.count = 1 + amount,
            _ => {}
        },
        properties: || claim(|world| count_at(world, 1) != 1),
        ..SCENARIO
    };
    assert_refuted(&credit, limits(1, 0), "Skipped(0)");
    assert_all_hold(Scenario { waivers: &[Waiver::Encoding], ..credit }, limits(1, 0));
}

#[test]
fn a_message_that_does_not_decode_fails_the_check() {
    let step: super::scenario::Step = |_, input, cx| {
        if input == Input::Request(0) {
            cx.send(PEER, Letter::Optional { value: None });
        }
    };
    let words = ["can be encoded and decoded", "Optional { value: None } cannot", "Waiver::Encoding"];
    assert_fails(|| assert_all_hold(Scenario { step, ..SCENARIO }, limits(1, 0)), &words);
}

/// Sends 1, 2, 1 and 3. The peer reports each as a notice.
const SEQUENCE: Scenario = Scenario {
    step: |_, input, cx| match input {
        Input::Request(_) => [1, 2, 1, 3].into_iter().for_each(|it| cx.send(PEER, Letter::Plain(it))),
        Input::Message { message: Letter::Plain(value), .. } => cx.notify(value),
        _ => {}
    },
    properties: || {
        claim(|world| {
            let mut sent = [1, 2, 1, 3].iter();
            world.history().iter().all(|received| sent.any(|it| it == received))
        })
    },
    is_ordered: true,
    ..SCENARIO
};

#[test]
fn an_ordered_channel_delivers_in_order() {
    assert_all_hold(SEQUENCE, limits(1, 1));
    assert_all_hold(Scenario { hides_faults: true, merges: true, ..SEQUENCE }, limits(1, 1));
    assert_walks_hold(SEQUENCE, limits(1, 1), 0..50, 20);
    assert_refuted(&Scenario { is_ordered: false, ..SEQUENCE }, limits(1, 0), "n0 -> n1");
}

#[test]
fn an_ordered_channel_loses_messages_unless_it_is_lossless() {
    let gapless =
        Scenario { properties: || claim(|world| [1, 2, 1, 3].starts_with(world.history())), ..SEQUENCE };
    assert_refuted(&gapless, limits(1, 0), "(lost)");
    assert_all_hold(Scenario { is_lossy: false, ..gapless }, limits(1, 0));
}

#[test]
fn a_crash_loses_a_message_that_a_lossless_channel_has_delivered() {
    let properties = || claim(|world| [1, 2, 1, 3].starts_with(world.history()));
    assert_refuted(
        &Scenario { properties, is_lossy: false, ..SEQUENCE },
        limits(1, 1),
        "crashes during that step",
    );
}

#[test]
fn atomic_flushes_let_a_loopback_arrive_between_two_records() {
    let hasty = Scenario {
        step: |puppet, input, cx| match input {
            Input::Request(_) => {
                cx.persist(Record::Put { cell: CELL, value: 1 });
                cx.send(puppet.me, Letter::Plain(0));
                cx.persist(Record::Put { cell: CELL, value: 2 });
            }
            Input::Message { message, .. } if puppet.me != PEER => cx.send_immediate(PEER, message),
            Input::Message { .. } => puppet.count = 1,
            _ => {}
        },
        properties: || {
            claim(|world| count_at(world, 1) == 0 || world.nodes()[0].disk().get(CELL) == Some(&2))
        },
        hides_faults: true,
        ..SCENARIO
    };
    assert_refuted(&hasty, limits(1, 1), "hears itself");
}

#[test]
fn heartbeats_that_fill_the_network_do_not_starve_another_timer() {
    let two_timers = Scenario {
        step: |puppet, input, cx| match input {
            Input::Start if puppet.me != PEER => (0..2).for_each(|timer| cx.set_timer(timer, SOON)),
            Input::Timer(timer) => {
                cx.send(PEER, Letter::Plain(timer));
                cx.set_timer(timer, SOON);
            }
            Input::Message { message: Letter::Plain(timer), .. } => puppet.count |= timer,
            _ => {}
        },
        leads_to: || {
            vec![LeadsTo { from: |it| count_at(it, 1) == 0, to: |it| count_at(it, 1) == 1, ..drains() }]
        },
        waivers: &[Waiver::EndingRequests],
        ..SCENARIO
    };
    assert_all_hold(two_timers.clone(), limits(0, 0));
    assert_all_hold(Scenario { is_ordered: true, ..two_timers }, limits(0, 0));
}

/// The built-in search skips a successor whose fingerprint it knows in advance, and stateright builds each.
#[test]
fn both_engines_count_the_same_states_without_reductions() {
    let chatter = Scenario {
        step: |puppet, input, cx| {
            let other = NodeId(1 - puppet.me.0);
            match input {
                Input::Request(_) | Input::Timer(_) => cx.send(other, Letter::Plain(puppet.count)),
                Input::Message { message: Letter::Plain(value), .. } if value == puppet.count => {
                    puppet.count = (value + 1) % 3;
                    cx.persist(Record::Put { cell: CELL, value });
                    cx.send(other, Letter::Plain(value));
                    cx.set_timer(0, SOON);
                }
                _ => {}
            }
        },
        properties: || claim(|_| true),
        waivers: &[Waiver::Repetition],
        ..SCENARIO
    };
    for (merges, is_lossy) in [(false, true), (true, true), (false, false)] {
        let scenario = Scenario { merges, is_lossy, ..chatter.clone() };
        let limits = Limits { requests: Some(2), ..Limits::faults(2, 1, 1) };
        let world = WorldCheck::new("", "", "", move |_| (scenario.clone(), limits));
        let counts = |check: &dyn Check| {
            let report = check.run(Level::Quick, &RunOptions::default(), &Progress::default());
            assert!(report.holds() && report.unique > 1000, "{report:?}");
            (report.unique, report.states, report.withheld)
        };
        assert_eq!(counts(&world), counts(&*world.on_stateright().unwrap()));
    }
}
