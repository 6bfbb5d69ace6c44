//! The instrumented program that `tests/fuzz/run` starts. It holds every target, so the crates are linked only once.
//!
//! `FUZZ_TARGET` names the target. With `FUZZ_EXPORT=DIR`, the program instead writes each target's starting files to
//! `DIR/<target>/` and exits.
#![no_main]

use fuzz::CountingAllocator;
use fuzz::chosen::{TARGET, initialize};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

libfuzzer_sys::fuzz_target!(init: initialize(), |input: &[u8]| {
    (TARGET.run)(input);
});
