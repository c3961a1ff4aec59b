//! A fixture: a few small protocols in one machine. Each shows something that can limit a check.

use std::cell::Cell;
use std::time::Duration;

use quorate_check::liveness::LeadsTo;
use quorate_check::prelude::*;

pub(super) const CLAIM: &str = "the claim";
const DEBIT: u8 = 60;

thread_local! {
    /// How many `Start` steps this thread has run.
    pub(super) static STARTS: Cell<usize> = const { Cell::new(0) };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Sketch {
    /// A request makes node 0 send two equal debits to node 1, on a network without losses.
    Debits { claim: DebitClaim, keeps_copies: bool, waits_for_fsync: bool },
    /// Each request postpones the timer that ends a batch. It claims that the batch ends.
    Postpones,
    /// Counts requests up to its own bound, and claims that the count stays below a larger number.
    CountsRounds,
    /// Sends numbers over a network without losses, and claims that the third never arrives.
    Backlog,
    /// Counts requests. Its `always` and both `sometimes` properties have one name.
    Namesakes,
    /// This many nodes count requests, and claim symmetry. The third request breaks the node `frail`.
    Peers { nodes: u8, frail: Option<u64> },
    /// Claims symmetry. The node `first` begins with a token, and the property says that `excluded` has none.
    Token { first: u64, excluded: u64 },
    /// Claims symmetry, but its property panics unless the token is at the node `first`.
    FussyToken { first: u64 },
    /// Five nodes pick one of five values at their start. It claims that they don't all pick `rare`.
    Picks { rare: u8 },
    /// Claims symmetry. A request sends a debit and sets a timer, on which only the node `sender` sends it again.
    Resends { sender: u64 },
    /// Five nodes claim symmetry. A request sends to any peer, and only a message on this link breaks its receiver.
    Link { from: u64, to: u64 },
    /// Four nodes claim symmetry, and that `idle` is sometimes the only one without a request.
    LastIdle { idle: u64 },
    /// Keeps equal messages, and claims that two debits arrive. But they wait for the same fsync.
    HeldDebits,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum DebitClaim {
    /// False if both debits arrive.
    NoOverdraft,
    /// True if both debits arrive.
    BothArrive,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(super) struct Clerk {
    me: NodeId,
    count: u8,
    flag: bool,
    #[permute(skip)]
    sketch: Sketch,
}

impl Machine for Clerk {
    type Config = ();
    type Message = u8;
    type Timer = ();
    type Request = ();
    type Cell = ();
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match (self.sketch, input) {
            (Sketch::Debits { waits_for_fsync, .. }, Input::Request(())) => {
                self.flag = true;
                if waits_for_fsync {
                    cx.persist(Record::Put { cell: CellId(0), value: () });
                }
                cx.send(NodeId(1), DEBIT);
                if waits_for_fsync {
                    // Without a message between them, the ledger would drop the second debit, as in a real node.
                    cx.send(NodeId(1), 0);
                }
                cx.send(NodeId(1), DEBIT);
            }
            (Sketch::Debits { .. }, Input::Message { message, .. }) => self.count += message,
            (Sketch::Postpones, Input::Request(())) => {
                self.flag = true;
                cx.set_timer((), Delay::exactly(Duration::from_secs(1)));
            }
            (Sketch::Postpones, Input::Timer(())) => self.flag = false,
            (Sketch::Backlog, Input::Request(())) => {
                self.count += 1;
                cx.send(NodeId(1), self.count);
            }
            (Sketch::Backlog, Input::Message { message, .. }) => self.flag = message == 3,
            (Sketch::Peers { frail, .. }, Input::Request(())) => {
                self.count += 1;
                self.flag = self.count == 3 && frail == Some(self.me.0);
            }
            (Sketch::Token { first, .. } | Sketch::FussyToken { first }, Input::Start) => {
                self.flag = self.me.0 == first;
            }
            (Sketch::Picks { .. }, Input::Start) => {
                STARTS.set(STARTS.get() + 1);
                self.count = u8::try_from(cx.choose(5)).unwrap();
            }
            (Sketch::Picks { .. }, Input::Request(())) => self.flag = true,
            (Sketch::Resends { .. }, Input::Request(())) => {
                cx.send(NodeId(1 - self.me.0), DEBIT);
                cx.set_timer((), Delay::exactly(Duration::from_secs(1)));
            }
            (Sketch::Resends { sender }, Input::Timer(())) if sender == self.me.0 => {
                cx.send(NodeId(1 - self.me.0), DEBIT);
            }
            (Sketch::Resends { .. } | Sketch::HeldDebits, Input::Message { message, .. }) => {
                self.count += message;
            }
            (Sketch::Link { .. }, Input::Request(())) => {
                let distance = 1 + u64::from(cx.choose(4));
                cx.send(NodeId((self.me.0 + distance) % 5), 0);
            }
            (Sketch::Link { from, to }, Input::Message { from: sender, .. }) => {
                self.flag = (sender.0, self.me.0) == (from, to);
            }
            (Sketch::LastIdle { .. }, Input::Request(())) => self.flag = true,
            (Sketch::HeldDebits, Input::Request(())) => {
                self.flag = true;
                cx.persist(Record::Put { cell: CellId(0), value: () });
                cx.send(NodeId(1), DEBIT);
                cx.send(NodeId(1), DEBIT);
            }
            (_, Input::Request(())) => self.count += 1,
            _ => {}
        }
    }
}

fn clerk(world: &World<Sketch>, at: usize) -> &Clerk {
    &world.nodes()[at].machine
}

fn is_allowed(clerk: &Clerk) -> bool {
    match clerk.sketch {
        Sketch::Debits { claim: DebitClaim::NoOverdraft, .. } | Sketch::Resends { .. } => clerk.count <= 100,
        Sketch::CountsRounds | Sketch::Namesakes => clerk.count < 5,
        Sketch::Backlog | Sketch::Peers { .. } | Sketch::Link { .. } => !clerk.flag,
        Sketch::Token { excluded, .. } => !clerk.flag || clerk.me.0 != excluded,
        Sketch::FussyToken { first } => {
            assert_eq!(clerk.flag, clerk.me.0 == first);
            true
        }
        _ => true,
    }
}

impl Spec for Sketch {
    type Machine = Clerk;
    type History = ();

    fn nodes(&self) -> usize {
        match self {
            Self::Peers { nodes, .. } => usize::from(*nodes),
            Self::Picks { .. } | Self::Link { .. } => 5,
            Self::LastIdle { .. } => 4,
            _ => 2,
        }
    }

    fn recover(&self, me: NodeId, _: &ImageOf<Self>, _: u64) -> Result<Clerk, RecoverError> {
        Ok(Clerk { me, count: 0, flag: false, sketch: *self })
    }

    fn check_durable_state(&self, _: &Clerk, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, _: &World<Self>, me: NodeId, requests: &mut Vec<()>) {
        requests.extend((me == NodeId(0) || self.is_symmetric()).then_some(()));
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let allowed = Property::<Self>::always(CLAIM, |world| world.machines().all(is_allowed));
        match self {
            Self::Namesakes => vec![
                Property::sometimes(CLAIM, |world| clerk(world, 0).count == 1),
                allowed,
                Property::sometimes(CLAIM, |world| clerk(world, 0).count == 2),
            ],
            Self::Picks { .. } => vec![Property::<Self>::always(CLAIM, |world| {
                world.machines().any(|it| it.sketch != Self::Picks { rare: it.count })
            })],
            Self::LastIdle { .. } => vec![Property::<Self>::sometimes(CLAIM, |world| {
                world.machines().all(|it| it.flag != (it.sketch == Self::LastIdle { idle: it.me.0 }))
            })],
            _ => vec![allowed],
        }
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        let (name, to): (_, fn(&World<Self>) -> bool) = match self {
            Self::Postpones => ("the batch ends", |world| !clerk(world, 0).flag),
            Self::Debits { claim: DebitClaim::BothArrive, .. } | Self::HeldDebits => {
                ("both debits arrive", |world| clerk(world, 1).count == 2 * DEBIT)
            }
            _ => return Vec::new(),
        };
        vec![LeadsTo { name, from: |world| clerk(world, 0).flag, to, allowed_forever: |_| true }]
    }

    fn exceeded_bound(&self, clerk: &Clerk) -> Option<&'static str> {
        (*self == Self::CountsRounds && clerk.count > 3).then_some("rounds")
    }

    /// The summaries of these checks must name what the waivers let pass.
    fn waivers(&self) -> &[Waiver] {
        match self {
            // A test counts the steps of this one, and the check for determinism would run each twice.
            Self::Picks { .. } => &[Waiver::EndingRequests, Waiver::SkippedClaims, Waiver::Repetition],
            _ => &[Waiver::EndingRequests, Waiver::SkippedClaims],
        }
    }

    fn loses_messages(&self) -> bool {
        false
    }

    fn merges_equal_messages(&self) -> bool {
        !matches!(self, Self::Debits { keeps_copies: true, .. } | Self::HeldDebits)
    }

    fn makes_choices(&self) -> bool {
        matches!(self, Self::Picks { .. } | Self::Link { .. })
    }

    fn is_symmetric(&self) -> bool {
        matches!(
            self,
            Self::Peers { .. }
                | Self::Token { .. }
                | Self::FussyToken { .. }
                | Self::Resends { .. }
                | Self::Link { .. }
                | Self::LastIdle { .. }
        )
    }

    fn faults_are_invisible(&self) -> bool {
        matches!(self, Self::Backlog | Self::Debits { .. })
    }
}

/// Limits without crashes and duplicates.
pub(super) fn requests(most: u64) -> Limits {
    Limits { requests: Some(most), ..Limits::faults(4, 0, 0) }
}
