//! The workload that both sides share: closed-loop clients on a table of 100,000 rows of 256 bytes.

use std::time::{Duration, Instant, UNIX_EPOCH};

pub const KEYS: u64 = 100_000;
pub const VALUE_BYTES: usize = 256;
pub const CREATE: &str = "CREATE TABLE IF NOT EXISTS t (k INTEGER PRIMARY KEY, v BLOB)";
pub const FILL: &str = "WITH RECURSIVE n(k) AS (SELECT 0 UNION ALL SELECT k + 1 FROM n WHERE k < 99999) \
                        INSERT OR REPLACE INTO t SELECT k, zeroblob(256) FROM n";
pub const PUT: &str = "INSERT OR REPLACE INTO t VALUES (?1, ?2)";
pub const GET: &str = "SELECT v FROM t WHERE k = ?1";

const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(10);

/// The generator SplitMix64.
pub struct Random(u64);

impl Random {
    pub fn new(client: u64) -> Self {
        Self(UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64 ^ (client << 48))
    }

    pub fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }
}

pub fn key(random: u64) -> i64 {
    (random % KEYS) as i64
}

/// The bytes differ each time, since SQLite skips a page that would not change.
pub fn value(random: u64, bytes: usize) -> Vec<u8> {
    random.to_le_bytes().repeat(bytes / 8)
}

/// Runs the clients for the words "CLIENTS SECONDS". Returns "RATE P50 P99 WORST ERRORS", with times in
/// milliseconds.
///
/// The window ends with the last answer, so a stall counts in full.
pub async fn window<F, R>(words: &[&str], request: F) -> String
where
    F: Fn(u64) -> R + Clone + Send + 'static,
    R: Future<Output = Result<(), String>> + Send + 'static,
{
    let clients: u64 = words[0].parse().unwrap();
    let start = Instant::now();
    let end = start + Duration::from_secs_f64(words[1].parse().unwrap());
    let tasks: Vec<_> =
        (0..clients).map(|number| tokio::spawn(client(number, end, request.clone()))).collect();
    let mut times = Vec::new();
    let mut errors = 0;
    for task in tasks {
        let (more_times, more_errors) = task.await.unwrap();
        times.extend(more_times);
        errors += more_errors;
    }
    let rate = times.len() as f64 / start.elapsed().as_secs_f64();
    times.sort();
    let percentile = |percent| times.get(times.len() * percent / 100_usize).map_or(f64::NAN, milliseconds);
    let worst = times.last().map_or(f64::NAN, milliseconds);
    format!("{rate} {} {} {worst} {errors}", percentile(50), percentile(99))
}

/// Returns the time of each success, and the number of errors.
async fn client<R>(number: u64, end: Instant, request: impl Fn(u64) -> R) -> (Vec<Duration>, u64)
where
    R: Future<Output = Result<(), String>>,
{
    let mut random = Random::new(number);
    let mut times = Vec::new();
    let mut errors = 0;
    while Instant::now() < end {
        let sent = Instant::now();
        let reply = request(random.number());
        match reply.await {
            Ok(()) => times.push(sent.elapsed()),
            Err(error) => {
                if errors == 0 {
                    eprintln!("client {number}: {error}");
                }
                errors += 1;
                tokio::time::sleep(PAUSE_AFTER_ERROR).await;
            }
        }
    }
    (times, errors)
}

fn milliseconds(time: &Duration) -> f64 {
    time.as_secs_f64() * 1e3
}
