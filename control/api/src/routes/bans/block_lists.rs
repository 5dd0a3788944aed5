//! Block lists.

use std::time::Duration;

use http::Uri;
use pangolin_core::{
    Slug,
    access::bans::{NetworkTable, read_block_list},
    edit::harms::{Harm, HarmCode},
    explain::problems::{Situation, block_lists::BlockListReports},
    model::{
        BLOCK_LIST_INTERVAL_S, BlockListSpec, Key, Settings as _,
        cluster::keyring::SealedPlace,
        problems::{Page, Remedy},
        record::{Digest, NodeRole},
    },
    values::counted,
    values::{is_private, list_in_words, typed, untranslated},
};
use pangolin_wire::{
    AddBlockList, BlockListInfo, BlockListOverview, Code, Moment,
    endpoints::{DeleteBlockList, GetBlockLists, PutBlockList},
};
use sha2::{Digest as _, Sha256};
use tokio::time::{sleep, timeout};

use crate::{
    BlockListPort,
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    routes::identity::{encrypt, roots},
    settings::batch_for,
    warning::Warning,
};

/// Most characters of a URL. Many servers refuse longer ones.
const URL_MAX: usize = 2048;
/// How long a response waits for the copies.
const COPIES_TIMEOUT: Duration = Duration::from_secs(10);
/// How often it reads the reports of the nodes meanwhile.
const COPIES_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn routes(routes: &mut Routes) {
    routes.add(list);
    routes.add_slow(add);
    routes.add(remove);
}

fn render(situation: &Situation, name: &Slug, spec: &BlockListSpec) -> BlockListInfo {
    let reports = BlockListReports::new(situation, name, spec);
    let data_nodes = situation.state.nodes().values().filter(|node| node.spec.role == NodeRole::Data);
    let missing = data_nodes.filter(|node| !reports.has_copy(node.id));
    BlockListInfo {
        name: name.clone(),
        server: spec.server.clone(),
        interval_seconds: spec.url.is_some().then_some(spec.interval_seconds),
        networks: reports.newest().map_or(0, |version| version.networks),
        read_at: reports.newest().map(|version| Moment(version.read_at)),
        missing_nodes: missing.map(|node| node.spec.name.to_string()).collect(),
        error: reports.error(),
    }
}

async fn list(call: CallTo<GetBlockLists>) -> Reply<GetBlockLists> {
    let situation = call.app.node.situation();
    let block_lists = call.state.block_lists().map(|(name, spec)| render(&situation, name, spec)).collect();
    Ok(ApiResponse::new(call.state.revision(), "block lists", BlockListOverview { block_lists }))
}

/// Returns the host and the port of a URL. The error omits the URL, which can contain a secret.
fn server_of(url: &str) -> Result<String, ApiFailure> {
    let invalid = |remedy: &str| ApiFailure::invalid(format!("invalid URL: {remedy}")).field("url");
    if url.len() > URL_MAX {
        return Err(invalid(&format!("it has more than {URL_MAX} characters, the limit")));
    }
    let malformed = || invalid("use a form such as https://lists.example.com/drop.txt");
    let url: Uri = url.parse().map_err(|_| malformed())?;
    if url.scheme_str() == Some("http") {
        return Err(invalid("use https://, because anyone who can change the list can ban any visitor"));
    }
    let authority = url.authority().filter(|_| url.scheme_str() == Some("https")).ok_or_else(malformed)?;
    let server = authority.as_str().rsplit('@').next().unwrap_or_default();
    let has_valid_port = server == authority.host() || authority.port_u16().is_some_and(|port| port > 0);
    if authority.host().is_empty() || !has_valid_port {
        return Err(malformed());
    }
    Ok(server.to_lowercase())
}

/// A list that was read, with its settings.
struct NewList {
    spec: BlockListSpec,
    networks: NetworkTable<()>,
}

fn from_content(request: &AddBlockList, content: &str) -> Result<NewList, ApiFailure> {
    for (field, is_set) in
        [("intervalSeconds", request.interval_seconds.is_some()), ("roots", request.roots.is_some())]
    {
        if is_set {
            return Err(ApiFailure::invalid("an interval and certificates apply only to a URL").field(field));
        }
    }
    let networks = read_block_list(content.as_bytes()).map_err(|error| {
        ApiFailure::invalid(format!("the file is no block list: {error}")).field("content")
    })?;
    let mut hash = Sha256::new();
    for (network, ()) in networks.iter() {
        hash.update(format!("{network}\n"));
    }
    let spec = BlockListSpec { file: Some(Digest(hash.finalize().into())), ..BlockListSpec::default() };
    Ok(NewList { spec, networks })
}

