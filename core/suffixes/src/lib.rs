//! The public suffix list. `psl` has it as thousands of generic functions, which each caller would compile again.

/// Returns whether a name ends with a suffix of the list.
#[must_use]
#[inline(never)]
pub fn has_known_suffix(name: &str) -> bool {
    psl::suffix(name.as_bytes()).is_some_and(|suffix| suffix.is_known())
}

/// Returns the public suffix of a name with the label before it. `None`: the name is a public suffix.
#[must_use]
#[inline(never)]
pub fn registered_domain(name: &str) -> Option<&str> {
    psl::domain_str(name)
}
