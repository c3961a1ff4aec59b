//! The program of the guide, killed with SIGKILL at random moments.
//!
//! `QUORATE_GUIDE_KILLS` sets the number of kills.
//!
//! A binary of its own: a child that is being started shares the locks of all open stores, so another test could not
//! reopen its store.
#![cfg(unix)]

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use quorate::driver::transactions::{BranchId, TxId};

const TIMEOUT: Duration = Duration::from_secs(120);
const DIRECTORY: &str = "QUORATE_GUIDE_DIRECTORY";

#[allow(dead_code, reason = "the doctest of the guide runs its main")]
mod guide {
    include!("guide.rs");

    pub(super) fn run(dir: &Path, amount: i64) -> Result<()> {
        transfer(dir, amount)
    }
}

#[test]
fn the_guide_shows_this_program_within_30_lines() {
    let program = include_str!("guide.rs");
    assert!(include_str!("../../../docs/guides/transactions.md").contains(program));
    let beside_business = program.split_once("// The business functions").unwrap().0;
    assert!(beside_business.lines().count() <= 30);
}

/// The files of an account in one state: the content for each transaction.
fn files(dir: &Path, account: &str, state: &str) -> BTreeMap<TxId, String> {
    let files = fs::read_dir(dir.join(account).join(state)).unwrap().map(Result::unwrap);
    let tx = |file: &fs::DirEntry| file.file_name().to_str().unwrap().parse::<BranchId>().unwrap().tx();
    files.map(|file| (tx(&file), fs::read_to_string(file.path()).unwrap())).collect()
}

/// The program has the default timeouts, so a slow disk aborts a transfer: its accounts never vote no by themselves.
/// A failed transfer returns without waiting until the store is closed, so the next one may find it open.
fn is_transient(error: &str) -> bool {
    error.contains("voted no") || error.contains("is open in another")
}

fn is_anything_held(dir: &Path) -> bool {
    ["alice", "bob"].iter().any(|account| !files(dir, account, "held").is_empty())
}

#[test]
fn the_program_of_the_guide_survives_kills() {
    if let Some(dir) = env::var_os(DIRECTORY) {
        // This is the child. Every third transfer is above the limit.
        let begun = Instant::now();
        for amount in [50, 7, 101].into_iter().cycle().take_while(|_| begun.elapsed() < TIMEOUT) {
            if let Err(error) = guide::run(Path::new(&dir), amount).map_err(|error| error.to_string()) {
                assert!(error.contains("the limit is 100") || is_transient(&error), "{error}");
            }
        }
        return;
    }
    let kills = env::var("QUORATE_GUIDE_KILLS").map_or(100, |kills| kills.parse().unwrap());
    let (dir, mut confirmed, mut interrupted, mut round) = (tempfile::tempdir().unwrap(), Vec::new(), 0, 0);
    let (mut round_trip, dir) = (Duration::ZERO, dir.path());
    while round < kills || interrupted == 0 {
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--exact", "the_program_of_the_guide_survives_kills", "--nocapture", "--quiet"]);
        let mut child = command.env(DIRECTORY, dir).stdout(Stdio::piped()).spawn().unwrap();
        let (begun, lines) = (Instant::now(), BufReader::new(child.stdout.take().unwrap()).lines());
        let mut commits =
            lines.filter_map(|line| Some(line.ok()?.strip_suffix(" has committed")?.to_owned()));
        // Every fourth run measures the time to its first commit. The kills are spread over twice that time.
        if round % 4 == 0 {
            confirmed.push(commits.next().expect("the program commits"));
            round_trip = begun.elapsed();
        }
        thread::sleep(round_trip * u32::try_from(RandomState::new().hash_one(round) % 200).unwrap() / 100);
        child.kill().unwrap();
        assert!(child.wait().unwrap().code().is_none(), "the program failed");
        confirmed.extend(commits);
        interrupted += usize::from(is_anything_held(dir));
        round += 1;
    }
    let begun = Instant::now();
    while is_anything_held(dir) {
        assert!(begun.elapsed() < TIMEOUT, "branches stay prepared");
        if let Err(error) = guide::run(dir, 1) {
            assert!(is_transient(&error.to_string()), "{error}");
        }
    }
    let (paid, received) = (files(dir, "alice", "booked"), files(dir, "bob", "booked"));
    assert_eq!(paid, received.iter().map(|(tx, amount)| (*tx, format!("-{amount}"))).collect());
    assert!(received.values().all(|amount| amount != "101"));
    let booked: Vec<String> = received.keys().map(TxId::to_string).collect();
    assert!(confirmed.iter().all(|tx| booked.contains(tx)), "a confirmed transfer is lost");
    println!(
        "{round} runs, {interrupted} left prepared branches; {} confirmed, {} booked",
        confirmed.len(),
        booked.len()
    );
}
