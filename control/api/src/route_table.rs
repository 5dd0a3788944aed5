//! Finds the route of a request, and calls its handler.
//!
//! All routes are boxed filters of the same type, to keep the types of warp small. Handlers return errors as values.

use std::{future::Future, sync::Arc};

use futures_util::{FutureExt as _, future::BoxFuture};
use http::{HeaderValue, Method};
use pangolin_wire::{BASE_PATH, Code};
use warp::{Filter, Rejection, filters::BoxedFilter, reply::Response};

use crate::{
    call::{ApiRequest, App, Audit, Call},
    failure::ApiFailure,
    response::{ApiResponse, respond},
};

/// A filter that responds to the requests for one route. [`RouteTable::find`] has selected it.
type Route = BoxedFilter<(Response,)>;
type Handler = Arc<dyn Fn(Call) -> BoxFuture<'static, Result<ApiResponse, ApiFailure>> + Send + Sync>;

/// The parameters in the path of a request, in the order of the pattern.
#[derive(Clone, Debug)]
pub(crate) struct PathParameters(Vec<String>);

/// The routes of the API, and their filters.
pub(crate) struct RouteTable {
    app: Arc<App>,
    pub(crate) routes: Vec<(Method, &'static str)>,
    /// One filter for each route.
    filters: Vec<Route>,
}

impl RouteTable {
    pub(crate) fn new(app: App) -> Self {
        Self { app: Arc::new(app), routes: Vec::new(), filters: Vec::new() }
    }

    /// `GET` without credentials.
    pub(crate) fn get_public(&mut self, path: &'static str, respond: fn(&App, &ApiRequest) -> Response) {
        let app = self.app.clone();
        let route = matched_request().map(move |_, request: Arc<ApiRequest>| respond(&app, &request));
        self.routes.push((Method::GET, path));
        self.filters.push(route.boxed());
    }

