//! A state machine that retains each command, so its final state shows which writes have run, and how often.

use quorate::raft::Index;
use quorate::replicated::StateMachine;
use serde::{Deserialize, Serialize};

/// Each run of this many entries is also sealed as a page of the archive.
const PAGE_ENTRIES: usize = 24;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Journal {
    pub entries: Vec<Entry>,
    pub pages: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    pub index: Index,
    pub value: u64,
}

#[derive(Serialize, Deserialize)]
pub enum Part {
    Entry(Entry),
    Pages(u64),
}

impl Journal {
    /// The bytes of a page, if it is complete.
    pub fn page(&self, page: u64) -> Option<Vec<u8>> {
        let entries = self.entries.as_chunks::<PAGE_ENTRIES>().0.get(usize::try_from(page).unwrap())?;
        Some(entries.iter().flat_map(|entry| entry.value.to_le_bytes()).collect())
    }

    pub fn values(&self) -> Vec<u64> {
        self.entries.iter().map(|entry| entry.value).collect()
    }
}

impl StateMachine for Journal {
    type Command = u64;
    type Response = Index;
    type Query = ();
    type Answer = Self;
    type Snapshot = Vec<Part>;

    fn apply(&mut self, index: Index, value: u64) -> Index {
        self.entries.push(Entry { index, value });
        index
    }

    fn query(&self, (): ()) -> Self {
        self.clone()
    }

    fn snapshot(&self) -> Vec<Part> {
        self.entries.iter().copied().map(Part::Entry).chain([Part::Pages(self.pages)]).collect()
    }

    fn restore(&mut self, part: Part) {
        match part {
            Part::Entry(entry) => self.entries.push(entry),
            Part::Pages(pages) => self.pages = pages,
        }
    }

    fn take_page(&mut self) -> Option<Vec<u8>> {
        let page = self.page(self.pages)?;
        self.pages += 1;
        Some(page)
    }
}
