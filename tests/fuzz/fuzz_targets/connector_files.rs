#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| pangolin_connector::fuzz::files(data));
