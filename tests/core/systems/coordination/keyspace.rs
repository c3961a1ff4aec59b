//! The pure keyspace: etcd's semantics at the edges, limits, and a comparison with a naive store.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::coordination::keyspace::{
    Command, Compare, Delete, Found, Get, KeyRange, KeyValue, Keyspace, KeyspaceError, KeyspaceLimits,
    LeaseId, Operand, Outcome, Put, Relation, Revision, SortBy, SortOrder, Txn, TxnOutcome,
};
use quorate::raft::Index;
use quorate::replicated::StateMachine;

const SECOND: Duration = Duration::from_secs(1);

fn apply(keyspace: &mut Keyspace, command: impl Into<Command>) -> Result<Outcome, KeyspaceError> {
    keyspace.apply(Index(0), command.into())
}

fn run(keyspace: &mut Keyspace, txn: Txn) -> TxnOutcome {
    let Ok(Outcome::Txn(outcome)) = apply(keyspace, txn) else { panic!("the transaction has failed") };
    outcome
}

fn refusal(keyspace: &mut Keyspace, command: impl Into<Command>) -> KeyspaceError {
    let before = keyspace.clone();
    let error = apply(keyspace, command).unwrap_err();
    assert_eq!(*keyspace, before, "a refusal changes nothing");
    error
}

/// Puts each letter of `keys`, with its position from the end as the value.
fn with_keys(keys: &str) -> Keyspace {
    let mut keyspace = Keyspace::default();
    for (key, value) in keys.bytes().zip((0..keys.len()).rev()) {
        apply(&mut keyspace, Put::new([key], value.to_string())).unwrap();
    }
    keyspace
}

fn limit(keyspace: &mut Keyspace, change: impl FnOnce(&mut KeyspaceLimits)) {
    let mut limits = keyspace.status().limits;
    change(&mut limits);
    apply(keyspace, Command::SetLimits(limits)).unwrap();
}

fn grant(keyspace: &mut Keyspace, ttl: Duration) -> LeaseId {
    let Ok(Outcome::Granted(granted)) = apply(keyspace, Command::Grant { id: None, ttl }) else {
        panic!("no lease")
    };
    granted.id
}

fn letters(found: &Found) -> String {
    found.entries.iter().map(|entry| char::from(entry.key()[0])).collect()
}

fn restored(keyspace: &Keyspace) -> Keyspace {
    let mut copy = Keyspace::default();
    keyspace.snapshot().for_each(|part| copy.restore(part));
    copy
}

#[test]
fn ranges_have_their_bounds() {
    let has = |keys: KeyRange| {
        [&b"\0"[..], b"a", b"a\xff\xff", b"b", b"\xff\xff"].map(|key| u8::from(keys.contains(key)))
    };
    assert_eq!(has(KeyRange::key("a")), [0, 1, 0, 0, 0]);
    assert_eq!(has(KeyRange::prefix("a")), [0, 1, 1, 0, 0]);
    assert_eq!(has(KeyRange::prefix(*b"a\xff")), [0, 0, 1, 0, 0]);
    assert_eq!(has(KeyRange::prefix([0xff])), [0, 0, 0, 0, 1]);
    assert_eq!(has(KeyRange::prefix("")), [1; 5]);
    assert_eq!(has(KeyRange::between("", "b")), [1, 1, 1, 0, 0]);
    for end in [&b""[..], b"\0", b"a"] {
        assert_eq!(has(KeyRange::between("a", end)), [0; 5]);
    }
}

#[test]
fn a_count_ignores_the_limit_and_the_filters() {
    let keyspace = with_keys("cadba");
    let read = |get| keyspace.range(&get).map(|it| (letters(&it), it.count, it.more)).unwrap();
    let all = || Get::prefix("");
    assert_eq!(read(all().limit(2)), ("ab".into(), 4, true));
    assert_eq!(read(all().limit(4)), ("abcd".into(), 4, false));
    assert_eq!(read(all().limit(1).count_only()), (String::new(), 4, false));
    assert_eq!(read(all().max_create(Revision(3)).limit(2)), ("ac".into(), 4, false));
    assert_eq!(read(all().sort(SortBy::Create, SortOrder::Descending).limit(3)), ("bda".into(), 4, true));
    assert_eq!(read(all().sort(SortBy::Version, SortOrder::Descending)), ("abcd".into(), 4, false));
    assert_eq!(read(all().sort(SortBy::Value, SortOrder::Ascending).keys_only()), ("abdc".into(), 4, false));
    assert_eq!(read(all().at(Revision(3)).limit(1)), ("a".into(), 2, true));
    assert_eq!(keyspace.range(&Get::new("a").keys_only()).unwrap().entries[0].value(), b"");
}

