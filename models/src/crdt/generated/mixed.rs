//! A record with a field of every type, under random changes. A reference predicts each refusal, and all that readers see.

// | file | concern |
// |---|---|
// | `reference.rs` | the writes that some changes leave, and their timestamps |
// | `rules.rs` | the documented rules of each type |
// | `states.rs` | states that an application joins, saves and collects by itself |
// | `cluster.rs` | anti-entropy, with all options and faults |

mod cluster;
mod reference;
mod rules;
mod states;

use quorate::crdt::{
    AddWinsSet, BoundedCounter, Crdt, DisableWinsFlag, Document, EnableWinsFlag, Fields, GCounter, GSet,
    LwwMap, LwwRegister, LwwSet, MaxRegister, MinRegister, MvRegister, OrMap, Plain, PnCounter, RecordMap,
    RemoveWinsSet, TwoPhaseSet,
};

use super::{Dice, Generator, Run, record, repeat, sometimes};
use crate::crdt::indexed::IndexedList;
use crate::crdt::removable::Removable;
use reference::{Editor, Part};
use rules::Rules;

pub(super) const STATES: Generator = Generator {
    claim: "all types follow their rules, under wrong clocks and under collections",
    must_reach: &[],
    run: |run| repeat(run, 1, 60, states::run),
};

pub(super) const CLUSTERS: Generator = Generator {
    claim: "readers see what their changes imply, under all options and faults of anti-entropy",
    must_reach: &[cluster::PRUNED, cluster::DOWNGRADED, cluster::JOINED, cluster::RESTORED],
    run: |run| sometimes(run, 2, cluster::STEPS, cluster::run),
};

type State = Crdt<Document<Shop>>;

#[derive(Clone, Debug, Default, PartialEq, Fields)]
struct Shop {
    /// Each change adds a bit of its own. So a state shows which changes it has, also once their epochs are pruned.
    changes: GCounter,
    card: Document<Card>,
    stock: BoundedCounter,
    open: OrMap<u8, Document<Card>>,
    latest: LwwMap<u8, Document<Card>>,
    whole: RecordMap<u8, Document<Card>>,
    /// Stays empty, because anti-entropy rejects each write.
    unreadable: MvRegister<Unreadable>,
}

/// A value that does not read back as it was written.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
struct Unreadable {
    #[serde(skip_serializing)]
    number: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Fields)]
struct Card {
    count: Removable<PnCounter>,
    last: LwwRegister<u8>,
    all: MvRegister<u8>,
    least: MinRegister<u8>,
    greatest: MaxRegister<u8>,
    enabled: EnableWinsFlag,
    disabled: DisableWinsFlag,
    added: AddWinsSet<u8>,
    grown: GSet<u8>,
    once: TwoPhaseSet<u8>,
    items: IndexedList<u8>,
    removed: RemoveWinsSet<u8>,
    timed: LwwSet<u8>,
    counts: LwwMap<u8, Removable<PnCounter>>,
    versions: RecordMap<u8, PnCounter>,
}

const SHOP_FIELDS: usize = 5;
const CARD_FIELDS: usize = 15;

/// The fields that a run changes, by their numbers. With few of them, most changes conflict.
struct Focus {
    shop: Vec<usize>,
    card: Vec<usize>,
}

impl Focus {
    /// So many kinds of runs cover all fields.
    const KINDS: usize = 5;

    fn any(dice: &mut Dice) -> Self {
        let first = dice.index(Self::KINDS);
        Self { shop: (0..SHOP_FIELDS).collect(), card: (first..CARD_FIELDS).step_by(Self::KINDS).collect() }
    }

    /// Some of the fields that a collection or a pruning changes, and the two-phase set, whose tombstones
    /// must survive both.
    fn of_garbage(dice: &mut Dice) -> Self {
        let card = if dice.one_in(2) { vec![0, 9, 10, 12, 14] } else { vec![9, 11, 13] };
        Self { card, ..Self::any(dice) }
    }

    /// Leaves the fields in which even a retired replica cannot notice a collection.
    fn without_tombstones(mut self) -> Self {
        self.shop.truncate(2);
        self.card.truncate(2);
        self
    }
}

macro_rules! record_rules {
    ($record:ident, $op:ident, $focus:ident: $($number:literal $field:ident $variant:ident),*) => {
        impl Rules for Document<$record> {
            fn edit(editor: &mut Editor<'_>) -> $op {
                let fields = &editor.focus.$focus;
                match fields[editor.draw(fields.len())] {
                    $($number => $op::$variant(edit_field(editor, $number, |it: &$record| &it.$field)),)*
                    other => panic!("there is no field {other}"),
                }
            }

            fn check(&self, part: &Part) {
                $(self.$field.check(&part.child($number));)*
            }
        }
    };
}

record_rules!(Shop, ShopOp, shop: 0 card Card, 1 stock Stock, 2 open Open, 3 latest Latest, 4 whole Whole);
record_rules!(Card, CardOp, card: 0 count Count, 1 last Last, 2 all All, 3 least Least, 4 greatest Greatest,
    5 enabled Enabled, 6 disabled Disabled, 7 added Added, 8 grown Grown, 9 once Once,
    10 items Items, 11 removed Removed, 12 timed Timed, 13 counts Counts, 14 versions Versions);

/// The accessor only names the type of the field.
fn edit_field<R, S: Rules>(editor: &mut Editor<'_>, number: usize, _: fn(&R) -> &S) -> S::Op {
    editor.within(number, S::edit)
}

/// What readers see, as JSON. This is text, because a counter may not fit into a `serde_json::Value`.
fn plain_text(state: &State) -> String {
    serde_json::to_string(&state.plain()).unwrap()
}

fn changes_of(state: &State) -> reference::ChangeSet {
    state.changes.value().try_into().unwrap()
}
