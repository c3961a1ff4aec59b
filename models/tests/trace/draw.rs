//! Sequence diagrams of traces: each event is drawn once, and no labels overlap.

use std::cell::Cell;

use proptest::collection::vec;
use proptest::prelude::any;
use quorate_check::check::Level;
use quorate_check::draw::layout::Layout;
use quorate_check::draw::{
    Delivery, Drawing, Lane, LocalKind, PhaseLabel, PhaseSpan, Row, RowKind, UndeliveredMessage,
};
use quorate_check::spec::Spec;
use quorate_check::trace::{
    Header, RecordedTrace, RecordedTraceOf, Replayer, TraceErrorKind, WorldRef, read,
};
use quorate_check::walk::walk_by;
use quorate_check::world::{Limits, Rules};
use quorate_models::breaker::BreakerSpec;
use quorate_models::raft::Swarm;

use super::{TWO_WINNERS, rules, runner};
use crate::claim::{Bug, Claims};

fn two_winners() -> Drawing {
    rules(Bug::VoteBeforePersist).drawing(TWO_WINNERS).expect("a drawing")
}

/// Draws a random walk.
fn drawn<S: Spec>(rules: &Rules<S>, choices: Vec<u16>) -> Drawing {
    let walk = walk_by(rules, choices, |_, _, _| {});
    let world = WorldRef::check("walk", Level::Quick, Limits::default());
    let text =
        rules.write(&RecordedTrace::new(Header::new("some", world), walk.trace)).expect("a trace file");
    rules.drawing(&text).expect("a valid trace")
}

#[test]
fn a_trace_is_exported_as_a_mermaid_diagram() {
    assert_eq!(two_winners().mermaid(), include_str!("../traces/claim-basic-at-most-one-winner.mmd"));
}

#[test]
fn a_drawing_shows_every_event() {
    let drawing = two_winners();
    assert_eq!(drawing.title, "claim/basic");
    assert_eq!(drawing.violated.as_deref(), Some("at most one winner"));
    // A flush right after the step that wrote is drawn in the same row.
    let recorded: RecordedTraceOf<Claims> = read(TWO_WINNERS).expect("readable");
    let steps: Vec<usize> = drawing.rows.iter().map(|row| row.step).collect();
    assert_eq!(steps.len(), recorded.trace.event_count());
    assert!(steps.is_sorted() && steps.first() == Some(&1));
    let folded: usize = drawing.rows.iter().map(|row| row.text.matches("; then ").count()).sum();
    assert_eq!(steps.len() + folded, recorded.trace.actions.len());
    assert_eq!(drawing.lanes.len(), 3);
    let crashes =
        drawing.rows.iter().filter(|row| matches!(&row.kind, RowKind::Local { kind: LocalKind::Crash, .. }));
    let lost: Vec<&Row> = crashes.collect();
    assert!(matches!(&lost[..], [row] if row.text.contains("losing write:")), "{lost:?}");
    // A message was sent before it arrives, in the last row in which its sender took a step.
    for (at, row) in drawing.rows.iter().enumerate() {
        if let RowKind::Message { from, sent, .. } = &row.kind {
            assert!(*sent >= 1 && *sent <= at, "{row:?}");
            let sender = match &drawing.rows[*sent - 1].kind {
                RowKind::Message { to, .. } => to,
                RowKind::Local { lane, .. } => lane,
            };
            assert_eq!(sender, from, "{row:?}");
        }
    }
    let winners = drawing.phases.iter().filter(|span| span.phase.label == "winner");
    assert_eq!(winners.count(), 2);
}

/// Asserts that the SVG is well-formed and shows each event once.
fn assert_whole(drawing: &Drawing) {
    let svg = drawing.svg();
    let document = roxmltree::Document::parse(&svg).unwrap_or_else(|error| panic!("{error}: {svg}"));
    let steps: Vec<usize> = document
        .descendants()
        .filter_map(|node| node.attribute("data-step"))
        .map(|step| step.parse().expect("a number"))
        .collect();
    assert_eq!(steps, (1..=drawing.rows.len()).collect::<Vec<_>>());
    let arrows = document.descendants().filter(|node| node.attribute("class") == Some("q-arrow")).count();
    let messages = drawing.rows.iter().filter(|row| matches!(row.kind, RowKind::Message { .. })).count();
    assert_eq!(arrows, messages);
    for row in &drawing.rows {
        let titles =
            document.descendants().filter(|node| node.has_tag_name(("http://www.w3.org/2000/svg", "title")));
        assert!(
            titles.filter_map(|title| title.text()).any(|title| title.ends_with(&row.text)),
            "{}",
            row.text
        );
    }
}

