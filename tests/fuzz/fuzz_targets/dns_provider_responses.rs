#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| pangolin_dns_providers::fuzz::responses(data));
