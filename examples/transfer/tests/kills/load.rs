//! Clients that transfer money under load, and record the answers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use example_support::Random;
use quorate_transfer::cluster::{Bank, TIMEOUT};
use quorate_transfer::lines::Connection;
use quorate_transfer::protocol::{AccountId, Answer, Request, Transfer};

/// The accounts at each bank, and their initial balance.
pub(crate) const ACCOUNTS: [&str; 8] = ["acc0", "acc1", "acc2", "acc3", "acc4", "acc5", "acc6", "acc7"];
pub(crate) const OPENING_BALANCE: i64 = 1000;
/// An account that does not exist.
const MISSING_ACCOUNT: &str = "nobody";
/// The highest amount of a transfer. It often exceeds the balance.
const AMOUNT_MAX: u64 = 900;
/// How long a client waits for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// A transfer that was sent, and the final answers to it.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    pub(crate) transfer: Transfer,
    /// Several if the client asked again.
    pub(crate) answers: Vec<Answer>,
}

/// Clients that run until they are stopped.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    answered: Arc<AtomicU64>,
    clients: Vec<JoinHandle<Vec<Sent>>>,
}

impl Load {
    pub(crate) fn start(coordinator: SocketAddr, clients: usize, random: &mut Random) -> Self {
        let (stop, answered) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let spawn = |name| {
            let client = Client {
                name,
                coordinator,
                caller: None,
                random: Random::new(random.number()),
                stop: Arc::clone(&stop),
                answered: Arc::clone(&answered),
            };
            thread::spawn(move || client.run())
        };
        let clients = (0..clients).map(spawn).collect();
        Self { stop, answered, clients }
    }

    /// Waits until `count` more transfers have been answered. `meanwhile` returns an error if waiting is useless.
    pub(crate) fn await_progress(&self, count: u64, mut meanwhile: impl FnMut() -> Result<(), String>) {
        let enough = self.answered.load(Ordering::Relaxed) + count;
        let begun = Instant::now();
        while self.answered.load(Ordering::Relaxed) < enough {
            meanwhile().unwrap_or_else(|error| panic!("{error}"));
            assert!(begun.elapsed() < TIMEOUT, "no transfer is answered any more");
            assert!(!self.clients.iter().any(JoinHandle::is_finished), "a client has ended");
            thread::sleep(Duration::from_millis(2));
        }
    }

    /// Stops the clients, and returns all transfers.
    pub(crate) fn finish(self) -> Vec<Sent> {
        self.stop.store(true, Ordering::Relaxed);
        self.clients.into_iter().flat_map(|client| client.join().expect("a client does not panic")).collect()
    }
}

struct Client {
    name: usize,
    coordinator: SocketAddr,
    caller: Option<Connection>,
    random: Random,
    stop: Arc<AtomicBool>,
    answered: Arc<AtomicU64>,
}

impl Client {
    fn run(mut self) -> Vec<Sent> {
        let mut sent = Vec::new();
        while !self.stop.load(Ordering::Relaxed) {
            let transfer = self.random_transfer(sent.len());
            let mut answers = Vec::new();
            loop {
                answers.extend(self.ask(&transfer));
                // Some clients give up without an answer, and some ask again after one.
                let enough = if answers.is_empty() { 5 } else { 95 };
                if self.random.percent(enough) {
                    break;
                }
            }
            sent.push(Sent { transfer, answers });
        }
        sent
    }

    /// A transfer between two accounts, usually at different banks.
    fn random_transfer(&mut self, number: usize) -> Transfer {
        let from = self.random_account();
        let to = loop {
            let to = self.random_account();
            if to != from && (to.bank != from.bank || self.random.percent(35)) {
                break to;
            }
        };
        let id = format!("t{}-{number}", self.name).parse().expect("a name");
        let amount = i64::try_from(self.random.below(AMOUNT_MAX) + 1).expect("it is small");
        Transfer { id, from, to, amount }
    }

    fn random_account(&mut self) -> AccountId {
        let bank = self.random.pick(&Bank::BOTH).name().parse().expect("a name");
        let account = if self.random.percent(1) { MISSING_ACCOUNT } else { self.random.pick(&ACCOUNTS) };
        AccountId { bank, account: account.parse().expect("a name") }
    }

    /// Sends a transfer. Returns its answer if there is a final one.
    fn ask(&mut self, transfer: &Transfer) -> Option<Answer> {
        let caller = match self.caller.take() {
            Some(caller) => Ok(caller),
            None => Connection::connect(self.coordinator, ANSWER_TIMEOUT),
        };
        let asked = caller.and_then(|mut caller| {
            let answer = caller.ask(&Request::Transfer(transfer.clone()))?;
            self.caller = Some(caller);
            Ok(answer)
        });
        match asked {
            Ok(answer @ (Answer::Committed | Answer::Aborted(_))) => {
                self.answered.fetch_add(1, Ordering::Relaxed);
                Some(answer)
            }
            Ok(Answer::Unknown(_)) => None,
            Ok(Answer::Error(what)) => panic!("{transfer:?} was refused as invalid: {what}"),
            Err(_) => {
                thread::sleep(Duration::from_millis(20));
                None
            }
        }
    }
}
