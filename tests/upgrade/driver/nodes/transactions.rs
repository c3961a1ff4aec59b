//! Two-phase commit. The last node serves the resource `bob`. The others are the coordinator, which calls
//! `alice` itself.

use std::sync::Arc;
use std::time::Duration;

use super::quorate::driver::transactions::{
    BranchId, Error, Resource, ResourceError, ResourceServer, Setup, Transactions, Vote,
};
use super::quorate::id::NodeId;
use super::shared::{CLUSTER, hand_over, members, stop};
use crate::cluster::{Boot, Fallible, Node};
use crate::history::{Outcome, is_refused};
use crate::outside::{Account, Accounts};

/// The id of all replicas together.
const COORDINATOR: NodeId = NodeId(100);

impl Resource<u64> for Account {
    async fn prepare(&self, id: &BranchId, value: &u64) -> Result<Vote, ResourceError> {
        self.0.lock().unwrap().prepared.insert(id.to_string(), *value);
        // A slow vote, so that most restarts find branches in doubt.
        std::thread::sleep(Duration::from_millis(20));
        Ok(Vote::Yes)
    }

    async fn commit(&self, id: &BranchId, value: &u64) -> Result<(), ResourceError> {
        let mut books = self.0.lock().unwrap();
        if books.prepared.remove(&id.to_string()).is_some() {
            books.booked.push(*value);
        }
        Ok(())
    }

    async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
        self.0.lock().unwrap().prepared.remove(&id.to_string());
        Ok(())
    }

    async fn prepared(&self, _: &str) -> Result<Vec<String>, ResourceError> {
        Ok(self.0.lock().unwrap().prepared.keys().cloned().collect())
    }
}

/// An account that refuses some values, after `alice` has prepared them.
struct Choosy(Account);

impl Resource<u64> for Choosy {
    async fn prepare(&self, id: &BranchId, value: &u64) -> Result<Vote, ResourceError> {
        if is_refused(*value) { Err("refused".into()) } else { self.0.prepare(id, value).await }
    }

    async fn commit(&self, id: &BranchId, value: &u64) -> Result<(), ResourceError> {
        self.0.commit(id, value).await
    }

    async fn abort(&self, id: &BranchId) -> Result<(), ResourceError> {
        self.0.abort(id).await
    }

    async fn prepared(&self, prefix: &str) -> Result<Vec<String>, ResourceError> {
        self.0.prepared(prefix).await
    }
}

enum Role {
    Coordinator(Transactions<u64>),
    Participant(ResourceServer<u64>),
}

pub struct Bank {
    role: Role,
    server: NodeId,
    accounts: Accounts,
}

pub fn start(boot: &Boot, accounts: &Accounts) -> Fallible<Arc<Bank>> {
    let me = NodeId(boot.me);
    let mut replicas = members(boot);
    let (server, address) = replicas.pop().unwrap();
    let alice = accounts.alice.clone();
    let mut setup = match (me == server, &replicas[..]) {
        (true, [(id, coordinator)]) => Setup::node(CLUSTER, me, address).peer(*id, *coordinator),
        (true, _) => Setup::node(CLUSTER, me, address).replicated_peer(COORDINATOR, replicas),
        (false, [(_, own)]) => Setup::node(CLUSTER, me, *own).resource("alice", alice),
        (false, _) => Setup::replicated(CLUSTER, COORDINATOR, me, replicas).shared("alice", alice),
    };
    setup.scan_interval = Duration::from_secs(1);
    setup = setup.on_event(|event| println!("{event:?}"));
    if me != server {
        setup = setup.remote("bob", server, address);
    }
    if boot.is_first {
        setup.create(&boot.directory)?;
    }
    let role = match me == server {
        true => Role::Participant(setup.serve("bob", Choosy(accounts.bob.clone()), &boot.directory)?),
        false => Role::Coordinator(setup.start(&boot.directory)?),
    };
    Ok(Arc::new(Bank { role, server, accounts: accounts.clone() }))
}

impl Node for Bank {
    fn submit(&self, value: u64) -> Outcome {
        let Role::Coordinator(coordinator) = &self.role else { unreachable!("it takes no requests") };
        match coordinator.run([("alice", value), ("bob", value)]).wait() {
            Ok(_) => Outcome::Done,
            Err(Error::Unknown { .. }) => Outcome::Unknown,
            Err(_) => Outcome::NoEffect,
        }
    }

    fn effects(&self, _: u64) -> Fallible<Vec<u64>> {
        let [alice, bob] = [&self.accounts.alice, &self.accounts.bob].map(|account| {
            let mut books = account.0.lock().unwrap();
            books.booked.sort_unstable();
            match books.prepared.first_key_value() {
                Some(branch) => Err(format!("{branch:?} is still prepared")),
                None => Ok(books.booked.clone()),
            }
        });
        let booked = alice?;
        if booked == bob? {
            Ok(booked)
        } else {
            Err("a transaction has committed at one account only".into())
        }
    }

    fn stop(&self, is_graceful: bool) {
        match &self.role {
            Role::Coordinator(coordinator) => stop!(coordinator, is_graceful),
            Role::Participant(participant) => stop!(participant, is_graceful),
        }
    }

    fn takes_requests(&self) -> bool {
        matches!(self.role, Role::Coordinator(_))
    }

    fn hand_over(&self, to: u64) -> bool {
        let Role::Coordinator(coordinator) = &self.role else { return false };
        // The participant cannot lead, so the last replica stands in for it.
        let to = NodeId(to.min(self.server.0 - 1));
        coordinator.cluster().is_none_or(|cluster| hand_over!(cluster, to))
    }
}
