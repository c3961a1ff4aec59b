//! Invalid trace files: each error names the line and the remedy.

use quorate_check::check::Protocol;
use quorate_check::trace::{LINE_BYTES_MAX, LINES_MAX, TraceError, TraceErrorKind, load_rules};

use super::{FIGURE_8, TWO_WINNERS, protocol};
use crate::claim::Bug;

const HEADER: &str = r#"{"quorate_trace":1,"protocol":"claim","world":{"kind":"check","name":"basic","bounds":"quick"},"origin":0,"property":null}"#;

fn replayed(protocols: &[Protocol], text: &str) -> Result<(), TraceError> {
    let (_, rules) = load_rules(protocols, text)?;
    rules.replay_file(text)?.refused.map_or(Ok(()), Err)
}

/// The error for a file with these lines after a valid header.
fn wrong(lines: &str) -> TraceError {
    replayed(&[protocol(Bug::None)], &format!("{HEADER}\n{lines}")).expect_err("an error")
}

/// The error for a header in which `change.0` is replaced by `change.1`.
fn wrong_header(change: (&str, &str)) -> TraceError {
    let header = HEADER.replace(change.0, change.1);
    assert_ne!(header, HEADER);
    replayed(&[protocol(Bug::None)], &header).expect_err("an error")
}

#[test]
fn a_header_alone_is_a_trace() {
    assert_eq!(replayed(&[protocol(Bug::None)], HEADER), Ok(()));
}

