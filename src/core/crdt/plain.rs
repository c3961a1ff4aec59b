//! The value of a replicated type as plain data, without dots and tombstones.

use serde::{Serialize, Serializer};

use super::{
    AddWinsSet, BoundedCounter, DisableWinsFlag, EnableWinsFlag, GCounter, GSet, List, LwwMap, LwwRegister,
    LwwSet, MaxRegister, MinRegister, MvRegister, OrMap, PnCounter, RecordMap, RemoveWinsSet, TwoPhaseSet,
};

/// What readers see, for JSON or any other format of serde. A replica cannot be restored from it.
///
/// | type | in JSON |
/// |---|---|
/// | register | the value, or `null`; an array for [`MvRegister`] |
/// | flag, counter | a boolean, a number |
/// | set, list | an array |
/// | map, record | an object; JSON allows only strings and numbers as keys |
///
/// ```
/// use quorate::clock::Epoch;
/// use quorate::crdt::{Crdt, MapOp, OrMap, Plain, PnCounter, Replica};
/// use quorate::id::NodeId;
///
/// let mut stock = Crdt::<OrMap<&str, PnCounter>>::default();
/// let _ = stock.apply(&mut Replica::new(NodeId(1), Epoch(0x5eed)), MapOp::Update("tea", 3))?;
/// assert_eq!(serde_json::to_string(&stock.plain())?, r#"{"tea":3}"#);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub trait Plain {
    /// The value. It borrows from the state, and copies nothing.
    fn plain(&self) -> impl Serialize;
}

/// Serialises the iterator that `F` returns as a sequence. It holds a function because `serialize` takes
/// `&self` and so cannot consume an iterator.
struct Sequence<F>(F);

impl<F: Fn() -> I, I: Iterator<Item: Serialize>> Serialize for Sequence<F> {
    fn serialize<Sink: Serializer>(&self, sink: Sink) -> Result<Sink::Ok, Sink::Error> {
        sink.collect_seq(self.0())
    }
}

/// Like `Sequence`, but serialises an iterator of pairs as a map.
struct Pairs<F>(F);

impl<F: Fn() -> I, I: Iterator<Item = (K, V)>, K: Serialize, V: Serialize> Serialize for Pairs<F> {
    fn serialize<Sink: Serializer>(&self, sink: Sink) -> Result<Sink::Ok, Sink::Error> {
        sink.collect_map(self.0())
    }
}

macro_rules! plain {
    ($([$($bounds:tt)*] $type:ty, |$this:ident| $value:expr;)*) => {$(
        impl<$($bounds)*> Plain for $type {
            fn plain(&self) -> impl Serialize {
                let $this = self;
                $value
            }
        }
    )*};
}

plain! {
    [V: Serialize] MvRegister<V>, |register| Sequence(move || register.values());
    [V: Serialize] LwwRegister<V>, |register| register.value();
    [V: Serialize + Ord] MinRegister<V>, |register| register.value();
    [V: Serialize + Ord] MaxRegister<V>, |register| register.value();
    [] EnableWinsFlag, |flag| flag.is_enabled();
    [] DisableWinsFlag, |flag| flag.is_enabled();
    [] GCounter, |counter| counter.value();
    [] PnCounter, |counter| counter.value();
    [] BoundedCounter, |counter| counter.value();
    [K: Serialize + Ord + Clone] AddWinsSet<K>, |set| Sequence(move || set.iter());
    [K: Serialize + Ord + Clone] RemoveWinsSet<K>, |set| Sequence(move || set.iter());
    [K: Serialize + Ord + Clone] LwwSet<K>, |set| Sequence(move || set.iter());
    [K: Serialize + Ord + Clone] GSet<K>, |set| Sequence(move || set.iter());
    [K: Serialize + Ord + Clone] TwoPhaseSet<K>, |set| Sequence(move || set.iter());
    [T: Serialize] List<T>, |list| Sequence(move || list.iter());
    [K: Serialize + Ord + Clone, S: Plain] OrMap<K, S>,
        |map| Pairs(move || map.iter().map(|(key, value)| (key, value.plain())));
    [K: Serialize + Ord + Clone, S: Plain] RecordMap<K, S>,
        |map| Pairs(move || map.iter().map(|(key, value)| (key, value.plain())));
    [K: Serialize + Ord + Clone, S: Plain] LwwMap<K, S>,
        |map| Pairs(move || map.iter().map(|(key, value)| (key, value.plain())));
}
