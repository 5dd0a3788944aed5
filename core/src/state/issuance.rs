//! Commands that change certificate orders and related data.
//!
//! A step of an order is refused unless it belongs to the current attempt and follows the previous step. So late
//! commands of a slow or former leader have no effect.

use crate::{
    model::{
        CertificateIssued, Object, Refusal,
        certificates::{
            Bucket, CertificatesChange, Challenge, DER_MAX, DETAIL_MAX, Hold, Issuance, LIMIT_DETAIL_MAX,
            Order, OrderProblem, OrderStep, Phase, ProblemKind, RenewalState, Revocation, Source, Window,
            check_sealed, check_texts, check_url, give_back, invalid, take,
        },
    },
    state::{
        Applied, ClusterState,
        certificates::{CERTIFICATE_NAMES_MAX, CERTIFICATES_MAX},
        order_limits::{DIRECT_CHANGE_MAX, buckets, is_direct, validated_name},
        retain,
        zones::served_below,
    },
    values::{CertificateId, HostName, Revision, Timestamp, cut, feature},
};

/// Maximum number of certificates in a chain.
const CHAIN_MAX: usize = 10;
/// Maximum number of pending revocations.
const REVOCATIONS_MAX: usize = 10_000;

impl ClusterState {
    /// Returns issuers, accounts, orders and related data of public certificates.
    #[must_use]
    pub fn issuance(&self) -> &Issuance {
        &self.tls.issuance
    }

    pub(super) fn change_certificates(&mut self, change: &CertificatesChange) -> Applied {
        match change {
            CertificatesChange::Retired(retired) => self.replay_certificates(retired),
            CertificatesChange::NextAccountKeyMade { directory, key } => {
                self.create_next_account_key(directory, key)
            }
            CertificatesChange::AccountKeyChanged { directory } => self.change_account_key(directory),
            CertificatesChange::AccountKeyKept { directory } => {
                self.next_account_key(directory).map(|_| None)
            }
            CertificatesChange::AccountKeyMade { directory, key } => self.create_account(directory, key),
            CertificatesChange::AccountRegistered { directory, url, caa } => {
                self.register_account(directory, url, caa)
            }
            CertificatesChange::AccountLost { directory, url } => self.unregister_account(directory, url),
            CertificatesChange::OrderPlannedIn { names, generation, directory, replaces, domains } => {
                if domains.len() > names.len() {
                    return Err(invalid("each name of an order has one registered domain"));
                }
                self.plan_order(names, *generation, directory, *replaces, domains)
            }
            CertificatesChange::OrderMoved { id, generation, attempt, step } => {
                self.advance_order(*id, *generation, *attempt, step)
            }
            CertificatesChange::DirectNames { added, removed } => self.change_direct_names(added, removed),
            CertificatesChange::RenewalWanted(id) => self.request_renewal(*id),
            CertificatesChange::WindowLearned { id, generation, window } => {
                self.set_window(*id, *generation, window.as_ref())
            }
            CertificatesChange::Imported(certificate) => self.import_certificate(certificate),
            CertificatesChange::RevocationWanted { id, reason } => self.request_revocation(*id, *reason),
            CertificatesChange::Revoked { id, generation } => {
                let gone = self.tls.issuance.revocations.remove(&(*id, *generation));
                gone.map(|_| None).ok_or(Refusal::NotFound(Object::Certificate(*id)))
            }
        }
    }

    fn change_direct_names(&mut self, added: &[HostName], removed: &[HostName]) -> Applied {
        if added.len().max(removed.len()) > DIRECT_CHANGE_MAX {
            return Err(Refusal::Limit {
                what: "names in one change".into(),
                limit: DIRECT_CHANGE_MAX as u64,
            });
        }
        for name in removed {
            self.name_service.direct_names.remove(name);
        }
        self.name_service.direct_names.extend(added.iter().cloned());
        Ok(None)
    }

    /// Returns whether the name is in a zone of this cluster, so that certificates for it are possible.
    fn is_in_own_zone(&self, name: &HostName) -> bool {
        served_below(self, &validated_name(name)).is_some()
    }

    fn certificate_names(&self, names: &[HostName]) -> Result<Vec<HostName>, Refusal> {
        let mut names = names.to_vec();
        names.sort_unstable();
        names.dedup();
        if names.is_empty() || names.len() > CERTIFICATE_NAMES_MAX {
            return Err(invalid(format!("a certificate has 1 to {CERTIFICATE_NAMES_MAX} names")));
        }
        match names.iter().find(|name| !self.is_in_own_zone(name)) {
            None => Ok(names),
            Some(name) => Err(invalid(format!(
                "{name} lies in no domain of this cluster: `pangolinctl domain create` adds one"
            ))),
        }
    }

