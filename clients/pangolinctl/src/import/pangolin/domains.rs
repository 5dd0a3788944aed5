//! Chooses domains. Pangolin's organisations can share a domain, but here each name has one owner.

use std::collections::BTreeMap;

use pangolin_core::{HostName, Slug, values::typed::check_domain};

pub(super) struct Domains {
    /// The domains of Pangolin that only one organisation uses.
    exclusive: Vec<HostName>,
    /// The chosen domains with their owners.
    pub(super) owners: BTreeMap<HostName, Slug>,
}

impl Domains {
    /// `hosts` are the names of all resources with their owners.
    pub(super) fn new(bases: &[HostName], hosts: &[(&HostName, &Slug)]) -> Self {
        let is_exclusive = |base: &&HostName| {
            let mut owners = hosts.iter().filter(|(host, _)| host.is_within(base)).map(|(_, org)| org);
            let first = owners.next();
            owners.all(|org| Some(org) == first)
        };
        Self { exclusive: bases.iter().filter(is_exclusive).cloned().collect(), owners: BTreeMap::new() }
    }

    /// Makes sure that the organisation has a domain that contains the name.
    pub(super) fn claim(&mut self, host: &HostName, org: &Slug) -> Result<(), String> {
        let base =
            self.exclusive.iter().filter(|base| host.is_within(base)).max_by_key(|base| base.as_str().len());
        let own = host.parent().filter(|_| host.is_wildcard()).unwrap_or_else(|| host.clone());
        let domain = base.cloned().unwrap_or(own);
        check_domain(&domain).map_err(|error| error.to_string())?;
        let overlaps = |other: &HostName| other.is_within(&domain) || domain.is_within(other);
        if let Some((other, owner)) =
            self.owners.iter().find(|(other, owner)| *owner != org && overlaps(other))
        {
            return Err(format!(
                "{host} overlaps with {other} of org {owner}: use another name, or move it there"
            ));
        }
        self.owners.insert(domain, org.clone());
        Ok(())
    }
}
