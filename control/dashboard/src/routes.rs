//! The table of pages and forms, by path.

use std::{future::Future, sync::Arc};

use futures_util::future::BoxFuture;

use super::{content::Shown, context::PageContext, form::Prepared};

type Function<T> = Arc<dyn Fn(PageContext) -> BoxFuture<'static, T> + Send + Sync>;

/// The function behind a path.
#[derive(Clone)]
pub(super) enum Handler {
    Page(Function<Shown>),
    /// GET shows the form, and POST makes its change.
    Form(Function<Prepared>),
}

/// Names and decoded texts of the parameters in a path.
pub(super) type Parameters = Vec<(&'static str, String)>;

/// All paths. Parameters are in braces. If several paths match, the one with the fewest parameters is used.
#[derive(Default)]
pub(super) struct Routes(Vec<(&'static str, Handler)>);

impl Routes {
    /// Adds a page. It must not change anything, because other sites can make a browser request it.
    pub(super) fn page<F: Future<Output = Shown> + Send + 'static>(
        &mut self,
        path: &'static str,
        show: impl Fn(PageContext) -> F + Send + Sync + 'static,
    ) {
        self.0.push((path, Handler::Page(Arc::new(move |ctx| Box::pin(show(ctx))))));
    }

    /// Adds a form. The function only describes it, and must not change anything.
    pub(super) fn form<F: Future<Output = Prepared> + Send + 'static>(
        &mut self,
        path: &'static str,
        prepare: impl Fn(PageContext) -> F + Send + Sync + 'static,
    ) {
        self.0.push((path, Handler::Form(Arc::new(move |ctx| Box::pin(prepare(ctx))))));
    }

    pub(super) fn patterns(&self) -> impl Iterator<Item = &'static str> {
        self.0.iter().map(|(pattern, _)| *pattern)
    }

    pub(super) fn find(&self, path: &str) -> Option<(&Handler, Parameters)> {
        let found =
            self.0.iter().filter_map(|(pattern, handler)| Some((handler, parameters(pattern, path)?)));
        found.min_by_key(|(_, parameters)| parameters.len())
    }
}

/// Returns the parameters if a path matches a pattern.
pub(super) fn parameters(pattern: &'static str, path: &str) -> Option<Parameters> {
    let mut segments = path.split('/');
    let mut found = Vec::new();
    for expected in pattern.split('/') {
        let segment = segments.next()?;
        match expected.strip_prefix('{').and_then(|name| name.strip_suffix('}')) {
            Some(name) if !segment.is_empty() => found.push((name, decode(segment))),
            None if segment == expected => {}
            _ => return None,
        }
    }
    segments.next().is_none().then_some(found)
}

fn decode(segment: &str) -> String {
    let escaped = segment.replace('+', "%2B").replace('&', "%26").replace('=', "%3D");
    form_urlencoded::parse(escaped.as_bytes()).map(|(text, _)| text).collect()
}

#[test]
fn paths_match_patterns() {
    for (path, expected) in [
        ("/sites/lab", Some("lab")),
        ("/sites/a%2Fb+c=d&e", Some("a/b+c=d&e")),
        ("/sites/", None),
        ("/sites", None),
        ("/sites/lab/", None),
        ("/nodes/lab", None),
    ] {
        let expected = expected.map(|text| vec![("org", text.to_owned())]);
        assert_eq!(parameters("/sites/{org}", path), expected, "{path}");
    }
}
