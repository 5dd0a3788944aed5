//! The name of this host.

/// Returns the name that the kernel has for this host or container. Empty if it can't be read.
#[must_use]
pub fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}
