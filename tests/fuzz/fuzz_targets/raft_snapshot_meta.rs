#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| pangolin_raft::fuzz::snapshot_meta(data));
