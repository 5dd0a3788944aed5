//! Returns free memory to the system.

/// Returns the free pages of the C library's allocator, which otherwise keeps them after a peak. This blocks the thread.
pub fn release_free_pages() {
    #[cfg(target_env = "gnu")]
    #[expect(unsafe_code, reason = "the C library has no safe interface")]
    // SAFETY: the argument is a number, and the function changes no allocated memory.
    unsafe {
        libc::malloc_trim(0);
    }
}
