//! Decoding of requests and commands: property tests, the encoding of commands, and the fuzzing corpus.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use quorate::wire;

use crate::bytes::requests;
use crate::client::request;
use crate::command::{COMMAND_BYTES_MAX, Op, Read};
use crate::requests::{COMMANDS, parse};
use crate::resp::{Malformed, REQUEST_BYTES_MAX, Requests};

/// All requests in `chunks`, and the error that ended them.
fn read<'a>(chunks: impl IntoIterator<Item = &'a [u8]>) -> (Vec<Vec<Vec<u8>>>, Option<Malformed>) {
    let mut requests = Requests::default();
    let mut found = Vec::new();
    for chunk in chunks {
        requests.push(chunk);
        loop {
            match requests.next() {
                Ok(Some(words)) => found.push(words),
                Ok(None) => break,
                Err(malformed) => return (found, Some(malformed)),
            }
        }
    }
    (found, None)
}

/// Valid requests, mixed with fragments and random bytes.
fn nearly_requests() -> impl Strategy<Value = Vec<u8>> {
    let words = vec(vec(any::<u8>(), 0..9), 0..5);
    let whole = words.prop_map(|words| request(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()));
    let piece = prop_oneof![
        4 => whole,
        1 => "[*$+:-]?[0-9]{0,3}(\r\n)?".prop_map(String::into_bytes),
        1 => r#"(PING|GET a|POST|[ a'"\\x4]{0,6})\r?\n"#.prop_map(String::into_bytes),
        1 => vec(any::<u8>(), 0..6),
    ];
    vec(piece, 0..6).prop_map(|pieces| pieces.concat())
}

proptest! {
    #[test]
    fn chunk_sizes_do_not_change_the_requests(bytes in nearly_requests(), size in 1..9_usize) {
        let whole = read([bytes.as_slice()]);
        prop_assert_eq!(&read(bytes.chunks(size)), &whole);
    }

    #[test]
    fn requests_round_trip(sent in vec(vec(vec(any::<u8>(), 0..20), 1..6), 0..6), size in 1..50_usize) {
        let bytes = sent.iter().map(|words| request(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()));
        let bytes = bytes.collect::<Vec<_>>().concat();
        prop_assert_eq!(read(bytes.chunks(size)), (sent, None));
    }

    #[test]
    fn any_bytes_are_a_command_or_an_error(bytes in vec(any::<u8>(), 0..40)) {
        if let Ok(ops) = wire::decode::<Vec<Op>>(&bytes) {
            prop_assert_eq!(encode(&ops), bytes);
        }
    }

    #[test]
    fn any_arguments_are_a_request_or_an_error(words in vec("[-0-3{}]{0,3}|nx|change|info|get|keyslot|setname|auth", 7)) {
        let words: Vec<Bytes> = words.into_iter().map(Bytes::from).collect();
        for (name, ..) in COMMANDS {
            (0..=words.len()).for_each(|count| drop(parse(name.as_bytes(), &words[..count])));
        }
    }
}

pub(crate) fn encode(ops: &[Op]) -> Vec<u8> {
    let mut bytes = Vec::new();
    wire::encode(&ops, COMMAND_BYTES_MAX, &mut bytes).expect("it fits into an entry");
    bytes
}

#[test]
fn commands_keep_their_bytes() {
    let (key, value) = (|| Bytes::from("k"), || Bytes::from("v"));
    for (op, bytes) in [
        (Op::Read(Read::Get(key())), &[0, 0, 1, b'k'][..]),
        (Op::Read(Read::GetMany(vec![key()])), &[0, 1, 1, 1, b'k']),
        (Op::Read(Read::Exists(vec![key()])), &[0, 2, 1, 1, b'k']),
        (Op::Read(Read::Count), &[0, 3]),
        (Op::Set(vec![(key(), value())]), &[1, 1, 1, b'k', 1, b'v']),
        (Op::Del(vec![key()]), &[2, 1, 1, b'k']),
        (Op::Incr { key: key(), by: 1 }, &[3, 1, b'k', 2]),
        (Op::SetIf { key: key(), value: value(), exists: true }, &[4, 1, b'k', 1, b'v', 1]),
    ] {
        assert_eq!(encode(&[op]), [&[1, 1], bytes].concat());
    }
    for unknown in [[2, 1, 0, 3], [1, 1, 0, 5], [1, 1, 5, 0]] {
        assert!(wire::decode::<Vec<Op>>(&unknown).is_err());
    }
}

#[test]
fn every_request_that_is_read_fits_into_a_command() {
    const { assert!(REQUEST_BYTES_MAX <= COMMAND_BYTES_MAX) };
    let keys = vec![Bytes::new(); crate::resp::ARGUMENTS_MAX];
    encode(&[Op::Del(keys)]);
}

#[test]
fn the_fuzzing_corpus_still_passes() {
    let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/../../fuzz/corpus/kv_requests");
    let inputs =
        std::fs::read_dir(corpus).unwrap().map(|entry| std::fs::read(entry.unwrap().path()).unwrap());
    let found: u64 =
        inputs.map(|bytes| requests(&bytes).unwrap_or_else(|broken| panic!("{broken}: {bytes:?}"))).sum();
    assert!(found > 10, "only {found} requests are in the whole corpus");
}
