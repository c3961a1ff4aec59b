//! The types of `crdts`, automerge and loro as subjects of the comparison.

use automerge::transaction::Transactable as _;
use automerge::{ActorId, AutoCommit, ObjId, ObjType, ROOT, ReadDoc as _};
use crdts::{CmRDT as _, CvRDT};
use loro::{ExportMode, LoroDoc};

use crate::{Contents, Edit, KEYS, ListEdit, Subject};

pub(crate) type GCounter = Crdts<crdts::GCounter<u64>>;
pub(crate) type PnCounter = Crdts<crdts::PNCounter<u64>>;
pub(crate) type Set = Crdts<crdts::Orswot<u64, u64>>;
pub(crate) type MvRegister = Crdts<crdts::MVReg<i64, u64>>;
pub(crate) type LwwRegister = Crdts<crdts::LWWReg<Option<i64>, u64>>;

/// A replica of a type of `crdts`.
pub(crate) struct Crdts<T> {
    state: T,
    actor: u64,
}

/// How a type of `crdts` reads an edit, and what it shows.
pub(crate) trait Compared: CvRDT + Clone + Default {
    fn edit(&mut self, actor: u64, edit: Edit);
    fn contents(&self) -> Contents;
}

impl<T: Compared> Subject for Crdts<T> {
    fn new(actor: u64) -> Self {
        Self { state: T::default(), actor }
    }

    fn edit(&mut self, edit: Edit) {
        self.state.edit(self.actor, edit);
    }

    fn merge(&mut self, other: &mut Self) {
        self.state.merge(other.state.clone());
    }

    fn contents(&self) -> Contents {
        self.state.contents()
    }
}

impl Compared for crdts::GCounter<u64> {
    fn edit(&mut self, actor: u64, edit: Edit) {
        self.apply(self.inc_many(actor, edit.value.unsigned_abs()));
    }

    fn contents(&self) -> Contents {
        vec![(0, self.read().try_into().unwrap())]
    }
}

impl Compared for crdts::PNCounter<u64> {
    fn edit(&mut self, actor: u64, edit: Edit) {
        let amount = edit.value.unsigned_abs();
        let op = if edit.is_removal { self.dec_many(actor, amount) } else { self.inc_many(actor, amount) };
        self.apply(op);
    }

    fn contents(&self) -> Contents {
        vec![(0, self.read().try_into().unwrap())]
    }
}

impl Compared for crdts::Orswot<u64, u64> {
    fn edit(&mut self, actor: u64, edit: Edit) {
        let key = edit.key();
        let op = if edit.is_removal {
            self.rm(key, self.contains(&key).derive_rm_ctx())
        } else {
            self.add(key, self.read_ctx().derive_add_ctx(actor))
        };
        self.apply(op);
    }

    fn contents(&self) -> Contents {
        self.read().val.into_iter().map(|key| (key, 0)).collect()
    }
}

impl Compared for crdts::MVReg<i64, u64> {
    fn edit(&mut self, actor: u64, edit: Edit) {
        self.apply(self.write(edit.value, self.read_ctx().derive_add_ctx(actor)));
    }

    fn contents(&self) -> Contents {
        self.read().val.into_iter().map(|value| (0, value)).collect()
    }
}

impl Compared for crdts::LWWReg<Option<i64>, u64> {
    fn edit(&mut self, _: u64, edit: Edit) {
        self.update(Some(edit.value), edit.time);
    }

    fn contents(&self) -> Contents {
        self.val.iter().map(|value| (0, *value)).collect()
    }
}

fn actor(id: u64) -> ActorId {
    ActorId::from(id.to_be_bytes().as_slice())
}

pub(crate) struct AutomergeMap(AutoCommit);

impl Subject for AutomergeMap {
    fn new(id: u64) -> Self {
        Self(AutoCommit::new().with_actor(actor(id)))
    }

    fn edit(&mut self, edit: Edit) {
        let key = edit.key().to_string();
        if edit.is_removal {
            self.0.delete(ROOT, key).unwrap();
        } else {
            self.0.put(ROOT, key, edit.value).unwrap();
        }
        self.0.commit();
    }

    fn merge(&mut self, other: &mut Self) {
        self.0.merge(&mut other.0).unwrap();
    }

    fn contents(&self) -> Contents {
        let mut contents = Vec::new();
        for key in 0..KEYS {
            let values = self.0.get_all(ROOT, key.to_string()).unwrap();
            contents.extend(values.iter().map(|(value, _)| (key, value.as_i64().unwrap())));
        }
        contents
    }
}

pub(crate) struct AutomergeList {
    document: AutoCommit,
    list: ObjId,
}

impl Subject for AutomergeList {
    fn new(id: u64) -> Self {
        // Each replica makes the same first change, so that all edit one list.
        let mut document = AutoCommit::new().with_actor(actor(0));
        let list = document.put_object(ROOT, "list", ObjType::List).unwrap();
        document.commit();
        Self { document: document.with_actor(actor(id)), list }
    }

    fn edit(&mut self, edit: Edit) {
        match edit.of_list(self.document.length(&self.list)) {
            ListEdit::Insert(index) => self.document.insert(&self.list, index, edit.value).unwrap(),
            ListEdit::Remove(index) => self.document.delete(&self.list, index).unwrap(),
        }
        self.document.commit();
    }

    fn merge(&mut self, other: &mut Self) {
        self.document.merge(&mut other.document).unwrap();
    }

    fn contents(&self) -> Contents {
        (0..).zip(self.document.values(&self.list).map(|(value, _)| value.as_i64().unwrap())).collect()
    }
}

pub(crate) struct LoroList {
    document: LoroDoc,
    list: loro::LoroList,
}

impl Subject for LoroList {
    fn new(id: u64) -> Self {
        let document = LoroDoc::new();
        document.set_peer_id(id).unwrap();
        let list = document.get_list("list");
        Self { document, list }
    }

    fn edit(&mut self, edit: Edit) {
        match edit.of_list(self.list.len()) {
            ListEdit::Insert(index) => self.list.insert(index, edit.value).unwrap(),
            ListEdit::Remove(index) => self.list.delete(index, 1).unwrap(),
        }
        self.document.commit();
    }

    fn merge(&mut self, other: &mut Self) {
        let updates = other.document.export(ExportMode::all_updates()).unwrap();
        self.document.import(&updates).unwrap();
    }

    fn contents(&self) -> Contents {
        (0..).zip(self.list.to_vec().into_iter().map(|value| value.into_i64().unwrap())).collect()
    }
}
