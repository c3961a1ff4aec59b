//! Links one machine for a microcontroller, to measure its code. `QUORATE_PART` selects it when this file is compiled. It never runs.
#![no_std]
#![no_main]

use core::alloc::{GlobalAlloc, Layout};
use core::hint::black_box;

use quorate::crdt::sync::AntiEntropy;
use quorate::crdt::{AddWinsSet, Crdt, GCounter};
use quorate::durable::{Image, Recover};
use quorate::machine::Machine;
use quorate::node::WireNode;
use quorate::raft::Raft;
use quorate::resilience::breaker::Breaker;
use serde::Serialize;
use serde::de::DeserializeOwned;

const PART: fn() = match env!("QUORATE_PART").as_bytes() {
    b"breaker" => link_breaker,
    b"set" => link_set,
    b"raft" => link_node::<Raft<u64>>,
    b"counter" => link_node::<AntiEntropy<GCounter>>,
    _ => panic!("QUORATE_PART must be breaker, set, raft or counter"),
};

#[unsafe(no_mangle)]
extern "C" fn _start() {
    PART();
}

// The linker retains each function whose address goes into `black_box`.

fn link_breaker() {
    type Choose = fn(u32) -> u32;
    black_box::<fn(_) -> _>(Breaker::new);
    black_box::<fn(_, _, Choose) -> _>(Breaker::acquire);
    black_box::<fn(_, _, _, _, Choose) -> _>(Breaker::finish);
}

fn link_set() {
    black_box::<fn(_, _, _) -> _>(Crdt::<AddWinsSet<u32>>::apply);
    black_box::<fn(_, _) -> _>(Crdt::<AddWinsSet<u32>>::join);
}

fn link_node<M>()
where
    M: Recover,
    M::Message: Serialize + DeserializeOwned,
    M::Cell: Clone,
    M::Entry: Clone,
{
    type Disk<M> = Image<<M as Machine>::Cell, <M as Machine>::Entry>;
    black_box::<fn(_, _, &Disk<M>, _) -> _>(WireNode::<M>::recover);
    black_box::<fn(_, _, _)>(WireNode::<M>::request);
    black_box::<fn(_, _, _, _)>(WireNode::<M>::receive);
    black_box::<fn(_, _, _)>(WireNode::<M>::done);
    black_box::<fn(_, _) -> _>(WireNode::<M>::poll);
}

/// An allocator without memory. The optimiser must not know that, or it would delete all code that allocates.
struct Opaque;

// SAFETY: it never hands out memory, so none can be misused.
unsafe impl GlobalAlloc for Opaque {
    unsafe fn alloc(&self, _layout: Layout) -> *mut u8 {
        black_box(core::ptr::null_mut())
    }

    unsafe fn dealloc(&self, memory: *mut u8, _layout: Layout) {
        black_box(memory);
    }
}

#[global_allocator]
static ALLOCATOR: Opaque = Opaque;

#[panic_handler]
fn panic(_info: &core::panic::PanicInfo<'_>) -> ! {
    loop {}
}
