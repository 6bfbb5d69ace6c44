//! The integration tests of this crate. They are one program, so that shared code is compiled and linked once.

mod statements;
mod targets;

#[global_allocator]
static ALLOCATOR: fuzz::CountingAllocator = fuzz::CountingAllocator;
