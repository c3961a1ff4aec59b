use quorate::{raft::Index, replicated::StateMachine, time::Time};
use quorate_check::simulate::Rng;
use quorate_check::state_machine::{Client, Model, Property, Reply, Scope, check};

/// The service hands out numbered tickets.
#[derive(Clone, Debug, Default, Hash)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = ();
    type Response = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = [u64; 1];

    fn apply(&mut self, _index: Index, (): ()) -> u64 { self.0 += 1; self.0 }
    fn query(&self, (): ()) -> u64 { self.0 }
    fn snapshot(&self) -> [u64; 1] { [self.0] }
    fn restore(&mut self, part: u64) { self.0 = part }
}

const UNIQUE: &str = "no ticket is sold twice";

/// Each of two clients orders two tickets.
#[derive(Clone, Debug, Default, Hash)]
struct Buyers { ordered: [u8; 2], sold: Vec<u64> }

impl Model for Buyers {
    type State = Counter;
    type Action = ();
    type Tag = ();
    type Ghost = ();

    fn actions(&self, client: usize, _now: Time) -> Vec<()> {
        if self.ordered[client] < 2 { vec![()] } else { vec![] }
    }

    fn act(&mut self, (): (), cx: &mut Client<Self>) {
        self.ordered[cx.id()] += 1;
        cx.write((), ());
    }

    fn reply(&mut self, (): (), reply: Reply<Counter>, cx: &mut Client<Self>) {
        if let Reply::Written(ticket) = reply {
            cx.ensure(!self.sold.contains(&ticket), UNIQUE);
            self.sold.push(ticket);
            self.sold.sort_unstable();
        }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::observed(UNIQUE), Property::sometimes("all are sold", |view| view.model.sold.len() == 4)]
    }

    fn sampled(_rng: &mut Rng) -> (Self, Scope) {
        (Self::default(), Scope::new(2).crashes(1))
    }
}

