//! The global allocator, and the thread that returns its free pages to the operating system.

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::time::Duration;

/// Uses mimalloc because it returns the memory that a checkpoint frees to the operating system. The
/// C library's allocator stays at its peak usage with this allocation pattern: the state machine
/// buffers its changes in small allocations scattered among other data, and the checkpoint thread
/// frees them.
#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// [`MiMalloc`], except that it asks for an alignment only if a plain block might lack it.
///
/// [`MiMalloc`] always asks. mimalloc 3.3 then takes a slow path and pads the block, unless its size
/// is a power of two.
struct Allocator;

// SAFETY: every block of mimalloc is aligned to a word, and `MiMalloc` can free or resize a block
// whichever function allocated it. Everything else is delegated with the caller's guarantees.
#[allow(unsafe_code)] // An allocator cannot be written in safe code.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= align_of::<usize>() {
            unsafe { libmimalloc_sys::mi_malloc(layout.size()).cast() }
        } else {
            unsafe { MiMalloc.alloc(layout) }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= align_of::<usize>() {
            unsafe { libmimalloc_sys::mi_zalloc(layout.size()).cast() }
        } else {
            unsafe { MiMalloc.alloc_zeroed(layout) }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        unsafe { MiMalloc.realloc(block, layout, size) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

/// How often free pages are returned to the operating system. Releasing each page as soon as it is
/// free saves no more memory, and costs a fifth of the throughput.
const RELEASE_INTERVAL: Duration = Duration::from_millis(100);

/// Returns free pages to the operating system, forever.
///
/// mimalloc does so itself only after a second, which keeps a whole checkpoint's buffers resident.
/// Version 3.3 can also lose its timer, after which the process never shrinks again.
#[allow(unsafe_code)] // mimalloc has no safe interface for this.
#[allow(clippy::disallowed_methods)] // The allocator's timer is not part of any simulation.
pub fn release_free_pages() {
    // mimalloc ignores a collection on a thread that has never allocated.
    drop(std::hint::black_box(Box::new(0)));
    loop {
        std::thread::sleep(RELEASE_INTERVAL);
        // SAFETY: the call takes no pointers, and any thread may make it at any time.
        unsafe { libmimalloc_sys::mi_collect(true) }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn allocations_are_aligned_zeroed_and_resizable() {
        #[derive(Clone, Copy, Default)]
        #[repr(align(128))]
        struct Wide(#[allow(dead_code)] u8);

        fn check<T: Copy + Default>() {
            let mut blocks: Vec<Vec<T>> = (1..600).map(|n| vec![T::default(); n]).collect();
            for block in &mut blocks {
                assert!(std::hint::black_box(block.as_ptr()).is_aligned());
                block.reserve_exact(block.len() + 1);
                assert!(std::hint::black_box(block.as_ptr()).is_aligned());
            }
        }
        check::<u16>();
        check::<u64>();
        check::<u128>();
        check::<Wide>();
        for size in 1..600 {
            drop(std::hint::black_box(vec![0xff_u8; size]));
            assert!(
                std::hint::black_box(vec![0_u8; size])
                    .iter()
                    .all(|byte| *byte == 0)
            );
        }
    }
}
