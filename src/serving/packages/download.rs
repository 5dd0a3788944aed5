//! Sends the installer and the packages to hosts with an unused invitation or join token.

use aws_lc_rs::{constant_time::verify_slices_are_equal, hmac};
use futures_util::TryStreamExt as _;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::StreamBody;
use hyper::body::Frame;
use pangolin_core::{SiteId, TokenId};
use pangolin_edge::EdgeBody;
use pangolin_host::refusals::{Limit, LimitRefusal};
use tokio_util::io::ReaderStream;

use super::Packages;
use crate::node::seal;

/// `PASS` below this path is the installer, and `PASS/SHA256` a package.
pub(crate) const DOWNLOAD_PATH: &str = "/install/";
pub(super) const INSTALLER: &str = include_str!("../../../scripts/packaging/installer.sh");

/// Returns a pass, which allows only downloads. A new host can't verify the node yet, so it must not send the secret itself.
fn pass(owner: &str, secret: &[u8]) -> String {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), b"download");
    format!("{owner}-{}", hex::encode(&tag.as_ref()[..12]))
}

pub(super) fn site_pass(site: SiteId, digest: &[u8; 32]) -> String {
    pass(&format!("s{site}"), digest)
}

pub(super) fn node_pass(token: TokenId, secret: &[u8; 32]) -> String {
    pass(&format!("n{token}"), secret)
}

impl Packages {
    /// Responds to a request for a path below [`DOWNLOAD_PATH`].
    pub(crate) async fn download(&self, path: &str) -> Response<EdgeBody> {
        let refusal = |(status, text): (_, &str)| (status, EdgeBody::full(format!("{text}\n")));
        let (status, body) = self.body(path).await.map_or_else(refusal, |body| (StatusCode::OK, body));
        let mut response = Response::new(body);
        *response.status_mut() = status;
        response
            .headers_mut()
            .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response
    }

    async fn body(&self, path: &str) -> Result<EdgeBody, (StatusCode, &'static str)> {
        let (pass, sha256) = path.split_once('/').unwrap_or((path, ""));
        let is_same = |valid: &String| verify_slices_are_equal(valid.as_bytes(), pass.as_bytes()).is_ok();
        if !self.valid_passes(pass).iter().flatten().any(is_same) {
            return Err((StatusCode::FORBIDDEN, "the invitation is unknown, used or expired"));
        }
        if sha256.is_empty() {
            return Ok(EdgeBody::full(INSTALLER));
        }
        let permit = self
            .downloads
            .clone()
            .try_acquire_owned()
            .inspect_err(|_| LimitRefusal::at(Limit::PackageDownloads).value(super::DOWNLOADS_MAX).record())
            .map_err(|_| (StatusCode::SERVICE_UNAVAILABLE, "too many downloads"))?;
        let file =
            self.open(sha256).await.ok_or((StatusCode::NOT_FOUND, "this node does not have the package"))?;
        let frames = ReaderStream::with_capacity(file, 64 << 10).map_ok(move |bytes| {
            let _held = &permit;
            Frame::data(bytes)
        });
        Ok(EdgeBody::new(StreamBody::new(frames)))
    }

    /// Returns the passes of the site or token that a pass names.
    fn valid_passes(&self, pass: &str) -> Option<Vec<String>> {
        let state = self.ctx.cluster.effective_state();
        let now = self.ctx.cluster.log_time();
        let (owner, _) = pass.rsplit_once('-')?;
        if let Some(site) = owner.strip_prefix('s') {
            let site = site.parse().ok()?;
            let open =
                state.invitations().get(&site)?.iter().filter(|one| !one.used && now <= one.expires_at);
            return Some(open.map(|invitation| site_pass(site, &invitation.secret.0)).collect());
        }
        let id = owner.strip_prefix('n')?.parse().ok()?;
        let token =
            state.join_tokens().get(&id).filter(|token| token.used.is_none() && now <= token.expires_at)?;
        let secret = self.keyring.as_ref()?.now().open(&token.secret, &seal::token(id)).ok()?;
        Some(vec![node_pass(id, secret.as_slice().try_into().ok()?)])
    }
}
