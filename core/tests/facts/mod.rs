//! Data for the tests of this crate: the samples that other crates also use, and generated data.

pub(crate) mod any;

pub(crate) use pangolin_test_states::*;

/// Returns the number of random cases of a slow test, which has `night` cases in `scripts/night.sh`.
pub(crate) fn case_count(night: u32) -> u32 {
    pangolin_test_support::Cases { usual: night.div_ceil(16), all: night / 4, night }.count()
}
