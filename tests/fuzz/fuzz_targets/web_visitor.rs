#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    pangolin_web::fuzz::visitor(data);
    pangolin_dashboard::fuzz(data);
});