async fn from_url(
    call: &Call,
    port: &dyn BlockListPort,
    name: &Slug,
    request: &AddBlockList,
    url: &str,
) -> Result<NewList, ApiFailure> {
    let key = Key::BlockList(name.clone());
    let mut spec = BlockListSpec {
        file: None,
        server: Some(server_of(url)?),
        url: Some(encrypt(call, &SealedPlace::Password(key.clone()), url)?),
        interval_seconds: request.interval_seconds.unwrap_or(BLOCK_LIST_INTERVAL_S),
        roots: request.roots.as_deref().map(roots).transpose()?.unwrap_or_default(),
    };
    spec.prepare(&key, None)?;
    Ok(NewList { networks: port.download(name.clone(), spec.clone()).await?, spec })
}

async fn add(call: CallTo<PutBlockList>) -> Reply<PutBlockList> {
    let request = call.body()?;
    let name = typed::short_name(&request.name)
        .map_err(|error| ApiFailure::invalid(error.to_string()).field("name"))?;
    let port = call.app.node.block_lists();
    let port = port.ok_or_else(|| {
        ApiFailure::new(Code::Conflict, "this node stores no block lists").hint("Use a data node.")
    })?;
    let NewList { spec, networks } = match (&request.url, &request.content) {
        (Some(url), None) => from_url(&call, port, &name, &request, url.trim()).await?,
        (None, Some(content)) => from_content(&request, content)?,
        _ => return Err(ApiFailure::invalid("a block list needs either a URL or a file").field("url")),
    };
    let count = networks.len();
    let key = Key::BlockList(name.clone());
    own_address(&call, &key, &networks).into_iter().for_each(|harm| call.add_harm(harm));
    // A node can use the file as soon as it has it.
    call.rehearse(batch_for(&call.state, &key, Some(spec.clone().into()))?).await?;
    let mut warnings = Vec::new();
    let had_copy = BlockListReports::new(&call.app.node.situation(), &name, &spec).newest().is_some();
    port.keep(name.clone(), spec.source(), networks).await?;
    let changed = call.replace(&key, |_| Ok(Some(spec.clone().into()))).await?;
    wait_for_copies(&call, &name, &spec).await;
    let info = render(&call.app.node.situation(), &name, &spec);
    if !info.missing_nodes.is_empty() {
        let text = format!(
            "the list has not been copied to {} yet. This happens automatically",
            list_in_words(&info.missing_nodes)
        );
        warnings.push(Warning::new(text, Remedy::new("see the result", "ban block-list list", Page::Bans)));
    }
    let done = match call.state.get::<BlockListSpec>(&key) {
        None => "added",
        Some(former) if *former == spec && had_copy => "unchanged",
        Some(_) => "replaced",
    };
    let message = format!("block list {name} {done}: it bans {}", counted(count, "network"));
    Ok(ApiResponse::new(changed.revision, message, info).with_warnings(warnings))
}

/// Finds out whether a list bans the address from which this request has come.
fn own_address(call: &Call, key: &Key, networks: &NetworkTable<()>) -> Option<Harm> {
    let own = untranslated(call.request.caller.remote?.ip());
    let is_exempt = call.state.cluster_spec()?.ban_exemptions.keys().any(|network| network.contains(&own));
    (networks.around(own).next().is_some() && !is_private(own) && !is_exempt).then(|| Harm {
        code: HarmCode::OwnAddress,
        key: key.clone(),
        object: key.to_string(),
        text: format!("the list contains your own address {own}. To keep your access, first run `pangolinctl ban exempt {own}`"),
    })
}

/// Waits until all running data nodes use a list, or the time is over.
async fn wait_for_copies(call: &Call, name: &Slug, spec: &BlockListSpec) {
    let lacks_copies = || {
        let situation = call.app.node.situation();
        let reports = BlockListReports::new(&situation, name, spec);
        let is_data =
            |id| situation.state.nodes().get(&id).is_some_and(|node| node.spec.role == NodeRole::Data);
        situation.reports().any(|(node, _)| is_data(node) && !reports.has_copy(node))
    };
    let copied = async {
        while lacks_copies() {
            sleep(COPIES_INTERVAL).await;
        }
    };
    tokio::select! {
        _ = timeout(COPIES_TIMEOUT, copied) => {}
        () = call.app.node.stopping() => {}
    }
}

async fn remove(call: CallTo<DeleteBlockList>) -> Reply<DeleteBlockList> {
    let DeleteBlockList(name) = call.path();
    let changed = call.delete(Key::BlockList(name.clone())).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("block list {name} removed; its bans end")))
}

#[test]
fn only_the_server_of_an_https_url_is_shown() {
    for (url, expected) in [
        ("https://Lists.test/drop.txt?key=secret", Some("lists.test")),
        ("HTTPS://ada:secret@lists.test:8443/secret", Some("lists.test:8443")),
        ("https://[2001:db8::1]/", Some("[2001:db8::1]")),
        ("http://lists.test/secret", None),
        ("lists.test/secret", None),
        ("https://lists.test:99999/secret", None),
        ("https://lists.test/a secret", None),
    ] {
        let found = server_of(url);
        assert_eq!(found.as_ref().ok().map(String::as_str), expected, "{url}");
        assert!(found.err().is_none_or(|failure| !failure.message.contains("secret")), "{url}");
    }
}
