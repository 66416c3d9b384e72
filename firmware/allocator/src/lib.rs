//! Where the firmware's memory comes from: small blocks from dlmalloc, large ones from the C library.
//!
//! musl's allocator maps and unmaps pages all the time, which a starting container and the planner wait for.
//! dlmalloc keeps no pages for threads or sizes, as the fastest do. It is given one range of addresses that grows and
//! shrinks at its end: of mappings that the kernel places, each below the last, it would give none back.
//!
//! A process with several threads must not allocate between `fork` and `exec`.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    ptr::null_mut,
    sync::{Mutex, MutexGuard, PoisonError},
};

use dlmalloc::Dlmalloc;
use nix::libc;

/// Larger blocks go back to the kernel as soon as they are free, wherever they lie.
const SMALL: usize = 32 << 10;
/// Addresses, which cost nothing until they are used.
const RANGE: usize = 1 << if usize::BITS > 32 { 35 } else { 30 };
/// A multiple of every board's page.
const STEP: usize = 64 << 10;

/// For `#[global_allocator]`.
#[derive(Debug)]
pub struct Allocator;

fn small() -> MutexGuard<'static, Dlmalloc<Heap>> {
    static BLOCKS: Mutex<Dlmalloc<Heap>> =
        Mutex::new(Dlmalloc::new_with_allocator(Heap { end: Cell::new(0), limit: Cell::new(0) }));
    BLOCKS.lock().unwrap_or_else(PoisonError::into_inner)
}

// SAFETY: a block's size says whose it is, and each of the two keeps the contract for its own.
unsafe impl GlobalAlloc for Allocator {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises are handed on.
        unsafe {
            match layout.size() {
                size @ ..=SMALL => small().malloc(size, layout.align()),
                _ => System.alloc(layout),
            }
        }
    }

    #[inline(never)]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        unsafe {
            match layout.size() {
                size @ ..=SMALL => small().calloc(size, layout.align()),
                _ => System.alloc_zeroed(layout),
            }
        }
    }

    #[inline(never)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe {
            match layout.size() {
                size @ ..=SMALL => small().free(block, size, layout.align()),
                _ => System.dealloc(block, layout),
            }
        }
    }

    #[inline(never)]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as above; a block that changes hands is copied as far as both sizes go.
        unsafe {
            match (layout.size() <= SMALL, size <= SMALL) {
                (true, true) => small().realloc(block, layout.size(), layout.align(), size),
                (false, false) => System.realloc(block, layout, size),
                _ => {
                    let new = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
                    if !new.is_null() {
                        new.copy_from_nonoverlapping(block, size.min(layout.size()));
                        self.dealloc(block, layout);
                    }
                    new
                }
            }
        }
    }
}

/// The addresses that are set aside and not in use.
struct Heap {
    end: Cell<usize>,
    limit: Cell<usize>,
}

impl Heap {
    /// Sets a range aside: a smaller one where a process may not have so many addresses.
    fn reserve(&self, least: usize) -> bool {
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
        [RANGE, least].into_iter().filter(|bytes| *bytes >= least).any(|bytes| {
            // SAFETY: a new mapping, where the kernel finds room.
            let start = unsafe { libc::mmap(null_mut(), bytes, libc::PROT_NONE, flags, -1, 0) };
            if start != libc::MAP_FAILED {
                self.end.set(start as usize);
                self.limit.set(start as usize + bytes);
            }
            start != libc::MAP_FAILED
        })
    }
}

// SAFETY: what is handed out is mapped, and handed out again only after it was given back.
unsafe impl dlmalloc::Allocator for Heap {
    fn alloc(&self, size: usize) -> (*mut u8, usize, u32) {
        if self.limit.get() - self.end.get() < size && !self.reserve(size) {
            return (null_mut(), 0, 0);
        }
        let start = self.end.get() as *mut libc::c_void;
        // SAFETY: these addresses are ours, and unused.
        if unsafe { libc::mprotect(start, size, libc::PROT_READ | libc::PROT_WRITE) } != 0 {
            return (null_mut(), 0, 0);
        }
        self.end.set(self.end.get() + size);
        (start.cast(), size, 0)
    }

    fn remap(&self, _: *mut u8, _: usize, _: usize, _: bool) -> *mut u8 {
        null_mut()
    }

    fn free_part(&self, start: *mut u8, size: usize, kept: usize) -> bool {
        self.free(start.wrapping_add(kept), size - kept)
    }

    fn free(&self, start: *mut u8, size: usize) -> bool {
        let is_last = start as usize + size == self.end.get();
        // SAFETY: dlmalloc has no more use for them.
        let is_free =
            is_last && unsafe { libc::madvise(start.cast(), size, libc::MADV_DONTNEED) } == 0;
        if is_free {
            self.end.set(start as usize);
        }
        is_free
    }

    fn can_release_part(&self, _: u32) -> bool {
        true
    }

    fn allocates_zeros(&self) -> bool {
        true
    }

    fn page_size(&self) -> usize {
        STEP
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    #[test]
    fn blocks_keep_their_bytes_as_they_grow_and_shrink_in_several_threads() {
        std::thread::scope(|scope| {
            for byte in 1..=4_u8 {
                scope.spawn(move || {
                    let mut block = vec![byte];
                    for size in [7, SMALL, SMALL + 1, 9 * SMALL, SMALL, 1, 2 * SMALL].repeat(50) {
                        block.resize(size, byte);
                        block.shrink_to_fit();
                        assert!(block.iter().all(|it| *it == byte));
                        assert!(std::hint::black_box(vec![0_u8; size]).iter().all(|it| *it == 0));
                    }
                });
            }
        });
    }

    #[test]
    fn what_many_small_blocks_took_is_given_back() {
        let mut blocks =
            Dlmalloc::new_with_allocator(Heap { end: Cell::new(0), limit: Cell::new(0) });
        // SAFETY: a size, and a power of two.
        let all: Vec<_> = (0..100_000).map(|_| unsafe { blocks.malloc(200, 8) }).collect();
        let taken = |blocks: &Dlmalloc<Heap>| blocks.allocator().end.get() - all[0] as usize;
        assert!(taken(&blocks) > 20_000_000);
        // SAFETY: each once, as it was made.
        all.iter().for_each(|block| unsafe { blocks.free(*block, 200, 8) });
        assert!(taken(&blocks) <= 2 * STEP, "{}", taken(&blocks));
    }
}
