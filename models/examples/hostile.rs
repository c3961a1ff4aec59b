//! Fuzzes a Raft node with lying peers: sequences of arbitrary inputs, half of them well-formed messages. Each sequence
//! has its own number.
//!
//! ```text
//! cargo run --profile checks -p quorate-models --example hostile -- 10000000
//! cargo run --profile checks -p quorate-models --example hostile -- 1000 5000000    # 1,000 of them, from number 5,000,000 on
//! ```
//!
//! The bytes of a sequence come from its number, so the number is enough to reproduce a failure. The run
//! ends at the first panic or violation, and prints that number.

use std::panic::catch_unwind;
use std::process::ExitCode;
use std::time::Instant;

use quorate_models::raft::fuzz::hostile;

/// The length of a sequence in bytes.
const BYTES: usize = 1024;
/// The number of sequences between two progress lines.
const REPORT_EVERY: u64 = 1_000_000;

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1).map(|argument| argument.parse::<u64>());
    let (sequences, from) = match (arguments.next(), arguments.next(), arguments.next()) {
        (Some(Ok(sequences)), None, None) => (sequences, 0),
        (Some(Ok(sequences)), Some(Ok(from)), None) => (sequences, from),
        _ => {
            eprintln!("usage: hostile SEQUENCES [FIRST], the number of sequences and of the first one");
            return ExitCode::from(2);
        }
    };
    let started = Instant::now();
    let (mut inputs, mut bytes) = (0, vec![0; BYTES]);
    for number in from..from.saturating_add(sequences) {
        fill(&mut bytes, number);
        match catch_unwind(|| hostile(&bytes)) {
            Ok(Ok(received)) => inputs += received,
            Ok(Err(broken)) => {
                eprintln!("sequence {number}: {broken}");
                return ExitCode::FAILURE;
            }
            Err(_) => {
                eprintln!("sequence {number}: panicked, see the message above");
                return ExitCode::FAILURE;
            }
        }
        let done = number - from + 1;
        if done.is_multiple_of(REPORT_EVERY) || done == sequences {
            println!("{done} sequences, {inputs} inputs, {:.0} s, no panic", started.elapsed().as_secs_f64());
        }
    }
    ExitCode::SUCCESS
}

/// The bytes of sequence `number`.
fn fill(bytes: &mut [u8], number: u64) {
    let mut rng = oorandom::Rand32::new(number);
    bytes.fill_with(|| rng.rand_u32().to_le_bytes()[0]);
}