#[test]
fn nested_conditions_see_the_state_before_the_transaction() {
    let mut keyspace = with_keys("a");
    let nested = Txn::new().when(Compare::absent("b")).then(Get::prefix(""));
    let outcome = run(&mut keyspace, Txn::new().then(Get::new("b")).then(Put::new("b", "")).then(nested));
    let Outcome::Txn(nested) = &outcome.outcomes[2] else { panic!("{outcome:?}") };
    assert_eq!(letters(nested.found(0).unwrap()), "ab");
    assert_eq!(outcome.outcomes.iter().map(|it| it.revision().0).collect::<Vec<_>>(), [2, 3, 3]);

    let mut holds = |compare| run(&mut keyspace, Txn::new().when(compare)).succeeded;
    assert!(!holds(Compare::new("x", Relation::NotEqual, Operand::Value("v".into()))));
    assert!(holds(Compare::new(KeyRange::all(), Relation::Less, Operand::Mod(Revision(4)))));
    assert!(!holds(Compare::new(KeyRange::all(), Relation::Less, Operand::Mod(Revision(3)))));
    assert!(holds(Compare::exists("a")) && !holds(Compare::exists("x")) && holds(Compare::value("a", "0")));
}

#[test]
fn an_invalid_transaction_fails_before_its_first_write() {
    let (mut keyspace, lease) = (with_keys("a"), LeaseId(9));
    let first = || Txn::new().then(Put::new("b", ""));
    let mut both = Put::new("x", "").lease(lease);
    both.ignore_value = true;
    assert_eq!(refusal(&mut keyspace, both.clone()), KeyspaceError::LeaseNotFound(lease));
    assert_eq!(refusal(&mut keyspace, first().then(both)), KeyspaceError::KeyNotFound);
    assert_eq!(refusal(&mut keyspace, first().otherwise(Get::new(""))), KeyspaceError::EmptyKey);
    let future = first().then(Get::new("a").at(Revision(3)));
    assert!(matches!(refusal(&mut keyspace, future), KeyspaceError::FutureRevision { .. }));
    let deletes = first().then(Delete::new(KeyRange::between("a", "c"))).then(Delete::new("aa"));
    for twice in [first().then(first()), deletes] {
        assert_eq!(refusal(&mut keyspace, twice), KeyspaceError::DuplicateKey { key: "b".into() });
    }
    let wide = (0..128).fold(Txn::new(), |txn, _| txn.then(Get::new("a")));
    assert_eq!(refusal(&mut keyspace, Txn::new().then(wide.clone())), KeyspaceError::TooManyOps { max: 128 });
    assert_eq!(keyspace.read_txn(&first()), Err(KeyspaceError::NotReadOnly));
    assert!(keyspace.read_txn(&wide).is_ok());
    run(&mut keyspace, Txn::new().then(first().otherwise(Put::new("b", ""))));
}

#[test]
fn a_key_may_change_twice_in_one_revision() {
    let mut keyspace = with_keys("ab");
    apply(&mut keyspace, Command::Compact(Revision(3))).unwrap();
    run(
        &mut keyspace,
        Txn::new().then(Put::new("a", "")).then(Delete::new(KeyRange::all())).then(Put::new("b", "")),
    );
    for keyspace in [restored(&keyspace), keyspace] {
        let events = keyspace.events(&KeyRange::all(), Revision(4)).unwrap().events;
        let versions =
            events.iter().map(|it| (it.entry.version(), it.previous.as_ref().map(KeyValue::version)));
        assert_eq!(versions.collect::<Vec<_>>(), [(2, Some(1)), (0, Some(1)), (0, Some(1)), (1, None)]);
        assert_eq!(letters(&keyspace.range(&Get::prefix("").at(Revision(3))).unwrap()), "ab");
    }
}

#[test]
fn a_full_keyspace_still_shrinks_and_renews() {
    let mut keyspace = with_keys("ab");
    let lease = grant(&mut keyspace, SECOND);
    limit(&mut keyspace, |limits| limits.max_bytes = 1);
    for growth in
        [Put::new("c", "").into(), Put::new("a", "xx").into(), Command::Grant { id: None, ttl: SECOND }]
    {
        assert!(Keyspace::may_grow(&growth));
        assert!(matches!(refusal(&mut keyspace, growth), KeyspaceError::NoSpace { max: 1, .. }));
    }
    apply(&mut keyspace, Put::new("a", "x")).unwrap();
    let delete = Txn::new().then(Delete::new(KeyRange::all())).into();
    for command in
        [Command::Renew(vec![lease]), Command::Revoke(lease), delete, Command::Compact(Revision(2))]
    {
        assert!(!Keyspace::may_grow(&command));
        apply(&mut keyspace, command).unwrap();
    }
    assert_eq!(keyspace.status().bytes, 0);
}

#[test]
fn one_write_touches_a_bounded_number_of_keys() {
    let mut keyspace = with_keys("abc");
    limit(&mut keyspace, |limits| limits.max_keys_per_write = 2);
    let lease = grant(&mut keyspace, SECOND);
    ["a", "b", "a"]
        .into_iter()
        .for_each(|key| _ = apply(&mut keyspace, Put::new(key, "").lease(lease)).unwrap());
    let commands: [Command; _] = [
        Put::new("c", "").lease(lease).into(),
        Delete::new(KeyRange::all()).into(),
        Txn::new().when(Compare::exists(KeyRange::all())).into(),
        Txn::new().then(Get::prefix("")).into(),
    ];
    for command in commands {
        assert_eq!(refusal(&mut keyspace, command), KeyspaceError::TooManyKeys { keys: 3, max: 2 });
    }
    run(&mut keyspace, Txn::new().then(Get::prefix("").limit(1)).then(Get::prefix("").count_only()));
}

