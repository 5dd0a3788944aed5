#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| pangolin_edge::fuzz::port(data));
