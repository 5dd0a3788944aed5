//! Compares paths with the patterns of rules. A match is certain only if it holds for every way in which the target might read
//! the path.

use std::fmt;

use super::readings::{ANY_SEGMENTS, Reading, Readings, STAR, decode, escapes, has_escapes};

/// Maximum length of a path that rules check, without the query, in bytes. Common web servers accept no more.
const LENGTH_MAX: usize = 8192;
/// Maximum number of segments of such a path.
const SEGMENTS_MAX: usize = 128;
/// Maximum work of all comparisons for one request, in bytes compared. This keeps a check below 1 ms, whatever the rules are.
const WORK_MAX: usize = 400_000;
/// Work of one comparison, apart from its bytes.
const COMPARISON: usize = 8;
/// Work of preparing a search for text between two stars.
const SEARCH: usize = 32;

/// Why rules can't check a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PathError {
    /// It has control characters, or is encoded too often.
    Invalid,
    /// It exceeds a limit, which the text names.
    TooLong(&'static str),
}

const TOO_LONG: PathError = PathError::TooLong("the path has more than 8192 bytes or 128 segments");
const TOO_MUCH_WORK: PathError =
    PathError::TooLong("the path is too long for the number of wildcards in the access rules");

/// A pattern for paths. A segment that is only `*` matches any number of segments, another `*` any text within its segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PathPattern {
    text: String,
    /// `None`: it matches no path.
    readings: Option<Readings>,
}

impl PathPattern {
    pub(crate) fn new(text: &str) -> Self {
        let has_dots = text.split('/').any(|segment| matches!(decode(segment).as_str(), "." | ".."));
        Self { text: text.to_owned(), readings: Readings::of(text, ANY_SEGMENTS).filter(|_| !has_dots) }
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.readings.is_some()
    }

    pub(crate) fn has_escapes(&self) -> bool {
        has_escapes(&self.text)
    }

    /// Returns a path that it matches, with `filler` instead of each wildcard. `None`: it matches no path.
    pub(crate) fn sample(&self, filler: &str) -> Option<String> {
        self.is_valid().then(|| self.text.replace('*', filler))
    }

    /// Returns how well its [sample](Self::sample) stands for the paths that it matches.
    pub(crate) fn shape(&self, filler: &str) -> PatternShape {
        let Some(readings) = &self.readings else { return PatternShape::Prefix };
        let is_disguised = escapes(&self.text).any(|byte| byte.is_ascii_alphanumeric());
        let has_filler = readings.strict.exact.iter().any(|segment| segment.contains(filler));
        let has_one_reading = readings.loose.is_none() && readings.certain.is_none() && !is_disguised;
        if !has_one_reading || has_filler || ["**", "?"].iter().any(|part| self.text.contains(part)) {
            return PatternShape::Unusual;
        }
        match self.text.strip_suffix("/*").unwrap_or(&self.text).contains('*') {
            true => PatternShape::Wildcards,
            false => PatternShape::Prefix,
        }
    }

    /// Returns each segment without differences of case, and as it is written.
    pub(crate) fn spellings(&self) -> impl Iterator<Item = (&String, &String)> {
        self.readings.iter().flat_map(|readings| readings.strict.folded.iter().zip(&readings.strict.exact))
    }
}

/// The kind of a pattern, from the simplest one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PatternShape {
    /// One path, or a path and all below it.
    Prefix,
    /// It has other wildcards.
    Wildcards,
    /// Services read it in several ways, or its wildcards count segments.
    Unusual,
}

impl fmt::Display for PathPattern {
    /// Shows spaces as in a browser, so that each word of a rule is visible.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text.replace(' ', "%20"))
    }
}

/// The path of a request, prepared for comparisons.
#[derive(Debug)]
pub(crate) struct RequestPath {
    readings: Readings,
    /// Letters or digits are encoded. Services that route before they decode see another path.
    is_disguised: bool,
    work_left: usize,
}

impl RequestPath {
    /// Reads a path. Ignores its query.
    pub(crate) fn read(path: &str) -> Result<Self, PathError> {
        let path = path.split_once('?').map_or(path, |(path, _)| path);
        if path.len() > LENGTH_MAX || path.matches(['/', '\\']).count() > SEGMENTS_MAX {
            return Err(TOO_LONG);
        }
        let readings = Readings::of(path, "*").ok_or(PathError::Invalid)?;
        let is_disguised = escapes(path).any(|byte| byte.is_ascii_alphanumeric());
        Ok(Self { readings, is_disguised, work_left: WORK_MAX })
    }

    /// Returns the work of all comparisons so far, in bytes compared.
    pub(crate) fn work_done(&self) -> usize {
        WORK_MAX - self.work_left
    }

    /// Returns whether the edge answers this path, so that no service gets it.
    pub(crate) fn is_own(&self) -> bool {
        self.readings.certain != Some(0)
            && self.readings.strict.exact.first().is_some_and(|first| first == ".pangolin")
    }

