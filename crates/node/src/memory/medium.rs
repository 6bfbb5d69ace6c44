//! Leaves blocks of a medium size to glibc's allocator.
//!
//! mimalloc keeps such blocks in pages of up to 4 MiB, with some for each size and thread, and returns a page only once
//! all of it is free. After a burst of large requests, those pages hold more memory than all live data. glibc can return
//! the free memory between its blocks.

#![cfg_attr(all(target_os = "linux", target_env = "gnu"), expect(unsafe_code, reason = "glibc is tuned through FFI"))]

use std::alloc::Layout;

/// mimalloc gives each larger block a page of its own.
const SIZES: std::ops::RangeInclusive<usize> = 32 << 10..=512 << 10;

/// Whether a block belongs to the system's allocator.
#[inline]
pub(super) fn has(layout: Layout) -> bool {
    cfg!(all(target_os = "linux", target_env = "gnu")) && SIZES.contains(&layout.size())
}

/// Lets glibc reuse these blocks. By default it returns many at once, and each new one then costs page faults.
pub(super) fn tune() {
    // SAFETY: the calls take no pointer, and lock what they change.
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    unsafe {
        nix::libc::mallopt(nix::libc::M_MMAP_THRESHOLD, 1 << 20);
        nix::libc::mallopt(nix::libc::M_TRIM_THRESHOLD, 4 << 20);
    }
}

pub(super) fn release_free_memory() {
    // SAFETY: the call locks each arena, and frees no block that is in use.
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    unsafe {
        nix::libc::malloc_trim(0);
    }
}
