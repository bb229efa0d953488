//! A minimal allocator: a bump allocator over a fixed arena, with a free list for each block size.

use core::alloc::{GlobalAlloc, Layout};
use core::cell::UnsafeCell;
use core::ptr;

/// Block sizes are powers of two. This is the exponent of the smallest size, 16 bytes.
const SMALLEST: usize = 4;
const CLASSES: usize = 32;

/// An arena of `BYTES` bytes, for a single-threaded program.
pub(crate) struct Arena<const BYTES: usize> {
    bytes: UnsafeCell<Bytes<BYTES>>,
    state: UnsafeCell<State>,
}

#[repr(align(4096))]
struct Bytes<const BYTES: usize>([u8; BYTES]);

struct State {
    used: usize,
    /// The head of the free list for each size class. A free block holds a pointer to the next one.
    free: [*mut u8; CLASSES],
}

// SAFETY: the program has one thread and no signal handlers.
unsafe impl<const BYTES: usize> Sync for Arena<BYTES> {}

impl<const BYTES: usize> Arena<BYTES> {
    pub(crate) const fn new() -> Self {
        Self {
            bytes: UnsafeCell::new(Bytes([0; BYTES])),
            state: UnsafeCell::new(State { used: 0, free: [ptr::null_mut(); CLASSES] }),
        }
    }
}

/// The size class for `layout`: log2 of the smallest block that satisfies both its size and its alignment.
fn class(layout: Layout) -> usize {
    let bytes = layout.size().max(layout.align()).max(1 << SMALLEST);
    bytes.next_power_of_two().trailing_zeros() as usize
}

// SAFETY: a block is not handed out again until it is freed. It lies within the arena, which never moves, and is
// aligned to its size (up to a page), which is at least the layout's alignment.
unsafe impl<const BYTES: usize> GlobalAlloc for Arena<BYTES> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let class = class(layout);
        if class >= CLASSES || layout.align() > 4096 {
            return ptr::null_mut();
        }

        // SAFETY: there is only one thread, and no reference outlives this call. A free block holds the pointer that
        // `dealloc` wrote into it.
        unsafe {
            let state = &mut *self.state.get();
            let block = state.free[class];
            if !block.is_null() {
                state.free[class] = block.cast::<*mut u8>().read();
                return block;
            }

            let begin = state.used.next_multiple_of((1 << class).min(4096));
            if begin + (1 << class) > BYTES {
                return ptr::null_mut();
            }

            state.used = begin + (1 << class);
            self.bytes.get().cast::<u8>().add(begin)
        }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: as in `alloc`; the block belongs to this size class and is large enough for a pointer.
        unsafe {
            let state = &mut *self.state.get();
            block.cast::<*mut u8>().write(state.free[class(layout)]);
            state.free[class(layout)] = block;
        }
    }
}
