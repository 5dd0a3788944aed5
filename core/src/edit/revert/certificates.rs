//! Imported certificates that return with their domain. They end when one of their domains is deleted.

use super::{Reseal, Reversal, UNLIMITED};
use crate::{
    decide::certificates::imported_without_domain,
    model::{Body, CertificateIssued, certificates::CertificatesChange},
    state::ClusterState,
    values::HostName,
};

impl Reversal {
    /// Adds the commands that import the certificates of `then` again whose domains return.
    pub(super) fn with_certificates(
        mut self,
        now: &ClusterState,
        then: &ClusterState,
        reseal: Reseal<'_>,
    ) -> Self {
        for certificate in imported_without_domain(then, now).filter(|it| it.not_after > now.time()) {
            if self.after.has_lost_domain(then, certificate) {
                continue;
            }
            let body = reseal(&certificate.key).map(|key| {
                Body::Certificates(Box::new(CertificatesChange::Imported(CertificateIssued {
                    names: certificate.names.clone(),
                    chain: certificate.chain.clone(),
                    key,
                    not_before: certificate.not_before,
                    not_after: certificate.not_after,
                })))
            });
            let names: Vec<&str> = certificate.names.iter().map(HostName::as_str).collect();
            let text = format!("the imported certificate for {}", names.join(", "));
            match body.filter(|body| self.after.after(body.clone(), UNLIMITED).is_ok()) {
                Some(body) => {
                    self.bodies.push(body);
                    self.changes.push(format!("create {text}"));
                }
                None => self.withheld.push(text),
            }
        }
        self
    }
}
