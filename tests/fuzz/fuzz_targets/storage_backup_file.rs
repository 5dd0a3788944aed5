#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| pangolin_storage::fuzz::backup_file(data));
