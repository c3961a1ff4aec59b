//! The formats that the command `history` reads.

use std::ffi::OsString;

use quorate_check::cli::{self, HOLDS, Registry, Screen, UNDECIDED, VIOLATED};

/// Runs `history` on files with these contents. Returns the exit status and the output.
fn command(files: &[impl AsRef<[u8]>], options: &str) -> (u8, String) {
    let folder = tempfile::tempdir().unwrap();
    let mut args: Vec<OsString> = vec!["verify".into(), "history".into()];
    for (number, content) in files.iter().enumerate() {
        let file = folder.path().join(format!("file{number}"));
        std::fs::write(&file, content).unwrap();
        args.push(file.into());
    }
    args.extend(options.split_whitespace().map(OsString::from));
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let status = cli::run(&Registry::new("verify", Vec::new()), args, &mut Screen::plain(&mut out, &mut err));
    (status, String::from_utf8([out, err].concat()).unwrap())
}

/// Asserts that a history holds with `right` in place of its `?`, and is violated with `wrong`.
#[track_caller]
fn assert_decides(history: &str, options: &str, right: &str, wrong: &str) {
    for (value, expected) in [(right, HOLDS), (wrong, VIOLATED)] {
        let (status, output) = command(&[history.replace('?', value)], options);
        assert_eq!(status, expected, "{value} in {history}\n{output}");
        assert!(!output.contains("warning"), "{output}");
    }
}

/// A log of calls that follow one another: function, argument and result of each.
fn log(calls: &[(&str, &str, &str)]) -> String {
    let call = |(process, (f, argument, result)): (usize, &(&str, &str, &str))| {
        format!("{process}\t:invoke\t:{f}\t{argument}\n{process}\t:ok\t:{f}\t{result}\n")
    };
    calls.iter().enumerate().map(call).collect()
}

