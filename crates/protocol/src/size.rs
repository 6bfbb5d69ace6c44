//! The sizes of pages, pieces, batches and caches, which the simulator shrinks so that its few rows cross them.
//!
//! The choice belongs to a thread, because a simulated cluster runs on one. A node never makes it.

use std::cell::Cell;

thread_local! {
    /// Selects the tiny sizes. With zero there are none.
    static SEED: Cell<u32> = const { Cell::new(0) };
}

/// A count or a number of bytes that limits one step of some work, and on which no result depends.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    name: &'static str,
    usual: usize,
    least: usize,
}

impl Size {
    /// A size that is `usual` in a node. The simulator may make it one to eight times `least`, as its seed and `name` decide.
    pub const fn new(name: &'static str, usual: usize, least: usize) -> Self {
        Self { name, usual, least }
    }

    /// The size on this thread.
    #[inline]
    pub fn get(&self) -> usize {
        match SEED.get() {
            0 => self.usual,
            seed => self.drawn(seed),
        }
    }

    /// Half of the sizes stay as they are, because one tiny limit can keep the work from reaching another.
    #[cold]
    fn drawn(&self, seed: u32) -> usize {
        let mixed = (crate::murmur3(self.name.as_bytes()) ^ i64::from(seed)).to_be_bytes();
        match crate::murmur3(&mixed).cast_unsigned() % 8 {
            doublings @ 0..4 => self.usual.min(self.least << doublings),
            _ => self.usual,
        }
    }
}

/// Makes some sizes tiny on this thread, until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct TinySizes {
    outer: u32,
}

impl TinySizes {
    /// The same `seed` gives the same sizes, and zero gives those of a node.
    pub fn draw(seed: u32) -> Self {
        Self { outer: SEED.replace(seed) }
    }
}

impl Drop for TinySizes {
    fn drop(&mut self) {
        SEED.set(self.outer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn sizes_shrink_independently_and_only_while_they_are_drawn() {
        let sizes = ["page", "batch"].map(|name| Size::new(name, 1000, 3));
        let draw = |seed| {
            let _tiny = TinySizes::draw(seed);
            sizes.map(|size| size.get())
        };
        let pairs = BTreeSet::from_iter((1..1000).map(draw));
        assert_eq!(BTreeSet::from_iter(pairs.iter().map(|pair| pair[0])), [3, 6, 12, 24, 1000].into());
        assert_eq!(pairs.len(), 25);
        assert_eq!(sizes[0].get(), 1000);
    }
}
