//! DNS records, zones, transfers and signing.

use pangolin_core::{DnsName, HostName, model::dns::ZONE_FILE_MAX};

use super::{
    DnsQuery, OffsetQuery, StopSigningQuery, ZoneCheckQuery, declaration::endpoints, parameter::query,
};
use crate::{
    AddRecord, ConnectDnsProvider, CreateTransferKey, DnsProviderChanges, DnsProviderList, DnsReply,
    DomainStatusList, EndRollover, ImportRecords, ImportedRecords, NearestNode, NewTransferKey, RecordSet,
    RecordSetList, RegionRuleList, RemoveRecord, ReplaceRecords, ResumeDnsProvider, SetNearestNode,
    SetRegion, SetSecondary, TransferKeyList, Zone, ZoneCheck, ZoneFile, ZoneList,
};

/// JSON needs more bytes than the zone file, for example for quotation marks and line ends.
const IMPORT_BODY_MAX: usize = 2 * ZONE_FILE_MAX;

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
    /// Continue a paused connection, or take the records from another cluster.
    PostDnsProviderResume(zone: HostName) = POST "/dns/zone/{zone}/provider/resume"
        { permission: Administrator, body: ResumeDnsProvider, response: 200 DnsProviderChanges, recent_sign_in: true }
    /// Delete the connection and its token. The provider keeps the addresses of all data nodes.
    DeleteDnsProvider(zone: HostName) = DELETE "/dns/zone/{zone}/provider"
        { permission: Administrator, response: 200 () }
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
    /// Start signing a zone with DNSSEC.
    PutSigning(zone: HostName) = PUT "/dns/zone/{zone}/signing" { permission: Owner, response: 201 Option<Zone> }
    /// Stop signing a zone, if its parent has no DS record for it.
    DeleteSigning(zone: HostName) = DELETE "/dns/zone/{zone}/signing"
        { permission: Owner, query: StopSigningQuery, response: 200 () }
    /// Start replacing the key of a signed zone.
    PutRollover(zone: HostName) = PUT "/dns/zone/{zone}/rollover" { permission: Owner, response: 201 Option<Zone> }
    /// Finish or cancel the replacement of a zone's key.
    PostRollover(zone: HostName) = POST "/dns/zone/{zone}/rollover"
        { permission: Owner, body: EndRollover, response: 200 Option<Zone> }
    /// Get the answer of this node to a DNS query.
    GetDnsAnswer = GET "/dns/query" { permission: AnyKey, query: DnsQuery, response: 200 DnsReply }
    /// List the regions of client networks.
    GetRegions = GET "/dns/regions" { permission: Administrator, query: OffsetQuery, response: 200 RegionRuleList }
    /// Set or remove the region of a client network.
    PostRegion = POST "/dns/region"
        { permission: Administrator, body: SetRegion, response: 200 (), has_deadline: true }
    /// Get whether visitors reach the nearest node.
    GetNearestNode = GET "/dns/nearest" { permission: Administrator, response: 200 NearestNode }
    /// Set whether visitors reach the nearest node.
    PostNearestNode = POST "/dns/nearest"
        { permission: Administrator, body: SetNearestNode, response: 200 NearestNode, has_deadline: true }
    /// List the keys for zone transfers.
    GetTransferKeys = GET "/dns/transfer-keys"
        { permission: Administrator, query: OffsetQuery, response: 200 TransferKeyList }
    /// Create a key for zone transfers.
    PutTransferKey = PUT "/dns/transfer-key"
        { permission: Administrator, body: CreateTransferKey, response: 201 NewTransferKey, recent_sign_in: true }
    /// Delete a key for zone transfers.
    DeleteTransferKey(name: HostName) = DELETE "/dns/transfer-key/{name}"
        { permission: Administrator, response: 200 () }
}