    /// Returns the renewal state of the certificate for these names. Creates it if necessary.
    fn renewal_for(&mut self, names: &[HostName]) -> Result<&mut RenewalState, Refusal> {
        let known = self.tls.issuance.renewal_of(names).map(|renewal| renewal.id);
        let id = match known {
            Some(id) => id,
            None => {
                let certificate =
                    self.tls.certificates.values().find(|certificate| certificate.names == names);
                let (id, generation) = match certificate {
                    Some(certificate) => (certificate.id, certificate.generation + 1),
                    None if self.tls.issuance.renewals.len() >= CERTIFICATES_MAX => {
                        return Err(Refusal::Limit {
                            what: "certificates".into(),
                            limit: CERTIFICATES_MAX as u64,
                        });
                    }
                    None => (CertificateId(self.next_number()), 1),
                };
                self.tls.issuance.renewals.insert(id, RenewalState::new(id, names.to_vec(), generation));
                id
            }
        };
        self.tls.issuance.renewals.get_mut(&id).ok_or(Refusal::NotFound(Object::Certificate(id)))
    }

    pub(in crate::state) fn plan_order(
        &mut self,
        names: &[HostName],
        generation: u64,
        directory: &str,
        replaces: bool,
        domains: &[HostName],
    ) -> Applied {
        let names = self.certificate_names(names)?;
        let issuer = self.tls.issuance.issuer(directory).cloned();
        let issuer =
            issuer.ok_or_else(|| invalid(format!("{directory} is not the directory of an issuer")))?;
        let attempt = self.revision;
        let since = self.time;
        let in_force = self.tls.certificates.values().find(|certificate| certificate.names == names);
        let next = in_force.map_or(1, |certificate| certificate.generation + 1);
        let renewal = self.renewal_for(&names)?;
        renewal.generation = renewal.generation.max(next);
        // An order can move to another issuer as long as the current issuer can't have issued the certificate.
        let stays = |order: &&Order| order.directory == directory || order.phase >= Phase::Finalizing;
        if let Some(order) = renewal.order.as_ref().filter(stays) {
            return Err(Refusal::StaleRevision { decided: attempt, current: order.attempt });
        }
        if renewal.generation != generation {
            return Err(invalid(format!(
                "generation {generation} was decided on, but {} is the next one",
                renewal.generation
            )));
        }
        let id = renewal.id;
        if let Some(order) = renewal.order.take() {
            renewal.surplus = renewal.surplus.saturating_add(u32::from(order.phase >= Phase::Ordered));
            renewal.not_before = Timestamp::default();
        }
        renewal.order = Some(Order {
            attempt,
            directory: directory.to_owned(),
            since,
            phase: Phase::Planned,
            replaces,
            key: None,
            csr: Vec::new(),
            url: None,
            expires: None,
            challenges: Vec::new(),
        });
        if !replaces {
            for bucket in buckets(self, Some(id), &names, domains) {
                take(&mut self.tls.issuance.spent, &issuer.rates, directory, bucket, since);
            }
        }
        Ok(Some(Object::Certificate(id)))
    }

    fn advance_order(
        &mut self,
        id: CertificateId,
        generation: u64,
        attempt: Revision,
        step: &OrderStep,
    ) -> Applied {
        let renewal =
            self.tls.issuance.renewals.get_mut(&id).ok_or(Refusal::NotFound(Object::Certificate(id)))?;
        let current = renewal.order.as_ref().map(|order| order.attempt).unwrap_or_default();
        if current != attempt || renewal.generation != generation {
            return Err(Refusal::StaleRevision { decided: attempt, current });
        }
        let Some(order) = &mut renewal.order else {
            return Err(Refusal::StaleRevision { decided: attempt, current });
        };
        let after = |phase: Phase| match order.phase == phase {
            true => Ok(()),
            false => Err(invalid(format!("the order is {}", order.phase.text()))),
        };
        match step {
            OrderStep::KeyReady { key, csr } => {
                after(Phase::Planned)?;
                check_sealed(key)?;
                if csr.is_empty() || csr.len() > DER_MAX {
                    return Err(invalid(format!("a signing request has 1 to {DER_MAX} bytes")));
                }
                (order.key, order.csr) = (Some(key.clone()), csr.clone());
                order.phase = Phase::KeyReady;
            }
            OrderStep::Ordered { url, expires, replaces } => {
                after(Phase::KeyReady)?;
                check_url(url)?;
                (order.url, order.expires, order.replaces) = (Some(url.clone()), *expires, *replaces);
                order.phase = Phase::Ordered;
            }
            OrderStep::TxtPublished(challenges) => {
                after(Phase::Ordered)?;
                check_challenges(&renewal.names, challenges)?;
                order.challenges.clone_from(challenges);
                order.phase = Phase::TxtPublished;
            }
            OrderStep::Triggered => {
                after(Phase::TxtPublished)?;
                order.phase = Phase::Triggered;
            }
            OrderStep::Finalizing => {
                after(Phase::Triggered)?;
                order.phase = Phase::Finalizing;
            }
            OrderStep::Issued { chain, not_before, not_after } => {
                after(Phase::Finalizing)?;
                return self.complete_order(id, chain, *not_before, *not_after);
            }
            OrderStep::Failed { problem, again_at, hold_until, give_up, park } => {
                let again_at = *again_at;
                let hold = *hold_until;
                return self.fail_order(id, problem, again_at, hold, *give_up || *park, *park);
            }
        }
        Ok(None)
    }

