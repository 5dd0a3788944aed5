//! Reads small files without which a program can continue.

use std::{fmt::Display, fs, io::ErrorKind, path::Path};

/// Returns the parsed content of a file, or `None` if it does not exist. Blocks.
///
/// If the file can't be read or parsed, this logs a warning with its path, the cause and `effect`, and also returns `None`.
pub fn read_optional_file<T, E: Display>(
    path: &Path,
    effect: &str,
    parse: impl FnOnce(&str) -> Result<T, E>,
) -> Option<T> {
    let error = match fs::read_to_string(path).map(|text| parse(&text)) {
        Ok(Ok(value)) => return Some(value),
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(path = %path.display(), error, "can't read a stored file; {effect}. If this repeats, delete the file");
    None
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    use tracing::{Event, Metadata, Subscriber, span};

    use super::*;

    /// Counts the messages of the log.
    #[derive(Default)]
    struct Messages(AtomicUsize);

    impl Subscriber for Messages {
        fn enabled(&self, _: &Metadata<'_>) -> bool {
            true
        }
        fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
            span::Id::from_u64(1)
        }
        fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
        fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
        fn event(&self, _: &Event<'_>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
        fn enter(&self, _: &span::Id) {}
        fn exit(&self, _: &span::Id) {}
    }

    #[test]
    fn only_an_unreadable_file_causes_a_warning() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("number");
        let messages = Arc::new(Messages::default());
        let _default = tracing::subscriber::set_default(messages.clone());
        let read =
            || (read_optional_file(&path, "no effect", str::parse::<u8>), messages.0.load(Ordering::Relaxed));
        assert_eq!(read(), (None, 0));
        for (content, expected) in [(&b"7"[..], (Some(7), 0)), (b"seven", (None, 1)), (b"\xff", (None, 2))] {
            fs::write(&path, content).expect("written");
            assert_eq!(read(), expected);
        }
    }
}
