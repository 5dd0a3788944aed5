//! Formats values for the messages of openraft. The crate that this replaces also compiles a database of time zones.

use std::{
    collections::BTreeSet,
    fmt::{Display, from_fn},
};

/// Number of items that are shown by default.
const ITEMS_MAX: usize = 5;

/// Shows the value, or `None`.
pub trait DisplayOptionExt {
    fn display(&self) -> impl Display;
}

impl<T: Display> DisplayOptionExt for Option<T> {
    fn display(&self) -> impl Display {
        from_fn(move |f| match self {
            Some(value) => value.fmt(f),
            None => f.write_str("None"),
        })
    }
}

/// Shows the value or the error.
pub trait DisplayResultExt {
    fn display(&self) -> impl Display;
}

impl<T: Display, E: Display> DisplayResultExt for Result<T, E> {
    fn display(&self) -> impl Display {
        from_fn(move |f| match self {
            Ok(value) => write!(f, "Ok({value})"),
            Err(error) => write!(f, "Err({error})"),
        })
    }
}

/// Shows the first items and the last one.
pub trait DisplaySliceExt {
    fn display_n(&self, limit: usize) -> String;

    fn display(&self) -> String {
        self.display_n(ITEMS_MAX)
    }
}

pub use DisplaySliceExt as DisplayBTreeSetExt;

impl<T: Display> DisplaySliceExt for [T] {
    fn display_n(&self, limit: usize) -> String {
        let mut texts: Vec<String> = self.iter().take(limit).map(T::to_string).collect();
        if let Some((text, last)) = texts.last_mut().zip(self.last()).filter(|_| self.len() > limit) {
            *text = format!("..,{last}");
        }
        format!("[{}]", texts.join(","))
    }
}

impl<T: Display> DisplaySliceExt for BTreeSet<T> {
    fn display_n(&self, limit: usize) -> String {
        Vec::from_iter(self).display_n(limit)
    }
}