    fn complete_order(
        &mut self,
        id: CertificateId,
        chain: &[Vec<u8>],
        not_before: Timestamp,
        not_after: Timestamp,
    ) -> Applied {
        check_chain(chain)?;
        let renewal =
            self.tls.issuance.renewals.get_mut(&id).ok_or(Refusal::NotFound(Object::Certificate(id)))?;
        let names = renewal.names.clone();
        let generation = renewal.generation;
        let Some(Order { key: Some(key), directory, .. }) = renewal.order.take() else {
            return Err(invalid("the order has no key"));
        };
        *renewal =
            RenewalState { surplus: renewal.surplus, ..RenewalState::new(id, names.clone(), generation + 1) };
        let issued = CertificateIssued { names, chain: chain.to_vec(), key, not_before, not_after };
        self.store_certificate(id, generation, &issued);
        self.tls.issuance.sources.insert(id, Source::Issuer(directory));
        Ok(Some(Object::Certificate(id)))
    }

    fn fail_order(
        &mut self,
        id: CertificateId,
        problem: &OrderProblem,
        again_at: Timestamp,
        hold_until: Option<Timestamp>,
        give_up: bool,
        park: bool,
    ) -> Applied {
        let now = self.time;
        let renewal =
            self.tls.issuance.renewals.get_mut(&id).ok_or(Refusal::NotFound(Object::Certificate(id)))?;
        let Some(order) = renewal.order.clone() else {
            return Err(Refusal::NotFound(Object::Certificate(id)));
        };
        let is_long = problem.kind == ProblemKind::RateLimited && self.feature_level >= feature::FIFTH;
        let detail = cut(&problem.detail, if is_long { LIMIT_DETAIL_MAX } else { DETAIL_MAX });
        renewal.failures = renewal.failures.saturating_add(1);
        renewal.not_before = again_at;
        renewal.parked = park;
        renewal.problem = Some(OrderProblem { kind: problem.kind, detail: detail.clone(), at: now });
        if give_up {
            renewal.order = None;
            renewal.surplus = renewal.surplus.saturating_add(u32::from(order.phase >= Phase::Ordered));
            // The certificate might have been issued in spite of the error, so the next one gets a new generation.
            renewal.generation += u64::from(order.phase == Phase::Finalizing);
        }
        // Issuers count only the certificates that they issue. Otherwise, a closed port would use up the limit for all names.
        let names = renewal.names.clone();
        if give_up
            && order.phase < Phase::Finalizing
            && is_direct(self, &names)
            && !self.tls.issuance.sources.contains_key(&id)
            && let (Some(name), Some(rates)) =
                (names.first(), self.tls.issuance.issuer(&order.directory).map(|it| it.rates))
        {
            give_back(&mut self.tls.issuance.spent, &rates, &order.directory, id, name);
        }
        if let Some(until) = hold_until {
            retain(&mut self.tls.issuance.held, |_, hold| hold.until > now);
            self.tls.issuance.held.insert(order.directory.clone(), Hold { until, detail });
        }
        if problem.kind == ProblemKind::Unproved
            && let Some(issuer) = self.tls.issuance.issuer(&order.directory).cloned()
        {
            for challenge in &order.challenges {
                let bucket = Bucket::Failures(challenge.name.clone());
                take(&mut self.tls.issuance.spent, &issuer.rates, &order.directory, bucket, now);
            }
        }
        Ok(None)
    }

