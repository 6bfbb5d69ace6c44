//! The global allocator and its tuning.
//!
//! The kernel provides 2 MiB huge pages where it can. By default mimalloc returns free memory after one second in small
//! pieces, which splits those pages permanently and causes page faults and TLB misses when the memory is reused.

pub(crate) mod guard;
pub(crate) mod host;
mod recent;

pub(crate) use recent::RecentBlocks;

use libmimalloc_sys::{
    _mi_option_last, mi_collect, mi_malloc, mi_option_set_default, mi_option_t, mi_realloc, mi_zalloc,
};
use mimalloc::MiMalloc;
use recent::Class;
use std::alloc::{GlobalAlloc, Layout};

/// The system allocator costs about a sixth of a transaction's instructions, so the binary uses mimalloc.
///
/// Uses mimalloc's plain allocation functions where they suffice. [`MiMalloc`] always calls the aligned ones, which
/// take a slow path for about a quarter of the blocks.
pub struct Allocator;

/// Whether mimalloc's natural alignment (`MI_MAX_ALIGN_SIZE` in `mimalloc.h`) satisfies `layout`.
const fn is_aligned_anyway(layout: Layout) -> bool {
    layout.align() <= 16 && layout.align() <= layout.size()
}

// SAFETY: every method delegates to mimalloc, which can free or resize a block from any of its allocation functions.
// Every block whose layout has a `Class` is allocated with the size of that class, so it fits all layouts of the class.
#[expect(unsafe_code, reason = "GlobalAlloc is an unsafe trait")]
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if let Some(class) = Class::of(layout) {
            class.pop().unwrap_or_else(|| unsafe { mi_malloc(class.size()).cast() })
        } else if is_aligned_anyway(layout) {
            unsafe { mi_malloc(layout.size()).cast() }
        } else {
            unsafe { MiMalloc.alloc(layout) }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if let Some(class) = Class::of(layout) {
            unsafe { mi_zalloc(class.size()).cast() }
        } else if is_aligned_anyway(layout) {
            unsafe { mi_zalloc(layout.size()).cast() }
        } else {
            unsafe { MiMalloc.alloc_zeroed(layout) }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        match Class::of(layout) {
            Some(class) => unsafe { class.push(pointer) },
            None => unsafe { MiMalloc.dealloc(pointer, layout) },
        }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let new = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
        if let Some(class) = Class::of(new) {
            if Class::of(layout) == Some(class) {
                return pointer;
            }
            let moved = unsafe { self.alloc(new) };
            if !moved.is_null() {
                unsafe {
                    moved.copy_from_nonoverlapping(pointer, size.min(layout.size()));
                    self.dealloc(pointer, layout);
                }
            }
            moved
        } else if is_aligned_anyway(new) {
            unsafe { mi_realloc(pointer.cast(), size).cast() }
        } else {
            unsafe { MiMalloc.realloc(pointer, layout, size) }
        }
    }
}

/// Option: milliseconds before free memory is returned to the operating system.
const PURGE_DELAY: mi_option_t = 15;
/// Option: with the value 2, memory is returned only in whole huge pages.
const ALLOW_THP: mi_option_t = 43;
/// The crate does not export these option numbers. They match `mimalloc.h` as long as the number of options is
/// unchanged.
const _: () = assert!(_mi_option_last == 47, "mimalloc's options changed; check the numbers against mimalloc.h");

/// Sets the allocator's defaults. Call it first in `main`. `MIMALLOC_PURGE_DELAY` and `MIMALLOC_ALLOW_THP` override
/// them.
#[expect(unsafe_code, reason = "mimalloc's options are only available through FFI")]
pub fn keep_pages_whole() {
    for (option, value) in [(PURGE_DELAY, 60_000), (ALLOW_THP, 2)] {
        // SAFETY: the call only stores an option value, and no other thread is running yet.
        unsafe { mi_option_set_default(option, value) }
    }
}

/// Returns the free pages of all threads to the operating system without the usual delay.
#[expect(unsafe_code, reason = "mimalloc's collection is only available through FFI")]
fn release_free_memory() {
    // SAFETY: the call may be made on any thread at any time, and frees no block that is in use.
    unsafe { mi_collect(true) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(unsafe_code, reason = "the test calls GlobalAlloc directly")]
    fn blocks_are_aligned_and_keep_their_bytes_when_they_grow() {
        let _recent = RecentBlocks::keep();
        for align in [1, 2, 4, 8, 16, 32, 64, 4096] {
            for size in (1..200).chain([1000, 1001, 5000, 70_000, 3_000_000]) {
                let layout = Layout::from_size_align(size, align).unwrap();
                // SAFETY: all accesses stay within the requested size, and each block is freed with its current layout.
                unsafe {
                    let block = Allocator.alloc_zeroed(layout);
                    assert!(block.addr().is_multiple_of(align) && (0..size).all(|at| *block.add(at) == 0));
                    block.write_bytes(7, size);
                    let grown = Allocator.realloc(block, layout, size * 2);
                    assert!(grown.addr().is_multiple_of(align) && (0..size).all(|at| *grown.add(at) == 7));
                    let shrunk = Allocator.realloc(grown, Layout::from_size_align(size * 2, align).unwrap(), 1);
                    assert!(shrunk.addr().is_multiple_of(align) && *shrunk == 7);
                    Allocator.dealloc(shrunk, Layout::from_size_align(1, align).unwrap());
                    let block = Allocator.alloc(layout);
                    assert!(block.addr().is_multiple_of(align));
                    Allocator.dealloc(block, layout);
                }
            }
        }
    }
}
