//! The global allocator and its tuning.
//!
//! The kernel provides 2 MiB huge pages where it can. By default mimalloc returns free memory after one second in small
//! pieces, which splits those pages permanently and causes page faults and TLB misses when the memory is reused.
//!
//! Free memory is returned to the system after a minute, in 2 MiB pages, unless little is left. Returning it sooner
//! would split huge pages. Never returning it would take more memory.
//!
//! The allocator is mimalloc. The system allocator and jemalloc both use more CPU time.

pub mod guard;
pub mod host;
mod medium;
mod recent;

pub(crate) use recent::RecentBlocks;

use libmimalloc_sys::{
    mi_collect, mi_option_allow_thp, mi_option_arena_purge_min_size, mi_option_purge_delay, mi_option_set_default,
    mi_option_t,
};
use mimalloc::MiMalloc;
use recent::Class;
use std::alloc::{GlobalAlloc, Layout, System};
use std::ffi::c_long;

/// The system allocator costs about a sixth of a transaction's instructions, so the binary uses mimalloc.
pub struct Allocator;

// SAFETY: the size of a block decides whether the system or mimalloc owns it, and `realloc` moves it if that changes.
// Every block whose layout has a `Class` is allocated with the layout of that class, so it fits all layouts of the class.
#[expect(unsafe_code, reason = "GlobalAlloc is an unsafe trait")]
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if let Some(class) = Class::of(layout) {
            class.pop().unwrap_or_else(|| unsafe { MiMalloc.alloc(class.layout()) })
        } else if medium::has(layout) {
            unsafe { System.alloc(layout) }
        } else {
            unsafe { MiMalloc.alloc(layout) }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if let Some(class) = Class::of(layout) {
            unsafe { MiMalloc.alloc_zeroed(class.layout()) }
        } else if medium::has(layout) {
            unsafe { System.alloc_zeroed(layout) }
        } else {
            unsafe { MiMalloc.alloc_zeroed(layout) }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        match Class::of(layout) {
            Some(class) => unsafe { class.push(pointer) },
            None if medium::has(layout) => unsafe { System.dealloc(pointer, layout) },
            None => unsafe { MiMalloc.dealloc(pointer, layout) },
        }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let new = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
        let class = Class::of(new);
        if class.is_some() && class == Class::of(layout) {
            pointer
        } else if medium::has(layout) && medium::has(new) {
            unsafe { System.realloc(pointer, layout, size) }
        } else if class.is_some() || medium::has(layout) || medium::has(new) {
            let moved = unsafe { self.alloc(new) };
            if !moved.is_null() {
                unsafe {
                    moved.copy_from_nonoverlapping(pointer, size.min(layout.size()));
                    self.dealloc(pointer, layout);
                }
            }
            moved
        } else {
            unsafe { MiMalloc.realloc(pointer, layout, size) }
        }
    }
}

/// How long free memory is kept before it is returned to the operating system.
const PURGE_DELAY_MS: c_long = 60_000;
/// The value of `allow_thp` with which memory is returned only in whole huge pages.
const WHOLE_HUGE_PAGES: c_long = 2;
/// The smallest piece of memory that is returned without huge pages.
const SMALL_PURGE_KIB: c_long = 64;

/// Sets the allocator's defaults. Call it first in `main`. `MIMALLOC_PURGE_DELAY` and `MIMALLOC_ALLOW_THP` override
/// them.
pub fn keep_pages_whole() {
    set_default(mi_option_purge_delay, PURGE_DELAY_MS);
    set_default(mi_option_allow_thp, WHOLE_HUGE_PAGES);
    medium::tune();
}

#[expect(unsafe_code, reason = "mimalloc's options are only available through FFI")]
fn set_default(option: mi_option_t, value: c_long) {
    // SAFETY: the call stores one aligned word, without a lock. Another thread may still see the old value, which for
    // these options changes only when free memory is returned.
    unsafe { mi_option_set_default(option, value) }
}

/// Takes no further huge pages. One small block keeps all of its huge page resident, which can double a node's memory.
#[cfg_attr(target_os = "linux", expect(unsafe_code, reason = "prctl is only available through FFI"))]
fn use_small_pages() {
    set_default(mi_option_arena_purge_min_size, SMALL_PURGE_KIB);
    #[cfg(target_os = "linux")]
    {
        let [yes, unused]: [c_long; 2] = [1, 0];
        // SAFETY: the call takes no pointer. If it fails, the process goes on with huge pages.
        unsafe { nix::libc::prctl(nix::libc::PR_SET_THP_DISABLE, yes, unused, unused, unused) };
    }
}

/// Sets whether each thread returns memory as soon as it frees it.
fn release_at_once(is_on: bool) {
    if is_on {
        // Without a delay, mimalloc no longer looks at what it has put aside.
        release_free_memory();
    }
    set_default(mi_option_purge_delay, if is_on { 0 } else { PURGE_DELAY_MS });
}

/// Returns the free pages of all threads to the operating system without the usual delay.
#[expect(unsafe_code, reason = "mimalloc's collection is only available through FFI")]
fn release_free_memory() {
    medium::release_free_memory();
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
            for size in (1..200).chain([1000, 1001, 5000, 20_000, 70_000, 300_000, 3_000_000]) {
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