    fn request_renewal(&mut self, id: CertificateId) -> Applied {
        if self.tls.issuance.sources.get(&id) == Some(&Source::Imported) {
            return Err(invalid(
                "this certificate was imported: import its successor with `pangolinctl cert import`",
            ));
        }
        let names = match (self.tls.issuance.renewals.get(&id), self.tls.certificates.get(&id)) {
            (Some(renewal), _) => renewal.names.clone(),
            (None, Some(certificate)) => certificate.names.clone(),
            (None, None) => return Err(Refusal::NotFound(Object::Certificate(id))),
        };
        let renewal = self.renewal_for(&names)?;
        renewal.wanted = true;
        renewal.parked = false;
        renewal.failures = 0;
        renewal.not_before = Timestamp::default();
        Ok(Some(Object::Certificate(id)))
    }

    fn set_window(&mut self, id: CertificateId, generation: u64, window: Option<&Window>) -> Applied {
        let not_found = Refusal::NotFound(Object::Certificate(id));
        let certificate = self.tls.certificates.get(&id).filter(|known| known.generation == generation);
        let names = certificate.ok_or(not_found)?.names.clone();
        if let Some(Window { start, end, selected, explanation }) = window {
            if start > end || selected < start || selected > end {
                return Err(invalid("the moment of a renewal lies in its window"));
            }
            check_texts("explanations", explanation.iter())?;
        }
        self.renewal_for(&names)?.window = window.cloned();
        Ok(None)
    }

    fn import_certificate(&mut self, certificate: &CertificateIssued) -> Applied {
        check_chain(&certificate.chain)?;
        check_sealed(&certificate.key)?;
        let names = self.certificate_names(&certificate.names)?;
        let made = self.issue_certificate(&CertificateIssued { names, ..certificate.clone() })?;
        if let Some(Object::Certificate(id)) = &made {
            self.tls.issuance.sources.insert(*id, Source::Imported);
            self.tls.issuance.renewals.remove(id);
        }
        Ok(made)
    }

    fn request_revocation(&mut self, id: CertificateId, reason: u8) -> Applied {
        let certificate = self.tls.certificates.get(&id).ok_or(Refusal::NotFound(Object::Certificate(id)))?;
        let Some(Source::Issuer(directory)) = self.tls.issuance.sources.get(&id) else {
            return Err(invalid("only what a public issuer has issued can be revoked there"));
        };
        // RFC 5280 §5.3.1. The number 7 is not used.
        if reason > 10 || reason == 7 {
            return Err(invalid("a reason for a revocation is a number from 0 to 10, without 7"));
        }
        if self.tls.issuance.revocations.len() >= REVOCATIONS_MAX {
            return Err(Refusal::Limit { what: "revocations".into(), limit: REVOCATIONS_MAX as u64 });
        }
        let leaf = certificate.chain.first().cloned().unwrap_or_default();
        let revocation = Revocation { directory: directory.clone(), certificate: leaf, reason };
        self.tls.issuance.revocations.insert((id, certificate.generation), revocation);
        self.request_renewal(id)
    }

    /// Removes the renewal state and the source of a certificate. Returns whether there was a renewal state.
    pub(super) fn forget_renewal(&mut self, id: CertificateId) -> bool {
        self.tls.issuance.sources.remove(&id);
        self.tls.issuance.renewals.remove(&id).is_some()
    }
}

fn check_chain(chain: &[Vec<u8>]) -> Result<(), Refusal> {
    let sound = |der: &Vec<u8>| !der.is_empty() && der.len() <= DER_MAX;
    if !chain.is_empty() && chain.len() <= CHAIN_MAX && chain.iter().all(sound) {
        return Ok(());
    }
    Err(invalid(format!("a chain has 1 to {CHAIN_MAX} certificates of at most {DER_MAX} bytes")))
}

fn check_challenges(names: &[HostName], challenges: &[Challenge]) -> Result<(), Refusal> {
    for challenge in challenges {
        check_url(&challenge.authorization)?;
        check_url(&challenge.url)?;
        let value = &challenge.value;
        if value.is_empty() || value.len() > 255 || !value.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(invalid("the proof of a name is a text of 1 to 255 bytes"));
        }
        if !names.iter().any(|name| validated_name(name) == challenge.name) {
            return Err(invalid(format!("{} is not among the names of the order", challenge.name)));
        }
    }
    if challenges.len() > names.len() {
        return Err(invalid("there are more proofs than names"));
    }
    Ok(())
}