    /// `GET` reads.
    pub(crate) fn get<F, R>(&mut self, path: &'static str, handler: F)
    where
        F: Fn(Call) -> R + Send + Sync + 'static,
        R: Future<Output = Result<ApiResponse, ApiFailure>> + Send + 'static,
    {
        self.add(Method::GET, path, handler);
    }

    /// `PUT` creates.
    pub(crate) fn put<F, R>(&mut self, path: &'static str, handler: F)
    where
        F: Fn(Call) -> R + Send + Sync + 'static,
        R: Future<Output = Result<ApiResponse, ApiFailure>> + Send + 'static,
    {
        self.add(Method::PUT, path, handler);
    }

    /// `POST` updates.
    pub(crate) fn post<F, R>(&mut self, path: &'static str, handler: F)
    where
        F: Fn(Call) -> R + Send + Sync + 'static,
        R: Future<Output = Result<ApiResponse, ApiFailure>> + Send + 'static,
    {
        self.add(Method::POST, path, handler);
    }

    /// `DELETE` removes.
    pub(crate) fn delete<F, R>(&mut self, path: &'static str, handler: F)
    where
        F: Fn(Call) -> R + Send + Sync + 'static,
        R: Future<Output = Result<ApiResponse, ApiFailure>> + Send + 'static,
    {
        self.add(Method::DELETE, path, handler);
    }

    fn add<F, R>(&mut self, method: Method, path: &'static str, handler: F)
    where
        F: Fn(Call) -> R + Send + Sync + 'static,
        R: Future<Output = Result<ApiResponse, ApiFailure>> + Send + 'static,
    {
        let handler: Handler = Arc::new(move |call| handler(call).boxed());
        let app = self.app.clone();
        let route = matched_request().then(move |parameters, request| {
            handle_request(app.clone(), handler.clone(), path, parameters, request)
        });
        self.routes.push((method, path));
        self.filters.push(route.boxed());
    }

    /// Finds the route of a request. warp would try the filters one after the other, each with its own future, which takes
    /// longer than the rest of a small request.
    pub(crate) fn find(&self, method: &Method, path: &str) -> Result<(Route, PathParameters), ApiFailure> {
        let mut has_other_method = false;
        let path = path.strip_prefix(BASE_PATH).unwrap_or_default();
        for ((known, pattern), filter) in self.routes.iter().zip(&self.filters) {
            match match_path(pattern, path) {
                Some(parameters) if known == method => {
                    return Ok((filter.clone(), PathParameters(parameters)));
                }
                Some(_) => has_other_method = true,
                None => {}
            }
        }
        Err(if has_other_method {
            ApiFailure::new(Code::MethodNotAllowed, "this route does not support this method").hint(
                "PUT creates, POST updates, GET reads, DELETE deletes. The header Allow lists the supported methods.",
            )
        } else {
            ApiFailure::new(Code::NotFound, "unknown route")
                .hint(format!("All routes start with {BASE_PATH}."))
        })
    }

    /// The methods that a path supports; none if there is no such path.
    pub(crate) fn allowed(&self, path: &str) -> Option<HeaderValue> {
        let path = path.strip_prefix(BASE_PATH)?;
        let matching = self.routes.iter().filter(|(_, pattern)| match_path(pattern, path).is_some());
        let mut methods: Vec<&str> = matching.map(|(method, _)| method.as_str()).collect();
        methods.dedup();
        if let Some(position) = methods.iter().position(|method| *method == "GET") {
            methods.insert(position + 1, "HEAD");
        }
        HeaderValue::from_str(&methods.join(", ")).ok().filter(|_| !methods.is_empty())
    }
}

/// Returns the parameters of a path if it matches the pattern. One slash at its end is ignored.
fn match_path(pattern: &str, path: &str) -> Option<Vec<String>> {
    let mut found = Vec::new();
    let mut path = path.strip_suffix('/').unwrap_or(path).split('/');
    for want in pattern.split('/') {
        let have = path.next()?;
        match want.starts_with('{') {
            true if have.is_empty() => return None,
            true => found.push(have.to_owned()),
            false if want != have => return None,
            false => {}
        }
    }
    path.next().is_none().then_some(found)
}

async fn handle_request(
    app: Arc<App>,
    handler: Handler,
    path: &'static str,
    PathParameters(parameters): PathParameters,
    request: Arc<ApiRequest>,
) -> Response {
    let name = request.uuid;
    let parameters: Vec<_> = parameter_names(path).zip(parameters).collect();
    let mut audit = None;
    let seen = app.cluster.state().revision();
    let mut result = call_handler(&app, &handler, path, &parameters, &request, &mut audit).await;
    // Another node might have acknowledged a change that this node has not applied yet.
    if let Err(failure) = &result
        && failure.depends_on_state()
        && app.cluster.state().outcome_of(request.id).is_none()
        && app.cluster.catch_up(seen).await
    {
        result = call_handler(&app, &handler, path, &parameters, &request, &mut audit).await;
    }
    if let Some(audit) = audit {
        audit.finish(match &result {
            Ok(answer) => answer.status().as_u16(),
            Err(failure) => failure.code.status(),
        });
    }
    if let Err(failure) = &result
        && failure.code == Code::Internal
    {
        tracing::warn!(request = %name, path, %failure, "API request failed");
    }
    respond(result, name)
}

/// Calls the handler with this node's current state.
async fn call_handler(
    app: &Arc<App>,
    handler: &Handler,
    path: &'static str,
    parameters: &[(&'static str, String)],
    request: &Arc<ApiRequest>,
    audit: &mut Option<Audit>,
) -> Result<ApiResponse, ApiFailure> {
    let call = Call::authenticate(app.clone(), request.clone(), path, parameters.to_vec()).await?;
    if audit.is_none() {
        *audit = call.audit();
    }
    let shown = call.object.as_ref().filter(|_| request.method.is_safe());
    let tag = shown.and_then(|object| call.state.tag(object));
    Ok(handler(call).await?.with_tag(tag))
}

/// The names of the parameters in a path.
fn parameter_names(path: &'static str) -> impl Iterator<Item = &'static str> {
    path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'))
}

/// The parameters and the request, which [`crate::Api::call`] has added after it has found the route.
fn matched_request() -> impl Filter<Extract = (PathParameters, Arc<ApiRequest>), Error = Rejection> + Clone {
    warp::ext::get::<PathParameters>().and(warp::ext::get::<Arc<ApiRequest>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_paths_and_return_the_parameters() {
        let found = |pattern, path| match_path(pattern, path).map(|found| found.join(","));
        let cases = [
            ("/orgs", "/orgs", Some("")),
            ("/orgs", "/orgs/", Some("")),
            ("/orgs", "/orgs//", None),
            ("/orgs", "/org", None),
            ("/orgs", "orgs", None),
            ("/orgs", "/orgs/x", None),
            ("/org/{orgId}", "/org/lab", Some("lab")),
            ("/org/{orgId}", "/org/", None),
            ("/org/{orgId}/site/{niceId}", "/org/lab/site/a%20b", Some("lab,a%20b")),
            ("/org/{orgId}/site/{niceId}", "/org//site/x", None),
        ];
        for (pattern, path, wanted) in cases {
            assert_eq!(found(pattern, path).as_deref(), wanted, "{pattern} {path}");
        }
    }
}
