//! DNS records, zones, transfers and signing.

mod providers;
mod regions;
mod transfers;
mod zones;

use std::{net::IpAddr, time::Duration};

use pangolin_core::{
    DnsName, HostName,
    model::{cluster::rollover::KeptKey, dns::ZONE_FILE_MAX},
    values::typed::host_name,
};

pub use self::transfers::TransferKeyName;
use super::{
    DnsQuery, OffsetQuery, StopSigningQuery, ZoneCheckQuery, declaration::endpoints, parameter::query,
};
use crate::{
    AddRecord, ConnectDnsProvider, CreateTransferKey, DnsProviderChanges, DnsProviderList, DnsReply,
    DomainStatusList, EndRollover, ImportRecords, ImportedRecords, NearestNode, NewTransferKey, RecordSet,
    RecordSetList, RegionRule, RegionRuleList, RemoveRecord, ReplaceRecords, ResumeDnsProvider,
    SetNearestNode, SetRegion, SetSecondary, TransferKeyList, Zone, ZoneCheck, ZoneFile, ZoneList,
    operations::{Ask, Field, Form, Need},
};

/// JSON needs more bytes than the zone file, for example for quotation marks and line ends.
const IMPORT_BODY_MAX: usize = 2 * ZONE_FILE_MAX;
/// Time for a check of the parent zone. It queries several servers, some of which might not respond.
pub const PARENT_CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for the tests of a provider from all nodes, the trial, and the first write.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(150);

query! {
    /// Selects domains.
    #[derive(Default)]
    DomainStatusQuery {
        /// Most entries on the page: 1 to 1000, and 1000 by default.
        "limit" limit: Option<u64>,
        /// Number of entries to skip.
        "offset" offset: Option<u64>,
        /// Only domains whose name or organisation contains this text.
        "search" search: Option<String>,
        /// Only the domain with this name.
        "name" name: Option<HostName>,
    }

    /// Selects record sets.
    RecordSearchQuery {
        /// Only record sets of this domain, or of names below it.
        "domain" domain: HostName,
        /// Most entries on the page: 1 to 1000, and 1000 by default.
        "limit" limit: Option<u64>,
        /// Number of entries to skip.
        "offset" offset: Option<u64>,
        /// Only record sets with this type, or with this text in their name or in a value.
        "search" search: Option<String>,
        /// Only record sets with this name.
        "name" name: Option<DnsName>,
    }
}

