//! The name of this host.

/// Returns the name that the kernel has for this host or container.
#[must_use]
pub fn host_name() -> String {
    // `ProcSubset=pid` of the systemd units hides `/proc/sys/kernel/hostname`.
    rustix::system::uname().nodename().to_string_lossy().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_is_that_of_the_kernel() {
        let expected = std::fs::read_to_string("/proc/sys/kernel/hostname").expect("tests can read it");
        assert_eq!(host_name(), expected.trim());
    }
}
