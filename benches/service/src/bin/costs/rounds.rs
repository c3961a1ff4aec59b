//! Compares the CPU time of a write in several clusters.
//!
//! The clusters take turns, and each ratio compares the windows of one round, so a slow period of the machine affects
//! both sides. The stores are below `TMPDIR`. Put that directory in memory, so that the disk hides no difference.

use std::time::Duration;

use bytes::Bytes;
use rustix::time::{ClockId, clock_gettime};

pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(crate) enum Command {
    Transfer { from: String, to: String, cents: u64, memo: String },
    Put { key: String, value: Bytes },
    PutVec { key: String, value: Vec<u8> },
}

pub(crate) trait Measure {
    /// Writes at the leader, and returns the microseconds of CPU time for each write, at all nodes together.
    fn measure(&self, command: &Command, in_flight: usize, window: Duration) -> Result<f64>;
}

/// Prints the time of each side, and what each adds to the side before it. The program's arguments are the number of
/// rounds, and the milliseconds of a window.
pub(crate) fn compare(sides: &[(&str, &dyn Measure)]) -> Result<()> {
    let number =
        |position, default| std::env::args().nth(position).map_or(Ok(default), |it| it.parse::<u64>());
    let rounds = number(1, 81)?.max(1);
    let window = Duration::from_millis(number(2, 40)?);

    let times: String = sides.iter().map(|(name, _)| format!(" {name}, µs |")).collect();
    let ratios: String = sides.iter().skip(1).map(|(name, _)| format!(" {name} adds |")).collect();
    println!("| command | in flight |{times}{ratios}\n|---|{}", "--:|".repeat(2 * sides.len()));
    for (name, in_flight, command) in loads() {
        let mut micros = Vec::new();
        for round in 0..rounds {
            let mut times = vec![0.0; sides.len()];
            for turn in 0..sides.len() {
                let side = if round % 2 == 0 { turn } else { sides.len() - 1 - turn };
                times[side] = sides[side].1.measure(&command, in_flight, window)?;
            }
            micros.push(times);
        }
        print!("| {name} | {in_flight} |");
        for side in 0..sides.len() {
            print!(" {:.2} |", quartiles(micros.iter().map(|it| it[side]))[1]);
        }
        for side in 1..sides.len() {
            let [low, median, high] =
                quartiles(micros.iter().map(|it| 100.0 * (it[side] / it[side - 1] - 1.0)));
            print!(" {median:+.1}% ({low:+.0} to {high:+.0}) |");
        }
        println!();
    }
    Ok(())
}

fn loads() -> [(&'static str, usize, Command); 5] {
    let bytes = |count: usize| (0..count).map(|at| (at * 37) as u8).collect::<Vec<_>>();
    let key = || "key-4711".to_owned();
    let transfer = Command::Transfer {
        from: "account-17".into(),
        to: "account-4711".into(),
        cents: 125_000,
        memo: "rent for May".into(),
    };
    [
        ("a transfer with four fields", 1, transfer.clone()),
        ("a transfer with four fields", 64, transfer),
        ("100 bytes in `Bytes`", 64, Command::Put { key: key(), value: bytes(100).into() }),
        ("16 KiB in `Bytes`", 16, Command::Put { key: key(), value: bytes(16 << 10).into() }),
        ("1 kB in a `Vec<u8>`", 64, Command::PutVec { key: key(), value: bytes(1000) }),
    ]
}

fn quartiles(values: impl Iterator<Item = f64>) -> [f64; 3] {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    [1, 2, 3].map(|quarter| values[values.len() * quarter / 4])
}

pub(crate) fn cpu_micros() -> f64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3
}