    /// Returns whether the path matches a pattern.
    pub(crate) fn matches(&mut self, pattern: &PathPattern) -> Result<MatchResult, PathError> {
        let Some(pattern) = &pattern.readings else { return Ok(MatchResult::No) };
        let path = &self.readings;
        let work = &mut self.work_left;
        let result = match (path.certain, &path.loose) {
            (Some(certain), _) => matches_start(pattern, path, certain, work)?,
            (None, None) => matches_reading(&pattern.strict, &path.strict, work)?,
            (None, Some(loose)) => matches_reading(&pattern.strict, &path.strict, work)?
                .agree(matches_reading(pattern.loose(), loose, work)?),
        };
        Ok(if self.is_disguised { result.min(MatchResult::Maybe) } else { result })
    }
}

fn matches_reading(pattern: &Reading, path: &Reading, work: &mut usize) -> Result<MatchResult, PathError> {
    if !matches_segments(&pattern.folded, &path.folded, work)? {
        return Ok(MatchResult::No);
    }
    Ok(MatchResult::Yes.agree(matches_segments(&pattern.exact, &path.exact, work)?.into()))
}

/// Compares a pattern with a path that can continue in any way after the `certain` segments at its start.
fn matches_start(
    pattern: &Readings,
    path: &Readings,
    certain: usize,
    work: &mut usize,
) -> Result<MatchResult, PathError> {
    let ends_open = pattern.strict.exact.last().is_some_and(|last| last == ANY_SEGMENTS);
    if ends_open && matches_segments(&pattern.strict.exact, &path.strict.exact[..certain], work)? {
        return Ok(MatchResult::Yes);
    }
    for parts in [&pattern.strict.folded, &pattern.loose().folded] {
        let fixed = parts.iter().take_while(|part| *part != ANY_SEGMENTS).count();
        // If the whole pattern is fixed, a longer path can't match.
        let compared = if fixed == parts.len() { certain } else { certain.min(fixed) };
        if matches_segments(&parts[..compared.min(fixed)], &path.strict.folded[..compared], work)? {
            return Ok(MatchResult::Maybe);
        }
    }
    Ok(MatchResult::No)
}

fn spend(work: &mut usize, amount: usize) -> Result<(), PathError> {
    *work = work.checked_sub(amount).ok_or(TOO_MUCH_WORK)?;
    Ok(())
}

fn matches_segments(pattern: &[String], segments: &[String], work: &mut usize) -> Result<bool, PathError> {
    let mut part = 0;
    let mut segment = 0;
    // The part after the last wildcard, and the first segment that this wildcard does not include.
    let mut back = None;
    loop {
        spend(work, COMPARISON)?;
        match (pattern.get(part), segments.get(segment)) {
            (Some(any), _) if any == ANY_SEGMENTS && part + 1 == pattern.len() => return Ok(true),
            (Some(any), _) if any == ANY_SEGMENTS => (part, back) = (part + 1, Some((part + 1, segment))),
            (rest, None) => return Ok(rest.is_none()),
            (Some(wanted), Some(found)) if matches_text(wanted, found, work)? => {
                (part, segment) = (part + 1, segment + 1);
            }
            _ => match &mut back {
                Some((after, next)) => {
                    *next += 1;
                    (part, segment) = (*after, *next);
                }
                None => return Ok(false),
            },
        }
    }
}

fn matches_text(pattern: &str, text: &str, work: &mut usize) -> Result<bool, PathError> {
    spend(work, pattern.len())?;
    let Some((first, rest)) = pattern.split_once(STAR) else { return Ok(pattern == text) };
    let (middle, last) = rest.rsplit_once(STAR).unwrap_or(("", rest));
    spend(work, SEARCH)?;
    let Some(mut text) = text.strip_prefix(first).and_then(|text| text.strip_suffix(last)) else {
        return Ok(false);
    };
    for piece in middle.split_terminator(STAR) {
        // A search needs several steps for each byte.
        spend(work, SEARCH + 4 * text.len())?;
        let Some(at) = text.find(piece) else { return Ok(false) };
        text = &text[at + piece.len()..];
    }
    Ok(true)
}

/// Result of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MatchResult {
    No,
    Maybe,
    Yes,
}

impl MatchResult {
    /// Combines the results for two readings.
    pub(crate) fn agree(self, other: Self) -> Self {
        if self == other { self } else { Self::Maybe }
    }

    pub(crate) fn negate(self) -> Self {
        match self {
            Self::No => Self::Yes,
            Self::Maybe => Self::Maybe,
            Self::Yes => Self::No,
        }
    }
}

impl From<bool> for MatchResult {
    fn from(matches: bool) -> Self {
        if matches { Self::Yes } else { Self::No }
    }
}