endpoints! {
    /// List the zones whose records the leader keeps at their DNS provider.
    GetDnsProviders = GET "/dns/providers" { permission: Administrator, response: 200 DnsProviderList }

    /// Connect the DNS provider of a zone without a delegation, or replace all settings of the connection.
    PutDnsProvider(zone: HostName) = PUT "/dns/zone/{zone}/provider" {
        permission: Administrator, body: ConnectDnsProvider, response: 200 DnsProviderChanges, secret_body: true,
        recent_sign_in: true
    }
    => "dns provider connect"
        .about("Connect the provider of a zone, or change some settings of the connection")
        .fields(providers::connection_fields())
        .fields(providers::start_fields())
        .completes(providers::keep_omitted_settings)
        .slow(PROVIDER_TIMEOUT)
        .form("/dns/{zone}/provider/connect", || providers::start_form("Connect"));

    /// Continue a paused connection, or take the records from another cluster.
    PostDnsProviderResume(zone: HostName) = POST "/dns/zone/{zone}/provider/resume"
        { permission: Administrator, body: ResumeDnsProvider, response: 200 DnsProviderChanges, recent_sign_in: true }
    => "dns provider resume"
        .about("Try the provider again, continue after a restore, or take the records from another cluster")
        .fields([providers::zone()])
        .fields(providers::start_fields())
        .slow(PROVIDER_TIMEOUT)
        .form("/dns/{zone}/provider/resume", || {
            providers::start_form("Resume")
                .warning("Visitors then come to this cluster. Another cluster that writes these records stops doing so.")
        });

    /// Delete the connection and its token. The provider keeps the addresses of all data nodes.
    DeleteDnsProvider(zone: HostName) = DELETE "/dns/zone/{zone}/provider"
        { permission: Administrator, response: 200 () }
    => "dns provider disconnect"
        .fields([providers::zone()])
        .asks(Ask::ToDelete, "disconnect the provider, so the records of {zone} will no longer follow the nodes")
        .slow(PROVIDER_TIMEOUT);

    /// Add a record.
    PutRecord = PUT "/dns/record"
        { permission: AnyKey, body: AddRecord, response: 201 Option<RecordSet>, has_deadline: true }

    /// Replace all records of a name and type at once.
    PostRecord = POST "/dns/record"
        { permission: AnyKey, body: ReplaceRecords, response: 200 (), has_deadline: true }

    /// Delete a record, or all records of a name and type.
    PostRecordRemove = POST "/dns/record/remove"
        { permission: AnyKey, body: RemoveRecord, response: 200 (), has_deadline: true }

    /// List the zones.
    GetZones = GET "/dns/zones" { permission: AnyKey, query: OffsetQuery, response: 200 ZoneList }
    => "dns zones" of Zone.about("List the zones that the cluster serves").lists(|list| list.zones);

    /// List the domains and the zone of the cluster, with their delegations.
    ///
    /// Unlike the list of zones, it also contains the domains within a zone.
    GetDomainStatus = GET "/dns/domains" { permission: AnyKey, query: DomainStatusQuery, response: 200 DomainStatusList }

    /// Search the records that were added to a domain.
    GetRecordSearch = GET "/dns/records" { permission: AnyKey, query: RecordSearchQuery, response: 200 RecordSetList }

    /// List the records that were added to a zone.
    GetRecords(zone: HostName) = GET "/dns/zone/{zone}/records"
        { permission: Owner, query: OffsetQuery, response: 200 RecordSetList }

    /// Get a zone as a zone file.
    GetZoneFile(zone: HostName) = GET "/dns/zone/{zone}/file" { permission: Owner, response: 200 ZoneFile }

    /// Check the delegation of a zone.
    GetZoneCheck(zone: HostName) = GET "/dns/zone/{zone}/check"
        { permission: Owner, query: ZoneCheckQuery, response: 200 ZoneCheck }

    /// Import a zone file.
    PostZoneImport(zone: HostName) = POST "/dns/zone/{zone}/import"
        { permission: Owner, body: ImportRecords, response: 200 ImportedRecords, body_max: IMPORT_BODY_MAX }

    /// Allow a secondary server to transfer a zone, or stop allowing it.
    PostSecondary(zone: HostName) = POST "/dns/zone/{zone}/secondary"
        { permission: Administrator, body: SetSecondary, response: 200 (), recent_sign_in: true }
    => "dns secondary add" of Zone
        .group("Manage secondary name servers")
        .about("Allow a server to transfer a zone, and notify it of changes")
        .fields([transfers::address(), transfers::key_of_secondary()])
        .form_for("Add a secondary", "/dns/{zone}/secondaries/new", transfers::add_secondary);
    => "dns secondary remove" of Zone.about("Stop transfers of a zone to a server").fields([transfers::address()]);

    /// Start signing a zone with DNSSEC.
    PutSigning(zone: HostName) = PUT "/dns/zone/{zone}/signing" { permission: Owner, response: 201 Option<Zone> }
    => "dns dnssec enable" of Zone
        .about("Sign a zone, and print the DS record that its parent zone needs")
        .prints(|message, zone| zone.and_then(|zone| zone.delegation_signer).unwrap_or_else(|| message.to_owned()))
        .remark("Add this DS record to the parent zone. Until then, resolvers don't check the signatures.")
        .form_for("Sign", "/dns/{zone}/signing/start", zones::start_signing);

    /// Stop signing a zone, if its parent has no DS record for it.
    DeleteSigning(zone: HostName) = DELETE "/dns/zone/{zone}/signing"
        { permission: Owner, query: StopSigningQuery, response: 200 () }
    => "dns dnssec disable" of Zone
        .about("Stop signing a zone. First delete the DS record in the parent zone, then run this command twice: \
                resolvers might have cached the record")
        .fields(zones::parent_check("dsRemoved", "ds-removed",
            "Use this only if no resolver has the DS record any more. Otherwise, they reject all answers for the zone."))
        .asks(Ask::Always, "stop signing the zone {zone} and delete its key")
        .slow(PARENT_CHECK_TIMEOUT)
        .form_for("Stop signing", "/dns/{zone}/signing/stop", zones::stop_signing);

    /// Start replacing the key of a signed zone.
    PutRollover(zone: HostName) = PUT "/dns/zone/{zone}/rollover" { permission: Owner, response: 201 Option<Zone> }
    => "dns dnssec rollover start" of Zone
        .group("Replace the key of a signed zone")
        .about("Create the next key, sign with both keys, and print the DS record to add to the parent zone")
        .prints(|message, zone| zone.and_then(|zone| zone.next_delegation_signer).unwrap_or_else(|| message.to_owned()))
        .remark("Add this DS record to the parent zone and keep the old one. Then finish the rollover.")
        .form_for("Replace the key", "/dns/{zone}/rollover/start", zones::start_rollover);

    /// Finish or cancel the replacement of a zone's key.
    PostRollover(zone: HostName) = POST "/dns/zone/{zone}/rollover"
        { permission: Owner, body: EndRollover, response: 200 Option<Zone> }
    => "dns dnssec rollover finish" of Zone
        .about("Finish the rollover: delete the old key, if the parent zone has had the new DS record for long enough")
        .fields(zones::parent_check("believed", "ds-entered",
            "Use this only if all resolvers have the new DS record. Otherwise, they reject all answers for the zone."))
        .completes(|values| values["kept"] = "next".into())
        .slow(PARENT_CHECK_TIMEOUT)
        .form_for("Finish", "/dns/{zone}/rollover/finish", |zone| zones::end_rollover(zone, KeptKey::Next));
    => "dns dnssec rollover cancel" of Zone
        .about("Cancel the rollover: delete the next key, if the parent zone still has the old DS record")
        .fields(zones::parent_check("believed", "ds-kept",
            "Use this only if all resolvers have the old DS record. Otherwise, they reject all answers for the zone."))
        .completes(|values| values["kept"] = "current".into())
        .slow(PARENT_CHECK_TIMEOUT)
        .form_for("Cancel", "/dns/{zone}/rollover/cancel", |zone| zones::end_rollover(zone, KeptKey::Current));

    /// Get the answer of this node to a DNS query.
    GetDnsAnswer = GET "/dns/query" { permission: AnyKey, query: DnsQuery, response: 200 DnsReply }
    => "dns query"
        .about("Show what the node that you are connected to answers to a DNS query")
        .fields([
            Field::text("name", "Name to query", "NAME").argument(),
            Field::text("kind", "Record type, such as A or MX", "KIND").argument().need(Need::Optional)
                .if_empty("any one type"),
            Field::text("client", "Answer as if the query came from this address", "ADDRESS").parsed(str::parse::<IpAddr>),
        ])
        .prints(|_, reply| reply_text(reply));

    /// List the regions of client networks.
    GetRegions = GET "/dns/regions" { permission: Administrator, query: OffsetQuery, response: 200 RegionRuleList }
    => "dns region list" of RegionRule
        .group("Assign client networks to regions, for the answer policy \"nearest\"")
        .lists(|list| list.rules);

    /// Set or remove the region of a client network.
    PostRegion = POST "/dns/region"
        { permission: Administrator, body: SetRegion, response: 200 (), has_deadline: true }
    => "dns region set" of RegionRule
        .about("Assign a client network to a region")
        .fields(regions::fields())
        .form("/dns/regions/new", regions::assign);
    => "dns region remove" of RegionRule
        .about("Delete the rule for a client network")
        .with_key()
        .form_for("Remove", "/dns/regions/{network}/remove", regions::remove);

    /// Get whether visitors reach the nearest node.
    GetNearestNode = GET "/dns/nearest" { permission: Administrator, response: 200 NearestNode }

    /// Set whether visitors reach the nearest node.
    PostNearestNode = POST "/dns/nearest"
        { permission: Administrator, body: SetNearestNode, response: 200 NearestNode, has_deadline: true }

    /// List the keys for zone transfers.
    GetTransferKeys = GET "/dns/transfer-keys"
        { permission: Administrator, query: OffsetQuery, response: 200 TransferKeyList }
    => "dns key list" of TransferKeyName
        .group("Manage the keys for zone transfers (TSIG, HMAC-SHA256)")
        .lists(|list| list.keys.into_iter().map(TransferKeyName).collect());

    /// Create a key for zone transfers.
    PutTransferKey = PUT "/dns/transfer-key"
        { permission: Administrator, body: CreateTransferKey, response: 201 NewTransferKey, recent_sign_in: true }
    => "dns key create" of TransferKeyName
        .about("Create a key for zone transfers. Its secret is shown only once")
        .fields([transfers::key_name().hint("The secondary must use the same name.")])
        .prints(|_, key| format!("{}:{}:{}", key.algorithm, key.name, key.secret))
        .form("/dns/transfer-keys/new", || {
            Form::new("Create a transfer key", "Key created")
                .consequence("The next page shows the secret, only once.")
                .button("Create the key")
        });

    /// Delete a key for zone transfers.
    DeleteTransferKey(name: HostName) = DELETE "/dns/transfer-key/{name}"
        { permission: Administrator, response: 200 () }
    => "dns key delete" of TransferKeyName
        .form_for("Remove", "/dns/transfer-keys/{name}/remove", |key| {
            Form::removal(key).consequence("Its secret is deleted. You can remove only a key that no secondary uses.")
        });
}

/// Parses a host name as people type it, or a wildcard.
fn any_name(text: &str) -> Result<HostName, String> {
    text.parse().or_else(|_| host_name(text)).map_err(|error| error.to_string())
}

/// Returns a reply in the style of `dig`.
fn reply_text(reply: DnsReply) -> String {
    let authoritative = if reply.authoritative { ", authoritative" } else { "" };
    let mut lines = vec![format!("; {}{authoritative}", reply.rcode)];
    for (section, records) in
        [("answer", reply.answer), ("authority", reply.authority), ("additional", reply.additional)]
    {
        if !records.is_empty() {
            lines.push(format!("; {section}"));
            lines.extend(records);
        }
    }
    lines.join("\n")
}
