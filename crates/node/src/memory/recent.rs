//! The small blocks that a worker has freed last, for its next allocations.
//!
//! mimalloc fills the holes of one page after another. Rows and indexes leave holes all over the heap, so most blocks
//! that it returns are not in the CPU's cache. The block that was freed last still is. The SimpleBank mix on three
//! nodes gains 8 % (standard error 2 %) in 80 pairs of half seconds with the lists turned on and off. Counts of
//! instructions do not show this gain.

#![expect(unsafe_code, reason = "the lists are linked through the free blocks")]

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::marker::PhantomData;
use std::ptr::null_mut;

/// Sizes are rounded up to a multiple of this, which is also mimalloc's natural alignment.
const STEP: usize = 16;
const CLASSES: usize = 32;

/// The most blocks of one size. All lists of a thread hold at most 2.1 MiB.
const BLOCKS_MAX: u32 = 256;

/// One of the sizes up to 512 bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Class(usize);

struct List {
    /// Each block starts with the address of the next.
    first: Cell<*mut u8>,
    /// How many more blocks the list takes. It stays zero on a thread without [`RecentBlocks`].
    spare: Cell<u32>,
}

thread_local! {
    // An allocator must not use a thread-local that has a destructor.
    static LISTS: [List; CLASSES] = const { [const { List { first: Cell::new(null_mut()), spare: Cell::new(0) } }; CLASSES] };
}

impl Class {
    #[inline]
    pub(super) fn of(layout: Layout) -> Option<Self> {
        let index = layout.size().wrapping_sub(1) / STEP;
        (index < CLASSES && layout.align() <= STEP).then_some(Self(index))
    }

    #[inline]
    pub(super) const fn layout(self) -> Layout {
        // SAFETY: `STEP` is a power of two, and the size is at most `CLASSES * STEP`.
        unsafe { Layout::from_size_align_unchecked((self.0 + 1) * STEP, STEP) }
    }

    #[inline]
    pub(super) fn pop(self) -> Option<*mut u8> {
        LISTS.with(|lists| {
            let list = &lists[self.0];
            let block = Some(list.first.get()).filter(|block| !block.is_null())?;
            // SAFETY: the list owns the block, and `push` has written the link.
            list.first.set(unsafe { block.cast::<*mut u8>().read() });
            list.spare.set(list.spare.get().wrapping_add(1));
            Some(block)
        })
    }

    /// Keeps or frees `block`.
    ///
    /// # Safety
    /// The caller releases the block, which mimalloc has allocated with [`Self::layout`].
    #[inline]
    pub(super) unsafe fn push(self, block: *mut u8) {
        LISTS.with(|lists| {
            let list = &lists[self.0];
            let Some(spare) = list.spare.get().checked_sub(1) else {
                return unsafe { MiMalloc.dealloc(block, self.layout()) };
            };
            unsafe { block.cast::<*mut u8>().write(list.first.replace(block)) };
            list.spare.set(spare);
        });
    }
}

/// While it exists, its thread keeps freed blocks.
pub(crate) struct RecentBlocks(PhantomData<*const ()>);

impl RecentBlocks {
    pub(crate) fn keep() -> Self {
        empty_lists(BLOCKS_MAX);
        Self(PhantomData)
    }
}

impl Drop for RecentBlocks {
    fn drop(&mut self) {
        empty_lists(0);
    }
}

fn empty_lists(spare: u32) {
    for index in 0..CLASSES {
        // SAFETY: the list owned the block, which came from mimalloc.
        while let Some(block) = Class(index).pop() {
            unsafe { MiMalloc.dealloc(block, Class(index).layout()) };
        }
        LISTS.with(|lists| lists[index].spare.set(spare));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::Allocator;

    #[test]
    fn a_worker_reuses_the_last_block_of_a_size_and_keeps_a_bounded_number() {
        let [small, large] = [33, 48].map(|size| Layout::from_size_align(size, 8).unwrap());
        let class = Class::of(small).unwrap();
        let recent = RecentBlocks::keep();
        // SAFETY: each block is freed once, with the layout of its allocation.
        unsafe {
            let blocks = Vec::from_iter((0..1000).map(|_| Allocator.alloc(small)));
            for block in &blocks {
                Allocator.dealloc(*block, small);
            }
            let reused = Allocator.alloc(large);
            assert_eq!(reused, blocks[BLOCKS_MAX as usize - 1]);
            drop(recent);
            Allocator.dealloc(reused, large);
        }
        assert_eq!(class.pop(), None);
    }
}
