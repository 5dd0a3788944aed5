//! The ways in which services read a path.
//!
//! Some decode it twice, treat `\` or `%2F` as `/`, ignore case, parameters and final dots, or resolve `..` at another step.

/// Maximum number of decoding rounds. No valid path needs more.
const ROUNDS_MAX: usize = 3;
/// Stands for `*` in the segments of a pattern, because `%2A` is a literal star. Valid paths have no control characters.
pub(super) const STAR: char = '\0';
pub(super) const ANY_SEGMENTS: &str = "\0";

/// The segments of a path in one reading, without empty ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Reading {
    pub(super) exact: Vec<String>,
    /// Without differences of case.
    pub(super) folded: Vec<String>,
}

impl Reading {
    fn new(mut exact: Vec<String>) -> Self {
        exact.retain(|segment| !segment.is_empty());
        let fold = |segment: &String| match segment.is_ascii() {
            true => segment.to_ascii_lowercase(),
            false => segment.chars().flat_map(char::to_uppercase).flat_map(char::to_lowercase).collect(),
        };
        Self { folded: exact.iter().map(fold).collect(), exact }
    }
}

/// The readings of a path or a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Readings {
    /// Each segment is decoded once.
    pub(super) strict: Reading,
    /// With everything that any service does. `None` if this makes no difference.
    pub(super) loose: Option<Box<Reading>>,
    /// If services can arrive at other results than these two: the number of segments at the start on which all agree.
    pub(super) certain: Option<usize>,
}

impl Readings {
    /// `None` if the text has control characters, or is encoded too often. `star` replaces each `*`.
    pub(super) fn of(text: &str, star: &str) -> Option<Self> {
        let path = &merge_first_slashes(text).replace('*', star);
        let strict: Vec<String> = path.split('/').map(decode).collect();
        let mut whole = path.to_owned();
        let mut rounds = 0;
        while has_escapes(&whole) {
            if rounds == ROUNDS_MAX {
                return None;
            }
            (whole, rounds) = (decode(&whole), rounds + 1);
        }
        if text.contains(STAR)
            || whole.matches(|c: char| c.is_ascii_control()).count() > path.matches(STAR).count()
        {
            return None;
        }
        let names =
            || whole.split(['/', '\\']).map(|part| part.split_once(';').map_or(part, |(name, _)| name));
        let loose: Vec<String> = names().map(|name| name.trim_end_matches(['.', ' ']).to_owned()).collect();
        // Each of these is a step that some services take and others don't.
        let count = |text: &str, c: char| text.matches(c).count();
        let is_encoded = |c| count(&whole, c) > count(path, c);
        let steps = [
            rounds > 1,
            rounds > 2,
            is_encoded('/'),
            is_encoded('\\'),
            is_encoded(';'),
            path.contains('\\'),
            path.contains(';'),
            names().any(|name| name.ends_with(['.', ' '])),
        ];
        let steps = steps.into_iter().filter(|is_possible| *is_possible).count();
        // Services resolve dot segments before or after any other step, or never.
        let has_dots =
            whole.split(['/', '\\', ';']).any(|part| matches!(part.trim_end_matches(' '), "." | ".."));
        // Parsers of URLs read the segment after two separators as a host name.
        let has_host = whole.starts_with("//") || whole.starts_with("/\\");
        // Old services decode `%u0061`, and overlong UTF-8 such as `%C0%AF`, to any character.
        let has_old_escapes = escapes(path).any(|byte| matches!(byte, 0xc0 | 0xc1))
            || whole.as_bytes().windows(4).any(|part| part.eq_ignore_ascii_case(b"%u00"));
        let certain = match has_dots || has_host || has_old_escapes {
            true => Some(0),
            false => (steps > 1).then(|| {
                let same = strict.iter().zip(&loose).take_while(|(strict, loose)| strict == loose);
                same.filter(|(segment, _)| !segment.is_empty()).count()
            }),
        };
        let strict = Reading::new(strict);
        let loose = (steps > 0).then(|| Box::new(Reading::new(loose)));
        Some(Self { strict, loose, certain })
    }

    pub(super) fn loose(&self) -> &Reading {
        self.loose.as_deref().unwrap_or(&self.strict)
    }
}

/// Replaces several slashes at the start of a path with one. If rules check paths, the edge forwards the result, because some
/// services would read `//public/admin` as the path `/admin` of the host `public`.
#[must_use]
pub fn merge_first_slashes(path: &str) -> &str {
    let slashes = path.len() - path.trim_start_matches('/').len();
    &path[slashes.saturating_sub(1)..]
}

/// Returns the value of the `%XX` at the start.
fn escape(bytes: &[u8]) -> Option<u8> {
    let [b'%', high, low, ..] = bytes else { return None };
    u8::try_from(char::from(*high).to_digit(16)? * 16 + char::from(*low).to_digit(16)?).ok()
}

pub(super) fn escapes(text: &str) -> impl Iterator<Item = u8> {
    text.match_indices('%').filter_map(|(at, _)| escape(&text.as_bytes()[at..]))
}

pub(super) fn has_escapes(text: &str) -> bool {
    escapes(text).next().is_some()
}

/// Decodes each `%XX` once. Invalid UTF-8 becomes replacement characters.
pub(super) fn decode(text: &str) -> String {
    let mut decoded = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some(first) = rest.first() {
        let (byte, length) = escape(rest).map_or((*first, 1), |byte| (byte, 3));
        decoded.push(byte);
        rest = &rest[length..];
    }
    String::from_utf8(decoded).unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}