const EDN: &str = r#"; A write, and then a read.
{:index 0, :time 10, :type :invoke, :process 0, :f :write, :value 5}
{:type :info, :process :nemesis, :f :start, :value [:isolated {"n1" #{"n2" "n3"}}], :skew 0.5}
#jepsen.history.Op{:type :ok, :process 0, :f :write, :value 5}
{:type :invoke :process 1 :f :read}
{:type :ok, :process 1,
 :f :read, :value ?}"#;
const WRITE: &str = r#"{"client":1,"at":0,"call":{"write":5}}
{"client":1,"at":9,"ok":"done"}"#;
const READ: &str = r#"{"client":"b","at":"10","call":"read"}
{"client":"b","at":12,"ok":{"value":?}}"#;

#[test]
fn every_format_gives_the_same_verdicts() {
    let json = r#"[{"process":0,"type":"invoke","f":"write","value":5.0},{"process":0,"type":"ok","f":"write"},
        {"process":1,"type":":invoke","f":":read"},{"process":1,"type":"ok","f":"read","value":?}]"#;
    let native = format!("{WRITE}\n{READ}");
    let array = format!("[\n{}\n]", native.replace('\n', ",\n"));
    let columns = log(&[("write", "5", "5"), ("read", "nil", "?")]);
    let logged =
        |prefix| columns.lines().map(|line| format!("{prefix} {line}\n{{:n 3 :ok 2}}\n")).collect::<String>();
    let old = logged("INFO  jepsen.util -");
    let new = logged("[2024-01-06 15:00:19,037] jepsen worker 0 - jepsen.util").replace('\t', "  ");
    for history in
        [EDN, &format!("[{EDN}]"), &format!("({EDN})"), json, &native, &array, &columns, &old, &new]
    {
        assert_decides(history, "", "5", "6");
        assert_decides(&format!("\u{feff}{}", history.replace('\n', "\r\n")), "", "5", "6");
    }
}

#[test]
fn a_file_in_another_encoding_gets_no_verdict() {
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let latin1 = WRITE.bytes().flat_map(|byte| if byte == b'5' { b"\"\xe9\"".to_vec() } else { vec![byte] });
    for (bytes, error) in [
        (utf16(&format!("\u{feff}{WRITE}")), "the file is not UTF-8"),
        (latin1.collect(), "the file is not UTF-8"),
        (utf16(&log(&[("write", "5", "5")])), r#"begins with "0\0\t\0:\0i\0"#),
        (format!("```json\n{WRITE}\n```").into(), r#"begins with "```json"#),
        (
            log(&[("write", "5", "5")]).replace('\n', "\r").into(),
            "line 1: a carriage return has no line feed",
        ),
    ] {
        let (status, output) = command(&[bytes], "");
        assert!(status == UNDECIDED && output.contains(error), "{error}: {output}");
    }
}

#[test]
fn a_history_without_keys_is_undecided_without_a_key() {
    let (_, output) = command(&[log(&[("cas", "[1 2]", "[1 2]")])], "--budget 0");
    assert_eq!(output, "linearizable: undecided: the budget ran out: increase it to decide\n");
    let (_, output) = command(&[WRITE], "--check convergence");
    assert!(output.contains("undecided: the object was updated"), "{output}");
}

#[test]
fn a_fixed_limit_is_not_called_a_budget() {
    let writes = (0..17_000).map(|n| format!("{n} :invoke :write {n}\n{n} :ok :write {n}\n"));
    let (status, output) = command(&[writes.collect::<String>()], "--check causal");
    let limit = "17,000 calls by 17,000 clients, but calls times clients must be at most 268,435,456";
    assert!(status == UNDECIDED && output.contains(limit) && !output.contains("budget"), "{output}");
}

#[test]
fn a_violation_names_the_lines_of_its_calls() {
    let (_, output) = command(&[EDN.replace('?', "nil")], "");
    assert!(output.contains("2..4") && output.contains("5..6"), "{output}");
}

#[test]
fn an_info_may_take_effect_and_a_fail_may_not() {
    let history = format!("7 :invoke :write 5\n7 ? :write :timed-out\n{}", log(&[("read", "nil", "5")]));
    assert_decides(&history, "", ":info", ":fail");
}

#[test]
fn keys_separate_objects() {
    let pairs =
        [("write", "[1 5]", "[1 5]"), ("cas", "[1 [5 6]]", "[1 [5 6]]"), ("read", "[? nil]", "[? 6]")];
    assert_decides(&log(&pairs), "", "1", "2");
    let fields =
        EDN.replace('?', "5").replace(":f :write", ":f :put :key 1").replace(":f :read", ":f :get :key ?");
    assert_decides(&fields, "--model kv", "1", "2");
}

#[test]
fn every_model_takes_an_initial_value() {
    let cas = log(&[("cas", "[-1 2]", "[-1 2]"), ("read", "nil", "?")]);
    assert_decides(&cas, "--initial -1", "2", "-1");
    assert_decides(&log(&[("incr", "nil", "?")]), "--model kv --initial 4", "5", "1");
    let append = log(&[("append", "2", "2"), ("read", "nil", "?")]);
    assert_decides(&append, "--model list --initial [1]", "[1 2]", "[2]");
    assert_decides(&append, "--model string --initial a", "\"a2\"", "\"2\"");
    let queue = log(&[("enqueue", "2", "2"), ("dequeue", "nil", "?")]);
    assert_decides(&queue, "--model queue --initial [1]", "1", "2");
    assert_decides(&log(&[("?", "nil", "nil")]), "--model lock --initial 0", "release", "acquire");
}

#[test]
fn concurrent_appends_are_not_tried_in_every_order() {
    let all = |kind| (0..10).map(|n| format!("{n} :{kind} :append {n}\n")).collect::<String>();
    let history = all("invoke") + &all("ok") + &log(&[("get", "nil", "?")]);
    assert_decides(&history, "--model string --budget 20000", "9081726354", "908172635");
    assert_decides(&log(&[("put", "?", "?"), ("get", "nil", "nil")]), "--model string", "\"\"", "1");
}

#[test]
fn several_files_are_checked_alone_or_merged() {
    let (stale, fresh) = (READ.replace('?', "null"), READ.replace('?', "5"));
    assert_eq!(command(&[&stale, WRITE], "").0, HOLDS);
    assert_eq!(command(&[&stale, WRITE], "--merge").0, VIOLATED);
    assert_eq!(command(&[&fresh, WRITE], "--merge").0, HOLDS);
    let (status, output) = command(&["nonsense", &fresh, WRITE], "");
    assert_eq!(status, VIOLATED);
    for line in
        ["file0: not a history", "file1: linearizable: violated", "file2: linearizable: holds", "--merge"]
    {
        assert!(output.contains(line), "{output}");
    }
}

#[test]
fn extra_fields_cause_one_warning() {
    let files = [WRITE.replace("\"at\"", "\"host\":1,\"at\""), EDN.replace('?', "5 :node \"n1\"")];
    let (status, output) = command(&files, "");
    assert_eq!((status, output.matches("warning").count()), (HOLDS, 1), "{output}");
    assert!(output.contains("ignored: host, node\n"), "{output}");
}

#[test]
fn a_damaged_file_gets_no_verdict() {
    for (history, options, error) in [
        ("", "", "not a history"),
        ("[]", "", "not a history"),
        (r#"{"quorate_history":2}"#, "", "version 2"),
        (r#"{"quorate_history":1,"events":[{}]}"#, "", "save that list alone"),
        (&format!("[{WRITE}"), "", "line 2: the list of events is not closed"),
        (&format!("[{WRITE}] [{WRITE}]"), "", "more text follows"),
        (&WRITE.replace("ok", "okay"), "", "line 2: an event must have exactly one"),
        (&EDN.replace("?}", ""), "", "line 6: invalid EDN"),
        (&EDN.replace('?', &("[".repeat(9_999) + &"]".repeat(9_999))), "", "nested too deeply"),
        ("0 :invoke :read nil\n0 :ok :read", "", "line 2: the event has no value"),
        ("0 :invoke :read nil\n0 :ok :write 1", "", "this process invoked `read`"),
        ("0 :invoke :append 1", "", "use --model list or --model string"),
        ("0 :invoke :read nil", "--merge", "needs a `time`"),
        (WRITE, "--initial [1]", "`--initial` is [1]"),
    ] {
        let (status, output) = command(&[history], options);
        assert!(status == UNDECIDED && output.contains(error), "{error}: {output}");
    }
}

#[test]
fn a_history_without_a_successful_call_is_undecided() {
    for end in [r#""failed":true"#, r#""unknown":true"#] {
        let (status, output) = command(&[WRITE.replace(r#""ok":"done""#, end)], "");
        assert!(status == UNDECIDED && output.contains("no call has succeeded"), "{output}");
    }
}