#[test]
fn expiry_and_compaction_are_spread_over_advances() {
    let mut keyspace = Keyspace::default();
    for key in 0..5000u32 {
        let lease = grant(&mut keyspace, SECOND);
        apply(&mut keyspace, Put::new(key.to_be_bytes(), "").lease(lease)).unwrap();
    }
    let mut advances = 0;
    while let Some(due) = keyspace.next_deadline() {
        let before = keyspace.revision();
        keyspace.advance(Index(0), due);
        assert!(keyspace.revision().0 - before.0 <= 2048);
        advances += 1;
    }
    assert!(advances < 10 && keyspace.status().bytes == 0);
    apply(&mut keyspace, Command::Compact(Revision(10_001))).unwrap();
    for _ in 0..3 {
        keyspace.advance(Index(0), keyspace.next_deadline().expect("events are left to free"));
    }
    assert_eq!(keyspace.next_deadline(), None);
}

#[test]
fn a_later_restore_of_any_backup_has_higher_revisions() {
    let (mut early, mut late) = (with_keys("abcdef"), with_keys("abcdefg"));
    early.index_jumped(Index(10), Index(1_000_000));
    late.index_jumped(Index(5_000), Index(1_000_100));
    assert!(late.revision() > early.revision());
    assert!(grant(&mut late, SECOND) > grant(&mut early, SECOND));
    assert_eq!(restored(&late).status().restored, Some(late.revision()));
}

#[test]
fn history_stays_bounded_with_default_limits() {
    let mut keyspace = Keyspace::default();
    for _ in 0..200 {
        apply(&mut keyspace, Put::new("a", vec![0; 1 << 20])).unwrap();
    }
    let status = keyspace.status();
    assert!((100 << 20..=128 << 20).contains(&status.history_bytes), "{status:?}");
    assert!(keyspace.snapshot().count() < 132);
}

/// Thousands of keys make the trees split and merge at several levels. Each saved revision is a plain map.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_large_keyspace_agrees_with_a_map() {
    let mut rng = oorandom::Rand32::new(7);
    let key = |number: u32| number.to_be_bytes().to_vec();
    let (mut keyspace, mut map, mut saved) = (Keyspace::default(), BTreeMap::new(), Vec::new());
    for step in 0..24_000u32 {
        let start = rng.rand_range(0..3000);
        if rng.rand_range(0..if step % 12_000 < 9000 { 200 } else { 5 }) == 0 {
            let (start, end) = (key(start), key(start + rng.rand_range(0..100)));
            apply(&mut keyspace, Delete::new(KeyRange::between(start.clone(), end.clone()))).unwrap();
            let deleted: Vec<_> = map.range(start..end).map(|(key, _)| Vec::clone(key)).collect();
            deleted.iter().for_each(|key| _ = map.remove(key));
        } else {
            apply(&mut keyspace, Put::new(key(start), key(step))).unwrap();
            map.insert(key(start), key(step));
        }
        if step % 1000 != 999 {
            continue;
        }
        saved.push((keyspace.clone(), map.clone()));
        if saved.len() > 3 {
            saved.remove(0);
            apply(&mut keyspace, Command::Compact(saved[0].0.revision())).unwrap();
        }
        let copy = restored(&keyspace);
        assert_eq!((copy.status(), copy.digest()), (keyspace.status(), keyspace.digest()));
        for ((old, map), end) in saved.iter().flat_map(|it| [(it, start + 20), (it, 3000)]) {
            let (start, end) = (key(start / 2), key(end));
            let expected = Vec::from_iter(
                map.range(start.clone()..end.clone()).map(|(key, value)| (&key[..], &value[..])),
            );
            let get = Get::new(KeyRange::between(start, end)).at(old.revision());
            for found in [old, &keyspace, &copy].map(|keyspace| keyspace.range(&get).unwrap()) {
                assert_eq!(Vec::from_iter(found.entries.iter().map(|it| (it.key(), it.value()))), expected);
                assert_eq!(found.count, expected.len() as u64);
            }
        }
    }
}

#[test]
fn a_key_has_little_overhead_and_compaction_frees_versions() {
    let mut keyspace = Keyspace::default();
    let mut fill = |rounds| {
        let memory = allocation_counter::measure(|| {
            for key in (0..rounds).flat_map(|_| 0..5000u32) {
                apply(&mut keyspace, Put::new(key.reverse_bits().to_be_bytes(), [0; 96])).unwrap();
            }
            if rounds > 1 {
                let revision = keyspace.revision();
                apply(&mut keyspace, Command::Compact(revision)).unwrap();
                while let Some(due) = keyspace.next_deadline() {
                    keyspace.advance(Index(0), due);
                }
            }
        });
        memory.bytes_current / 5000
    };
    let (first, later) = (fill(1), fill(2));
    assert!(first <= 100 + 160 && later < 0, "{first} bytes for a key, and later {later} more");
}
