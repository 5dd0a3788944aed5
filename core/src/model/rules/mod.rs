//! Access rules: their syntax, and how they compare paths and times.

mod listed_rule;
mod parse;
mod path;
mod readings;
mod rule;
mod stored;
mod window;

pub use self::{parse::*, readings::*, rule::*, stored::*, window::*};

pub(crate) use listed_rule::ListedRule;
pub(crate) use path::{MatchResult, PathError, PatternShape, RequestPath};
