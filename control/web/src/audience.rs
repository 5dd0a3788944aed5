//! Decides in which language a page is written, and whether it can name an application.

use http::{HeaderValue, Method, Response, header};
use pangolin_core::{
    ClusterState, HostName, ResourceId, Slug,
    access::sign_in::is_application_of,
    model::record::{Resource, User},
};
use pangolin_edge::PageReader;
use pangolin_languages::Language;

use crate::templates::{KnownApplication, ShownApplication, add_languages};

/// Returns the language for a visitor who wants the languages `wanted`. `None`: the cluster does not translate pages.
pub(crate) fn page_language<'a>(
    state: &ClusterState,
    wanted: &str,
    orgs: impl IntoIterator<Item = &'a Slug>,
) -> Option<&'static Language> {
    let is_on = state.cluster_spec()?.translate_pages;
    is_on.then(|| Language::choose(wanted, default_language(state, orgs)))
}

/// The same at the host of an application.
pub(crate) fn language_at(
    state: &ClusterState,
    wanted: &str,
    resource: Option<ResourceId>,
) -> Option<&'static Language> {
    page_language(state, wanted, resource.and_then(|id| Some(&state.resources().get(&id)?.org)))
}

/// Returns the language of the first of these organisations that has one. Otherwise, a mail has that of the page that sends it.
pub(crate) fn mail_language<'a>(
    state: &ClusterState,
    orgs: impl IntoIterator<Item = &'a Slug>,
) -> Option<&'static Language> {
    let of_page = Language::current()?;
    default_language(state, orgs).and_then(Language::find).or(Some(of_page))
}

fn default_language<'a, 'b>(
    state: &'a ClusterState,
    orgs: impl IntoIterator<Item = &'b Slug>,
) -> Option<&'a str> {
    orgs.into_iter().find_map(|org| state.org_spec(org)?.language.as_deref())
}

/// Marks a page as translated, if it is. After `GET`, it also gets the menu of the languages.
pub(crate) fn mark_translated(mut response: Response<String>, method: &Method) -> Response<String> {
    let is_page = response
        .headers()
        .get(header::CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
    if !is_page {
        return response;
    }
    let Some(language) = Language::current() else { return response };
    response.headers_mut().append(header::VARY, HeaderValue::from_static("accept-language, cookie"));
    if method == Method::GET { response.map(|page| add_languages(page, language)) } else { response }
}

/// Returns an application as a reader can know it. Strangers learn only the host name, unless the status page shows the application.
pub(crate) fn shown_application<'a>(
    state: &'a ClusterState,
    resource: ResourceId,
    host: &'a HostName,
    reader: PageReader,
) -> ShownApplication<'a> {
    ShownApplication { host: host.as_str(), known: known_application(state, resource, reader) }
}

/// Returns the display name and the picture of an application, if it has such a name and the reader can know it.
pub(crate) fn known_application(
    state: &ClusterState,
    resource: ResourceId,
    reader: PageReader,
) -> Option<KnownApplication<'_>> {
    let spec = state.resource_spec(resource)?;
    let found = state.resources().get(&resource)?;
    let is_listed = spec.status_page && state.only_redirect(resource).is_none();
    let can_know = is_listed || reader == PageReader::Authorised;
    (can_know && found.name != found.host.as_str())
        .then_some(KnownApplication { name: &found.name, icon: spec.icon })
}

/// Returns what a visitor of the control host is for an application. Users know those that their list of applications shows.
pub(crate) fn reader_of(state: &ClusterState, user: Option<&User>, resource: &Resource) -> PageReader {
    if user.is_some_and(|user| is_application_of(state, user, resource)) {
        PageReader::Authorised
    } else {
        PageReader::Stranger
    }
}