/// Asserts that no labels overlap and that all are inside the picture.
fn assert_legible(drawing: &Drawing) {
    let layout = Layout::of(drawing);
    let words = layout.text_boxes();
    for (at, one) in words.iter().enumerate() {
        assert!(one.within(&layout.rect), "{one:?} is not inside {:?}", layout.rect);
        for other in &words[at + 1..] {
            assert!(!one.overlaps(other), "{one:?} covers {other:?}");
        }
    }
    for row in &layout.rows {
        let Some(arrow) = row.arrow else { continue };
        assert!(arrow.from.1 < arrow.to.1, "time runs downwards: {arrow:?}");
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn diagrams_are_complete_and_legible() {
    assert_whole(&two_winners());
    assert_legible(&two_winners());
    let tally = Cell::new([0; 4]);
    let note = |drawing: &Drawing| {
        assert_whole(drawing);
        assert_legible(drawing);
        let mut sums = tally.get();
        for row in &drawing.rows {
            match &row.kind {
                RowKind::Message { delivery, .. } => sums[*delivery as usize] += 1,
                RowKind::Local { kind: LocalKind::Crash, .. } => sums[3] += 1,
                RowKind::Local { .. } => {}
            }
        }
        tally.set(sums);
    };
    let strategy = (any::<u8>(), vec(any::<u16>(), 0..60));
    runner(60)
        .run(&strategy, |(switches, choices)| {
            note(&drawn(&Swarm::from_switches(5, switches).rules(), choices.clone()));
            let claims = Claims { nodes: 4, bug: Bug::None, signed: true };
            note(&drawn(&Rules::new(claims, Limits::default()), choices.clone()));
            note(&drawn(&Rules::new(BreakerSpec::new(), Limits::default()), choices));
            Ok(())
        })
        .unwrap();
    assert!(tally.get().iter().all(|seen| *seen > 10), "hardly anything was drawn: {:?}", tally.get());
}

/// A drawing with labels that contain special characters of XML, HTML and Mermaid, and very long ones.
fn hostile() -> Drawing {
    let nasty = "</text><script>alert(1)</script> & ; # %% {} \"quoted\" \u{1}\u{7f} end";
    let long = "word".repeat(80);
    let row = |step, at_ns, kind| Row { step, text: nasty.to_owned(), at_ns: Some(at_ns), kind };
    let phase = |label: &str| PhaseLabel { label: label.to_owned(), hue: 400 };
    Drawing {
        title: nasty.to_owned(),
        violated: Some(nasty.to_owned()),
        lanes: vec![
            Lane { name: nasty.to_owned(), state: vec![nasty.to_owned(), long.clone()] },
            Lane { name: "n1".to_owned(), state: Vec::new() },
        ],
        rows: vec![
            row(
                1,
                0,
                RowKind::Local {
                    lane: 0,
                    kind: LocalKind::Request,
                    label: vec![nasty.to_owned(), long.clone()],
                },
            ),
            row(
                2,
                1_540_000,
                RowKind::Message { from: 0, to: 1, sent: 1, label: long, delivery: Delivery::Duplicated },
            ),
            row(
                3,
                2_000_000,
                RowKind::Message {
                    from: 0,
                    to: 1,
                    sent: 1,
                    label: nasty.to_owned(),
                    delivery: Delivery::Lost,
                },
            ),
        ],
        phases: vec![
            PhaseSpan { lane: 0, from: 0, upto: 1, phase: phase(nasty) },
            PhaseSpan { lane: 0, from: 1, upto: 3, phase: phase("b") },
        ],
        undelivered: vec![UndeliveredMessage { from: 0, to: 1, sent: 2, text: nasty.to_owned() }],
        cycle: Some(1),
    }
}

#[test]
fn labels_are_escaped_in_every_format() {
    let drawing = hostile();
    let svg = drawing.svg();
    let document = roxmltree::Document::parse(&svg).expect("well-formed XML");
    assert!(document.descendants().all(|node| node.tag_name().name() != "script"));
    assert_legible(&drawing);
    assert!(!drawing.html().contains("<script"));
    // One statement a line: no `;` ends it early, and no `%` starts a comment.
    for line in drawing.mermaid().lines().skip(2) {
        let entities = line.split('#').skip(1).all(|rest| {
            rest.split_once(';').is_some_and(|(number, _)| number.chars().all(|c| c.is_ascii_digit()))
        });
        assert!(
            entities && line.matches(';').count() == line.matches('#').count() && !line.contains('%'),
            "{line}"
        );
    }
}

#[test]
fn a_cycle_is_marked_wherever_it_begins() {
    for (cycle, word) in [(0, "again and again"), (1, "again and again"), (3, "nothing that must happen")] {
        let drawing = Drawing { cycle: Some(cycle), ..hostile() };
        assert_legible(&drawing);
        roxmltree::Document::parse(&drawing.svg()).expect("well-formed XML");
        assert!(drawing.svg().contains("q-cycle") && drawing.svg().contains(word));
        let mermaid = drawing.mermaid();
        let lines = |start: &str| mermaid.lines().filter(|line| line.trim().starts_with(start)).count();
        let loops = usize::from(cycle < drawing.rows.len());
        assert_eq!((lines("loop "), lines("end")), (loops, loops), "{mermaid}");
        assert!(mermaid.contains(word));
        let layout = Layout::of(&drawing);
        let (frame, _) = layout.cycle.as_ref().unwrap();
        for (at, row) in layout.rows.iter().enumerate() {
            let inside = (frame.y..=frame.y + frame.h).contains(&row.event_point.1);
            assert_eq!(inside, at >= cycle, "row {at} of a cycle from {cycle}");
        }
    }
    assert!(!two_winners().svg().contains("<rect class=\"q-cycle\""));
}

#[test]
fn a_page_is_self_contained() {
    let page = two_winners().html();
    assert!(page.contains("<svg") && page.contains("prefers-color-scheme:dark"));
    let links: Vec<&str> = page.matches("http").collect();
    assert_eq!(links.len(), 1, "the only URL is the SVG namespace");
    assert!(!page.contains("src=") && !page.contains("href="));
    assert_eq!(page.matches("<li value=").count(), two_winners().rows.len());
}

#[test]
fn a_message_shows_its_time_in_flight() {
    let drawing = hostile();
    assert_eq!(drawing.delay(1).as_deref(), Some("+1.5 ms"));
    assert_eq!((drawing.delay(0), drawing.delay(2), drawing.delay(9)), (None, None, None));
    let steps = Drawing {
        rows: drawing.rows.iter().cloned().map(|row| Row { at_ns: None, ..row }).collect(),
        ..drawing
    };
    assert_eq!(steps.delay(1), None, "no delay: the message arrives in the next step");
    let later = Drawing { rows: [&steps.rows[..1], &steps.rows[..2]].concat(), ..steps };
    assert_eq!(later.delay(2).as_deref(), Some("+2"));
}

#[test]
fn a_drawing_that_is_too_large_is_refused() {
    let rules = Rules::new(Claims { nodes: 3, bug: Bug::None, signed: true }, Limits::default());
    let header = TWO_WINNERS.lines().next().unwrap();
    let text = format!("{header}\n{}", "{\"request\":{\"node\":0,\"request\":null}}\n".repeat(500));
    assert_eq!(rules.drawing(&text).expect_err("too much").kind, TraceErrorKind::TooManyToDraw { rows: 500 });
    // For an impossible action, drawing and replay return the same error.
    let mended = super::rules(Bug::None);
    assert_eq!(mended.drawing(TWO_WINNERS).err(), mended.replay_file(TWO_WINNERS).unwrap().refused);
}
