//! A change of the work's type never turns unfinished work into other values.

use std::path::Path;
use std::sync::mpsc::{Sender, channel};

use quorate::Payload;
use quorate::driver::StartError;
use quorate::driver::transactions::{BranchId, Resource, ResourceError, Setup, Vote, Work};
use quorate::time::Delay;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::fixture::{TIMEOUT, answer, stop};

/// Gives any value a size.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Any<T>(T);

impl<T: Clone + PartialEq> Payload for Any<T> {
    fn size_bytes(&self) -> usize {
        16
    }
}

/// Sends the work of each commit. Without a sender its commits fail.
struct Ledger<W>(Option<Sender<W>>);

impl<W: Work> Resource<W> for Ledger<W> {
    async fn prepare(&self, _: &BranchId, _: &W) -> Result<Vote, ResourceError> {
        Ok(Vote::Yes)
    }

    async fn commit(&self, _: &BranchId, work: &W) -> Result<(), ResourceError> {
        self.0.as_ref().and_then(|sender| sender.send(work.clone()).ok()).ok_or("down".into())
    }

    async fn abort(&self, _: &BranchId) -> Result<(), ResourceError> {
        Ok(())
    }

    async fn prepared(&self, _: &str) -> Result<Vec<String>, ResourceError> {
        Ok(Vec::new())
    }
}

fn setup<W: Work>(name: &str, commits: Option<Sender<W>>) -> Setup<W> {
    let mut setup = Setup::new().resource(name, Ledger(commits)).on_event(drop);
    setup.config.vote_timeout = Delay::exactly(TIMEOUT);
    setup.config.prepare_timeout = setup.config.vote_timeout;
    setup.options.limits.stop_timeout = TIMEOUT;
    setup
}

/// Adds a decided commit of `work` that the resource has not carried out.
fn interrupt<T>(dir: &Path, name: &str, work: T)
where
    Any<T>: Work,
{
    let transactions = setup(name, None).open(dir).unwrap();
    answer(transactions.run([(name, Any(work))])).unwrap();
    stop!(transactions);
}

fn unfinished<T>(work: T) -> TempDir
where
    Any<T>: Work,
{
    let dir = tempfile::tempdir().unwrap();
    interrupt(dir.path(), "a", work);
    dir
}

/// The work that a program with the type `T` commits.
fn finish<T>(dir: &TempDir) -> Result<Vec<T>, StartError>
where
    Any<T>: Work,
{
    let (sender, commits) = channel();
    let transactions = setup::<Any<T>>("a", Some(sender)).open(dir)?;
    transactions.shutdown();
    transactions.join().unwrap();
    Ok(commits.try_iter().map(|work| work.0).collect())
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Booking {
    account: u32,
    cents: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Swapped {
    cents: u32,
    account: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Order {
    Debit(Booking),
}

const BOOKING: Booking = Booking { account: 4711, cents: 5 };

#[test]
fn swapped_fields_wait_for_the_earlier_program() {
    let dir = unfinished(vec![Some(BOOKING)]);
    let error = finish::<Vec<Option<Swapped>>>(&dir).unwrap_err().to_string();
    assert!(error.contains("`account` where this type has `cents`"), "{error}");
    assert_eq!(finish::<Vec<Option<Booking>>>(&dir).unwrap(), [[Some(BOOKING)]]);

    // Finished work blocks nothing, and the new type is protected in its turn.
    let swapped = vec![Some(Swapped { cents: 5, account: 4711 })];
    interrupt(dir.path(), "a", swapped.clone());
    finish::<Vec<Option<Booking>>>(&dir).unwrap_err();
    assert_eq!(finish::<Vec<Option<Swapped>>>(&dir).unwrap(), [swapped]);
}

#[test]
fn an_inserted_variant_or_another_sign_is_refused() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Inserted {
        Refund(Booking),
        Debit(Booking),
    }
    finish::<Inserted>(&unfinished(Order::Debit(BOOKING))).unwrap_err();
    finish::<u64>(&unfinished(50_i64)).unwrap_err();
}

#[test]
fn changes_that_retain_the_values_are_accepted() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Extended {
        Debit { number: u64, cents: u64 },
        Refund,
    }
    let debit = Extended::Debit { number: 4711, cents: 5 };
    assert_eq!(finish::<Extended>(&unfinished(Order::Debit(BOOKING))).unwrap(), [debit]);
}

#[test]
fn a_resource_that_was_absent_retains_its_protection() {
    let dir = unfinished(BOOKING);
    interrupt(dir.path(), "b", Swapped { cents: 5, account: 4711 });
    finish::<Swapped>(&dir).unwrap_err();
}

#[test]
fn work_that_nests_deeply_recovers_with_its_own_type() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Tree {
        Leaf(u8),
        Node(Box<Self>, Box<Self>),
    }
    let grow = |tree: Tree, _| Tree::Node(Box::new(tree.clone()), Box::new(tree));
    let trees = [1, 11, 12].map(|depth| (0..depth).fold(Tree::Leaf(1), grow));
    let dir = tempfile::tempdir().unwrap();
    trees.iter().for_each(|tree| interrupt(dir.path(), "a", tree.clone()));
    assert_eq!(finish::<Tree>(&dir).unwrap().len(), trees.len());
}