#[test]
fn an_invalid_header_is_reported() {
    let of = |text: &str| replayed(&[protocol(Bug::None)], text).expect_err("an error");
    assert_eq!(of(""), TraceError { line: 1, kind: TraceErrorKind::Empty });
    for text in [
        "\n",
        "hello",
        "{}",
        "[1]",
        r#"[1,"claim",{"kind":"check","name":"basic","bounds":"quick"},0,null,null]"#,
        r#"{"quorate_trace":"1"}"#,
        r#"{"flush":{"node":0}}"#,
    ] {
        assert_eq!(of(text), TraceError { line: 1, kind: TraceErrorKind::NotATrace }, "{text}");
    }
    assert_eq!(wrong_header(("\":1", "\":4")).kind, TraceErrorKind::UnsupportedVersion(4));
    // The version is checked first: the rest of another version's header may be unreadable.
    assert_eq!(of(r#"{"quorate_trace":7,"anything":[]}"#).kind, TraceErrorKind::UnsupportedVersion(7));
    for (from, to, word) in [
        ("origin", "origins", "origins"),
        (",\"origin\":0", "", "origin"),
        ("\"quick\"", "\"huge\"", "huge"),
        ("\"check\"", "\"dream\"", "dream"),
        ("\"origin\":0", "\"origin\":-1", "-1"),
    ] {
        let bad = wrong_header((from, to));
        assert!(matches!(&bad.kind, TraceErrorKind::Json { message, .. } if message.contains(word)), "{bad}");
    }
}

#[test]
fn names_in_a_header_must_exist() {
    let names = |fault: &TraceErrorKind| match fault {
        TraceErrorKind::UnknownProtocol { known, .. } => ("protocol", known.join(",")),
        TraceErrorKind::UnknownWorld { known, .. } => ("world", known.join(",")),
        TraceErrorKind::UnknownProperty { known, .. } => ("property", known.join(",")),
        other => panic!("{other}"),
    };
    assert_eq!(names(&wrong_header(("\"claim\"", "\"raft\"")).kind), ("protocol", "claim".to_owned()));
    assert_eq!(names(&wrong_header(("basic", "other")).kind), ("world", "basic".to_owned()));
    let (what, known) = names(&wrong_header(("null", "\"all is well\"")).kind);
    assert!(what == "property" && known.contains("at most one winner") && !known.contains("somebody wins"));
    let origin = TraceErrorKind::UnknownOrigin { origin: 3, origins: 1 };
    assert_eq!(wrong_header(("\"origin\":0", "\"origin\":3")).kind, origin);
    let simulation = r#""kind":"simulation","seed":1,"parameters":{},"name":"basic""#;
    let bad = wrong_header((r#""kind":"check","name":"basic","bounds":"quick""#, simulation));
    assert_eq!(bad.kind, TraceErrorKind::NotReplayable("basic".to_owned()));
}

#[test]
fn an_invalid_action_is_reported_with_its_line_number() {
    let two = r#"{"request":{"node":0,"request":null}}"#;
    for (line, word) in [
        (r#"{"flush":{"node":0}"#, "EOF"),
        (r#"{"flsh":{"node":0}}"#, "unknown field `flsh`"),
        (r#"{"flush":{"node":0,"now":1}}"#, "unknown field `now`"),
        (r#"{"flush":{"node":0},"flush":{"node":0}}"#, "duplicate field"),
        (r#"{"fire":{"node":0,"timer":"Never"}}"#, "unknown variant `Never`"),
        (r#"{"crash":{"node":0,"kept":-1}}"#, "-1"),
        (r#"{"flush":{"node":0}} {}"#, "trailing"),
    ] {
        let bad = wrong(&format!("{two}\n{line}\n{two}"));
        assert!(
            bad.line == 3
                && matches!(&bad.kind, TraceErrorKind::Json { message, .. } if message.contains(word)),
            "{line}: {bad}"
        );
        assert!(!bad.to_string().contains("line 1"), "the position within the line is useless: {bad}");
    }
    for line in ["x", "[null]", "7"] {
        assert_eq!(
            wrong(&format!("{line}\n{two}")),
            TraceError { line: 2, kind: TraceErrorKind::NotAnObject },
            "{line}"
        );
    }
    let none = TraceErrorKind::NotOneAction(0);
    assert_eq!(wrong("{}"), TraceError { line: 2, kind: none.clone() });
    assert_eq!(wrong(r#"{"says":"nothing"}"#), TraceError { line: 2, kind: none });
    assert_eq!(wrong(r#"{"flush":{"node":0},"inbox":{"node":0}}"#).kind, TraceErrorKind::NotOneAction(2));
    assert_eq!(wrong(r#"{"flush":{"node":0},"choices":[1]}"#).kind, TraceErrorKind::UnexpectedChoices);
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_trace_file_has_size_limits() {
    let long = format!(r#"{{"flush":{{"node":0}},"says":"{}"}}"#, "x".repeat(LINE_BYTES_MAX));
    assert_eq!(wrong(&long), TraceError { line: 2, kind: TraceErrorKind::LineTooLong });
    let many = "{\"tick\":{\"node\":0,\"by_ns\":0}}\n".repeat(LINES_MAX);
    assert_eq!(wrong(&many), TraceError { line: LINES_MAX + 1, kind: TraceErrorKind::TooManyLines });
}

#[test]
fn an_impossible_action_is_reported_with_its_reason() {
    let asked = r#"{"request":{"node":0,"request":null}}"#;
    for (lines, line, word) in [
        (
            r#"{"deliver":{"from":0,"to":1,"message":"Vote"}}"#.to_owned(),
            2,
            "not in flight; to n1 there are: []",
        ),
        (format!("{asked}\n{}", r#"{"duplicate":{"from":0,"to":1,"message":"Vote"}}"#), 3, "n0 -> n1: Claim"),
        (r#"{"drop":{"from":9,"to":99,"message":"Vote"}}"#.to_owned(), 2, "not in flight"),
        (r#"{"fire":{"node":0,"timer":"Retry"}}"#.to_owned(), 2, "not set"),
        (r#"{"fire":{"node":7,"timer":"Retry"}}"#.to_owned(), 2, "there is no n7"),
        (r#"{"flush":{"node":0}}"#.to_owned(), 2, "nothing waits"),
        (r#"{"flush":{"node":18446744073709551615}}"#.to_owned(), 2, "there is no n18446744073709551615"),
        (r#"{"inbox":{"node":0}}"#.to_owned(), 2, "the inbox of the node is empty"),
        (r#"{"crash":{"node":0,"kept":1}}"#.to_owned(), 2, "0 effects are pending"),
        (r#"{"tick":{"node":0,"by_ns":5}}"#.to_owned(), 2, "the bound on `ticks`"),
        (format!("{asked}\n{asked}\n{asked}"), 4, "the bound on `requests`"),
    ] {
        let bad = wrong(&lines);
        assert_eq!(bad.line, line, "{lines}");
        assert!(bad.is_refused() && bad.to_string().contains(word), "{lines}: {bad}");
    }
}

#[test]
fn a_trace_of_a_fixed_bug_stops_where_the_behaviour_differs() {
    let protocols = [quorate_models::raft::protocol(), protocol(Bug::None)];
    let (_, rules) = load_rules(&protocols, FIGURE_8).expect("a valid header");
    let replayed = rules.replay_file(FIGURE_8).expect("a valid trace");
    let refused = replayed.refused.expect("a correct leader does not commit that entry");
    assert_eq!((refused.line, replayed.violations.len(), replayed.steps.len()), (16, 0, 14), "{refused}");
    // In these rules, unlike in the trace, votes wait until they are durable.
    let (_, rules) = load_rules(&protocols, TWO_WINNERS).expect("a valid header");
    let replayed = rules.replay_file(TWO_WINNERS).expect("a valid trace");
    assert!(replayed.violations.is_empty() && replayed.refused.is_some());
}
