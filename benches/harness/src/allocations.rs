//! A global allocator that counts allocations while counting is on. Otherwise it costs one predictable branch.
#![allow(unsafe_code, reason = "a global allocator needs it; this one forwards every call")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

static COUNTS: AtomicBool = AtomicBool::new(false);
static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);
static BYTES: AtomicU64 = AtomicU64::new(0);
static FREED: AtomicU64 = AtomicU64::new(0);

/// Numbers of allocations. A block that grows counts again, with all of its bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allocated {
    /// The allocated blocks.
    pub blocks: u64,
    /// Their bytes.
    pub bytes: u64,
    /// By how many bytes the heap has grown.
    pub retained: u64,
}

/// Runs `work` and counts its allocations. No other thread may allocate meanwhile.
pub fn count<T>(work: impl FnOnce() -> T) -> (T, Allocated) {
    COUNTS.store(true, Relaxed);
    let result = work();
    COUNTS.store(false, Relaxed);
    let [blocks, bytes, freed] = [&ALLOCATIONS, &BYTES, &FREED].map(|counter| counter.swap(0, Relaxed));
    (result, Allocated { blocks, bytes, retained: bytes.saturating_sub(freed) })
}

fn note(blocks: usize, bytes: usize, freed: usize) {
    if COUNTS.load(Relaxed) {
        // With one thread, a load and a store suffice, and cost less than an atomic addition.
        for (counter, more) in [(&ALLOCATIONS, blocks), (&BYTES, bytes), (&FREED, freed)] {
            counter.store(counter.load(Relaxed) + more as u64, Relaxed);
        }
    }
}

// SAFETY: every call is forwarded to the system's allocator with the same arguments.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        note(1, layout.size(), 0);
        // SAFETY: the caller's obligations are those of `System`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        note(1, layout.size(), 0);
        // SAFETY: as above.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        note(1, size, layout.size());
        // SAFETY: as above; `block` was allocated by `System`.
        unsafe { System.realloc(block, layout, size) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        note(0, 0, layout.size());
        // SAFETY: as above.
        unsafe { System.dealloc(block, layout) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_and_their_bytes_are_counted() {
        let (block, allocated) = count(|| std::hint::black_box(vec![7_u8; 1000]));
        // Other tests may allocate at the same time.
        assert!(allocated.blocks >= 1 && allocated.bytes >= block.len() as u64);
    }
}
