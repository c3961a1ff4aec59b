//! The command line, from a violated property to its trace file, a replay, a drawing and a regression test.

use std::ffi::OsString;
use std::path::Path;

use quorate_check::check::Protocol;
use quorate_check::cli::{self, HOLDS, Registry, Screen, UNDECIDED, VIOLATED};
use quorate_check::trace::check_regression;

use super::{FIGURE_8, TWO_WINNERS, protocol};
use crate::claim::Bug;

struct CommandOutput {
    status: u8,
    out: String,
    err: String,
}

fn run(protocol: Protocol, args: &[&str]) -> CommandOutput {
    let registry = Registry { protocols: vec![protocol], ..quorate_models::registry() };
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let all = ["verify"].iter().chain(args).map(OsString::from);
    let status = cli::run(&registry, all, &mut Screen::plain(&mut out, &mut err));
    let text = |bytes| String::from_utf8(bytes).expect("text");
    CommandOutput { status, out: text(out), err: text(err) }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("text")
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_violated_check_writes_a_trace_and_the_replay_command() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let said =
        run(protocol(Bug::VoteBeforePersist), &["check", "--threads", "1", "--trace", text(folder.path())]);
    assert_eq!(said.status, VIOLATED);
    let file = folder.path().join("claim-basic-at-most-one-winner.jsonl");
    let commands = [
        format!("to replay it: cargo verify replay {}", text(&file)),
        format!("to draw it:   cargo verify draw {} --to {}", text(&file), text(&file.with_extension("svg"))),
    ];
    for command in commands {
        assert!(said.out.contains(&command), "`{command}` is not in {}", said.out);
    }
    let replayed = run(protocol(Bug::VoteBeforePersist), &["replay", text(&file)]);
    assert_eq!(replayed.status, VIOLATED);
    assert!(replayed.out.contains("VIOLATED: at most one winner (after step"), "{}", replayed.out);
    // The replay shows the steps that the check printed.
    let steps = |out: &str| {
        let lines = out.lines().filter(|line| line.trim_start().starts_with(|c: char| c.is_ascii_digit()));
        let step = |line: &str| line.split_once(". ").map(|(_, step)| step.to_owned());
        lines.filter(|line| line.contains(". ")).filter_map(step).collect::<Vec<_>>()
    };
    let (found, again) = (steps(&said.out), steps(&replayed.out));
    let after = format!("(after step {})", again.len());
    assert!(replayed.out.contains(&after), "the last step must violate the property: {}", replayed.out);
    assert!(again.len() > 5 && found.starts_with(&again), "{found:#?} {again:#?}");
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_trace_contains_the_limits_of_its_check() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let limits = ["--limit", "in_flight=4", "--limit", "drift=9"];
    let keep = ["check", "--threads", "1", "--trace", text(folder.path())];
    assert_eq!(run(protocol(Bug::VoteBeforePersist), &[&keep[..], &limits].concat()).status, VIOLATED);
    let file = folder.path().join("claim-basic-at-most-one-winner.jsonl");
    let written = std::fs::read_to_string(&file).expect("written");
    assert!(written.contains(r#""limits":{"in_flight":4,"drift":9}"#), "{written}");
    // A replay uses the limits of the check. Under limits that exclude an action, the trace cannot be replayed.
    let replayed = run(protocol(Bug::VoteBeforePersist), &["replay", text(&file)]);
    assert!(replayed.status == VIOLATED && replayed.out.contains("in_flight=4, "), "{}", replayed.out);
    std::fs::write(&file, written.replace("\"in_flight\":4", "\"in_flight\":4,\"requests\":0"))
        .expect("written");
    let replayed = run(protocol(Bug::VoteBeforePersist), &["replay", text(&file)]);
    assert!(replayed.status == UNDECIDED && replayed.err.contains("`requests`"), "{}", replayed.err);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn one_command_leads_from_a_broken_machine_to_a_drawing() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    for name in ["a/b.svg", "a/b.html", "a/b.mmd"] {
        let file = folder.path().join(name);
        let said = run(protocol(Bug::VoteBeforePersist), &["check", "--threads", "1", "--draw", text(&file)]);
        assert_eq!(said.status, VIOLATED, "{}", said.err);
        let drawn = std::fs::read_to_string(&file).expect("a drawing");
        assert!(drawn.contains("at most one winner"), "{name}: {drawn}");
        assert!(said.out.contains("the drawing:"), "{}", said.out);
    }
    let drawings = folder.path().join("drawings");
    assert_eq!(
        run(protocol(Bug::VoteBeforePersist), &["check", "--threads", "1", "--draw", text(&drawings)]).status,
        VIOLATED
    );
    assert!(drawings.join("claim-basic-at-most-one-winner.svg").exists());
    // Without `--draw`, the output names the command that draws the trace.
    let said = run(protocol(Bug::VoteBeforePersist), &["--help"]);
    assert_eq!(said.status, HOLDS);
    let said = run(protocol(Bug::VoteBeforePersist), &["check", "--bounds", "deep", "--threads", "1"]);
    let command = "cargo verify check claim --world basic --bounds deep --draw claim-basic.svg";
    assert!(said.out.contains(command), "{}", said.out);
    // Without a violation, no file is written.
    let none = folder.path().join("none");
    let held = run(protocol(Bug::None), &["check", "--trace", text(&none), "--draw", text(&none)]);
    assert!(!none.exists() && !held.out.contains("to draw it"), "{}", held.out);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn errors_of_writing_and_drawing_are_reported() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let taken = folder.path().join("taken");
    std::fs::write(&taken, "a file").expect("written");
    let inside = taken.join("x.svg");
    for args in [
        &["check", "--threads", "1", "--trace", text(&taken)][..],
        &["check", "--threads", "1", "--draw", text(&inside)],
    ] {
        let said = run(protocol(Bug::VoteBeforePersist), args);
        assert_eq!(said.status, UNDECIDED, "{args:?}");
        assert!(said.err.contains("could not be written"), "{}", said.err);
        assert!(said.out.contains("at most one winner"), "the violation must be reported: {}", said.out);
    }
    let said = run(protocol(Bug::VoteBeforePersist), &["check", "--draw", "picture.png"]);
    assert_eq!(said.status, UNDECIDED);
    assert!(said.err.contains(".svg, .html or .mmd"), "{}", said.err);
}

#[test]
fn a_trace_file_is_minimised_and_drawn() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (file, short) = (folder.path().join("long.jsonl"), folder.path().join("it's short.jsonl"));
    let mut lines: Vec<&str> = TWO_WINNERS.lines().collect();
    lines.insert(2, r#"{"drop":{"from":0,"to":2,"message":"Claim"}}"#);
    std::fs::write(&file, lines.join("\n")).expect("written");
    let said = run(protocol(Bug::VoteBeforePersist), &["minimise", text(&file), "--to", text(&short)]);
    assert_eq!(said.status, HOLDS, "{}", said.err);
    let length = TWO_WINNERS.lines().count() - 1;
    let words = format!("\"at most one winner\" is violated after {length} of {} steps", length + 1);
    assert!(said.out.contains(&words) && said.out.contains("is necessary"), "{}", said.out);
    assert!(said.out.contains(r"it'\''s short.svg'"), "the path must be quoted for a shell: {}", said.out);
    let written = std::fs::read_to_string(&short).expect("written");
    let said = run(protocol(Bug::VoteBeforePersist), &["minimise", text(&file)]);
    assert_eq!(said.out, written, "without `--to`, only the trace goes to standard output");
    let page = folder.path().join("page.html");
    assert_eq!(
        run(protocol(Bug::VoteBeforePersist), &["draw", text(&short), "--to", text(&page)]).status,
        HOLDS
    );
    assert!(std::fs::read_to_string(&page).expect("drawn").starts_with("<!doctype html>"));
    let said = run(protocol(Bug::VoteBeforePersist), &["draw", text(&short), "--to", "x.pdf"]);
    assert!(said.status == UNDECIDED && said.err.contains("x.pdf"), "{}", said.err);
}

#[test]
fn a_trace_without_violation_passes_an_invalid_one_does_not() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("t.jsonl");
    let with = |lines: &str| std::fs::write(&file, lines).expect("written");
    with(&TWO_WINNERS.lines().take(3).collect::<Vec<_>>().join("\n"));
    let said = run(protocol(Bug::None), &["replay", text(&file)]);
    assert_eq!(said.status, HOLDS, "{}", said.err);
    assert!(
        said.out.contains("no property is violated")
            && said.out.contains("which now holds: at most one winner")
    );
    with(TWO_WINNERS);
    let said = run(protocol(Bug::None), &["replay", text(&file)]);
    assert_eq!(said.status, UNDECIDED);
    assert!(said.err.contains("t.jsonl: line ") && said.err.contains("cannot happen here"), "{}", said.err);
    assert!(said.out.contains("1. n"), "the steps before it must be shown: {}", said.out);
    std::fs::write(&file, [0xff, 0xfe]).expect("written");
    for verb in [&["replay"][..], &["minimise"], &["draw", "--to", "x.svg"]] {
        let said = run(protocol(Bug::None), &[verb, &[text(&file)]].concat());
        assert!(said.status == UNDECIDED && said.err.contains("not valid UTF-8"), "{}", said.err);
        let said = run(protocol(Bug::None), &[verb, &["/nowhere/at.all"]].concat());
        assert!(said.status == UNDECIDED && said.err.contains("could not be read"), "{}", said.err);
    }
}

#[test]
fn the_command_prints_the_generated_test() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("t.jsonl");
    std::fs::write(&file, FIGURE_8).expect("written");
    let said = run(quorate_models::raft::protocol(), &["replay", "--rust", text(&file)]);
    assert_eq!(said.status, HOLDS, "{}", said.err);
    let pasted = include_str!("pinned.rs");
    assert!(pasted.ends_with(&said.out), "{}", said.out);
}

#[test]
fn a_generated_test_fails_until_the_bug_is_fixed() {
    let failure = check_regression(&protocol(Bug::VoteBeforePersist), TWO_WINNERS).expect_err("a violation");
    assert!(failure.contains("\"at most one winner\" is violated after"), "{failure}");
    let happened = check_regression(&protocol(Bug::None), TWO_WINNERS).expect("no violation");
    assert_eq!(happened, 2, "the vote waits for the disk");
    assert!(check_regression(&protocol(Bug::None), "{}").expect_err("no trace").contains("line 1"));
}
