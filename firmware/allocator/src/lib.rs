//! The global allocator: dlmalloc for small blocks, and the C library for large ones.
//!
//! musl's allocator constantly maps and unmaps pages, which slows container starts and the planner.
//! Unlike the fastest allocators, dlmalloc caches no pages per thread or size class. It gets one
//! address range that grows and shrinks at its end, because it would never release separate
//! mappings, which the kernel places top-down.
//!
//! A multi-threaded process must not allocate between `fork` and `exec`.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    ptr::null_mut,
    sync::{Mutex, MutexGuard, PoisonError},
};

use dlmalloc::Dlmalloc;
use nix::libc;

/// Larger blocks return to the kernel as soon as they are freed, regardless of their address.
const SMALL: usize = 32 << 10;
/// The address space to reserve, which costs no memory until it is used.
const RANGE: usize = 1 << if usize::BITS > 32 { 35 } else { 30 };
/// A multiple of the page size on every supported board.
const STEP: usize = 64 << 10;

/// The allocator to install with `#[global_allocator]`.
#[derive(Debug)]
pub struct Allocator;

fn small() -> MutexGuard<'static, Dlmalloc<Heap>> {
    static BLOCKS: Mutex<Dlmalloc<Heap>> =
        Mutex::new(Dlmalloc::new_with_allocator(Heap { end: Cell::new(0), limit: Cell::new(0) }));
    BLOCKS.lock().unwrap_or_else(PoisonError::into_inner)
}

// SAFETY: a block's size determines its allocator, and both allocators uphold the contract.
unsafe impl GlobalAlloc for Allocator {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of the underlying allocator.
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
        // SAFETY: as above; a move between allocators copies only the smaller of the two sizes.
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

/// The unused part of the reserved address range.
struct Heap {
    end: Cell<usize>,
    limit: Cell<usize>,
}

impl Heap {
    /// Reserves a range, falling back to `min_bytes` bytes if the address space is limited.
    fn reserve(&self, min_bytes: usize) -> bool {
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
        [RANGE, min_bytes].into_iter().filter(|bytes| *bytes >= min_bytes).any(|bytes| {
            // SAFETY: this creates a new mapping at an address that the kernel chooses.
            let start = unsafe { libc::mmap(null_mut(), bytes, libc::PROT_NONE, flags, -1, 0) };
            if start != libc::MAP_FAILED {
                self.end.set(start as usize);
                self.limit.set(start as usize + bytes);
            }
            start != libc::MAP_FAILED
        })
    }
}

// SAFETY: returned memory is mapped, and is reused only after it has been freed.
unsafe impl dlmalloc::Allocator for Heap {
    fn alloc(&self, size: usize) -> (*mut u8, usize, u32) {
        if self.limit.get() - self.end.get() < size && !self.reserve(size) {
            return (null_mut(), 0, 0);
        }
        let start = self.end.get() as *mut libc::c_void;
        // SAFETY: this heap has reserved the range, and it is unused.
        if unsafe { libc::mprotect(start, size, libc::PROT_READ | libc::PROT_WRITE) } != 0 {
            return (null_mut(), 0, 0);
        }
        self.end.set(self.end.get() + size);
        (start.cast(), size, 0)
    }

    fn remap(&self, _: *mut u8, _: usize, _: usize, _: bool) -> *mut u8 {
        null_mut()
    }

    fn free_part(&self, start: *mut u8, size: usize, new_size: usize) -> bool {
        self.free(start.wrapping_add(new_size), size - new_size)
    }

    fn free(&self, start: *mut u8, size: usize) -> bool {
        let is_last = start as usize + size == self.end.get();
        // SAFETY: dlmalloc no longer uses this range.
        let release = |advice| unsafe { libc::madvise(start.cast(), size, advice) } == 0;
        // Only the second advice, which needs Linux 5.18, releases locked memory.
        let is_free =
            is_last && (release(libc::MADV_DONTNEED) || release(libc::MADV_DONTNEED_LOCKED));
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
    fn locked_memory_is_released() {
        use dlmalloc::Allocator as _;

        let heap = Heap { end: Cell::new(0), limit: Cell::new(0) };
        let (start, size, _) = heap.alloc(STEP);
        // SAFETY: the heap has just mapped this range.
        assert_eq!(unsafe { libc::mlock(start.cast(), size) }, 0);
        assert!(heap.free(start, size));
    }

    #[test]
    fn freeing_many_small_blocks_shrinks_the_heap() {
        let mut blocks =
            Dlmalloc::new_with_allocator(Heap { end: Cell::new(0), limit: Cell::new(0) });
        // SAFETY: the size is not zero, and the alignment is a power of two.
        let all: Vec<_> = (0..100_000).map(|_| unsafe { blocks.malloc(200, 8) }).collect();
        let used_bytes = |blocks: &Dlmalloc<Heap>| blocks.allocator().end.get() - all[0] as usize;
        assert!(used_bytes(&blocks) > 20_000_000);
        // SAFETY: each block is freed once, with its original layout.
        all.iter().for_each(|block| unsafe { blocks.free(*block, 200, 8) });
        assert!(used_bytes(&blocks) <= 2 * STEP, "{}", used_bytes(&blocks));
    }
}
