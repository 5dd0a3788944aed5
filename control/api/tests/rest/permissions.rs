//! Calls every route with every role, as a user and with API keys.

use std::collections::BTreeMap;

use pangolin_wire::{endpoints::Declaration, random_id};
use serde_json::{Value, json};

use crate::{Server, callers::TestCaller, catalog::create_objects};

/// The caller gets the same status as an operator.
const OK: u16 = 0;

/// The statuses for each role, and the routes that have them. All paths name objects of the organisation `lab`. The roles are:
/// administrator and viewer of the cluster, of `lab`, and of another organisation; a plain member of `lab`; and a suspended
/// administrator of the cluster.
const CASES: &[([u16; 8], &str)] = &[
    ([OK, OK, OK, OK, OK, OK, OK, OK], "GetHealth GetOpenApi GetStatusPage"),
    ([OK, OK, OK, OK, OK, OK, OK, 401], "GetCaller"),
    // Their own tests check that they are limited to the rights of the caller.
    (
        [OK, OK, OK, OK, OK, OK, 403, 401],
        "GetBranding GetCatalogue GetInternalIssuer GetWhy GetProblems GetEvents GetOrgs GetApiKeys GetZones GetDnsAnswer GetCertificates
        GetResourceSummaries GetUserSummaries GetRoleSummaries
        GetRequests GetUsage GetUptime GetVisits GetSiteSummaries GetDomainStatus GetRecordSearch GetDeadlines",
    ),
    (
        [OK, 403, OK, 403, OK, 403, 403, 401],
        "PostSignOutEveryone PutApiKey PutRecord PostRecord PostRecordRemove PutCertificate PostDeadline PostDeadlineKeep PostDeadlineRevert",
    ),
    // Objects of other organisations are hidden.
    (
        [OK, OK, OK, OK, 404, 404, 404, 401],
        "GetOrg GetOrgLimits GetSites GetSiteByName GetSite GetSitePaths GetSiteTargets GetConnectors GetInvitations GetPendingMembers
        GetProvisioningKeys GetProvisioningKey GetDomains GetDomain
        GetResourceByName GetSiteDefaults GetResourceRules GetResourceRoles GetResourceUsers GetResourceGuests
        GetResources GetResource GetTargets GetTarget GetPorts GetOrgUsers GetOrgSignIn GetOrgRules GetRoles GetRole GetApiKey GetAccess
        GetOrgBans GetAccessExplanation GetAccessReport GetAdmissions GetAccessKeys GetOrgAccessKeys GetAccessKey GetCertificate GetSiteSettings GetResourceSettings
        GetTargetSettings GetObjectSettings GetDeviceAuthorities GetRestrictions GetOidc GetResourceNetwork
        GetExport GetManifest",
    ),
    (
        [OK, 403, OK, 403, 404, 404, 404, 401],
        "PutSite PostSite DeleteSite PostSiteSecret PostSiteRegion PutInvitation PutProvisioningKey DeleteProvisioningKey
        PutDomain DeleteDomain PutResource PostResource PostResources PostResourceRename PostResourceAliases DeleteResource PostAnswers PostBalancing PostHeaders PostRedirect
        PostMaintenance PostAccessPreview PostOrgRulesPreview GetSiteContainers PostSiteTest GetSetup PostResourceTest PostTargetCertificateTest PutMember DeleteMember DeleteConnector DeleteInvitation
        PutResourceRule PostResourceRule DeleteResourceRule PostResourcePassword PostResourcePin PostResourceBasic
        PostResourceRoles PostResourceRoleAdd PostResourceRoleRemove PostResourceUsers PostResourceUserAdd PostResourceUserRemove
        PostResourceGuests PostResourceGuestAdd PostResourceGuestRemove
        PostRedirectRemove PutTarget PostTarget DeleteTarget PostTargetShare PutPort PostPort PostPortClose PostOrgRules PostOrgSignIn
        PutOrgBan PostOrgBanRemoval PutOrgBanExemption PostOrgBanExemptionRemoval
        PostObjectSettings PostResourceNetwork PutApplication PutPublication GetObjectExport DeleteRestrictions PostSiteHandOver
        DeleteManifest PutRole PostRole DeleteRole DeleteApiKey PutAccess PostAccess DeleteAccess
        PutAccessKey DeleteAccessKey DeleteAdmission DeleteCertificate PostCertificateRenew PostCertificateRevoke PostSiteSettings
        PostResourceSettings PostTargetSettings PutDeviceAuthorities DeleteDeviceAuthorities PutRevokedDevice PostOidc DeleteOidc",
    ),
    ([OK, 403, OK, 403, 404, 403, 403, 401], "PutManifest"),
    ([OK, 403, 403, 403, 404, 404, 404, 401], "PostSiteLocal"),
    // Zones are public, so they are not hidden.
    ([OK, OK, OK, OK, 403, 403, 403, 401], "GetRecords GetZoneFile GetZoneCheck"),
    ([OK, 403, OK, 403, 403, 403, 403, 401], "PostZoneImport PutSigning DeleteSigning PutRollover PostRollover"),
    // Objects of the cluster.
    (
        [OK, OK, 403, 403, 403, 403, 403, 401],
        "GetStatus GetSettings GetAutopilot GetTokens GetProxies GetNodes GetNode GetJournal GetBackups GetKeyring GetUsers
        GetUser GetUserSessions GetIdentityProviders GetMailServer GetRegions GetTransferKeys GetIssuers GetPostgres
        GetUpgradeNotes GetDnsProviders GetNodeConditions GetNodeJournal GetBackupSummaries GetJoinCheck GetNearestNode
        GetValkey GetWhatIf GetCrowdSec GetBlockLists GetHeartbeat GetAlertChannels GetAccountLinks GetDevices GetVpn GetVpnProfiles GetUserDevices GetRequestRetention
        GetBackupBucket GetPaused GetControlAliases GetControlHost GetPackages GetLocationDatabases GetFloatingAddresses
        GetBans GetNodeLoads GetDatabase GetDatabaseCheck GetDatabaseFailover GetOidcKeys",
    ),
    (
        [OK, 403, 403, 403, 403, 403, 403, 401],
        "PostAutopilot PostLeave PostDisband PostLeaderTransfer PostUpgrade PutToken DeleteToken PostProxy PostProxyRemove
        PostNode DeleteNode PostNodePromote PutNodeReplacement PostNodeCapacity PutBackup PostBackupsVerify PostRestore
        PostRestorePreview PostUndo PostUndoPreview PostRecoveryKey PostKeyringRotate PostKeyringRetire PostKeyringEscrow
        PostReplaceAuthority PutOrg PostOrg DeleteOrg PostOrgLimits PutUser PostUser DeleteUser PutUserLink
        PutAdministratorLink DeleteUserSessions DeleteUserSession DeleteSecondFactor PostOrgUser DeleteOrgUser PutIdentityProvider
        DeleteIdentityProvider PutMailServer DeleteMailServer PostMailTest PostSecondary PostRegion PutTransferKey
        DeleteTransferKey PutIssuer DeleteIssuer PostIssuerAccountKey PutPostgres DeletePostgres PutValkey DeleteValkey
        PostBackupExport PutBackupBucket DeleteBackupBucket PostBackupBucketTest
        PutImportedUser PostControlAliases PostControlHost PostControlHostRemove
        PutBan PostBanRemoval PutBanExemption PostBanExemptionRemoval
        PostTimeReset PutDnsProvider PostDnsProviderResume DeleteDnsProvider
        PostBranding PostUserSuspend PostUserResume DeleteUserCredential PutUserToken DeleteAccountLink PutDevice DeleteDevice
        PutVpn DeleteVpn PutVpnProfile PostVpnProfileCompletion PutFloatingAddress PostFloatingMove PostFloatingResume DeleteFloatingAddress PostResume
        PutAlertChannel DeleteAlertChannel PostAlertTest PutCrowdSec DeleteCrowdSec PutBlockList DeleteBlockList PutHeartbeat DeleteHeartbeat PostHeartbeatTest PutLocationUpload PutLocationPart PutLocationDatabase DeleteLocationDatabase
        PostRequestRetention PostNearestNode
        PostDatabaseAdopt PostDatabaseSwitchover PostDatabaseFailover PostDatabasePause PostDatabaseResume PostDatabaseRebuild
        PostDatabaseRelease PostDatabaseSettings PostOidcKeyRotation",
    ),
    ([403, 403, 403, 403, 403, 403, 403, 401], "PutNodeService"),
];

/// The routes that can create credentials, grant access or remove a node, so that a user must have signed in recently.
const RECENT_SIGN_IN: &str = "
    PutLocationDatabase DeleteLocationDatabase
    PostControlHost PostControlHostRemove PostResourceRename PutMember PutFloatingAddress PostOidc PostOidcKeyRotation
    PostBackupExport PutBackupBucket DeleteBackupBucket PostResourceNetwork PostVpnProfileCompletion
    PutImportedUser DeleteRestrictions PostSiteHandOver PutDnsProvider PostDnsProviderResume PostResume
    PutUser PostUser PutUserLink PutAdministratorLink DeleteSecondFactor PostOrgUser PostOrgRules PostOrgSignIn PutRole PostRole PutApiKey
    PutResourceRule PostResourceRule DeleteResourceRule PostResourcePassword PostResourcePin PostResourceBasic
    PostResourceRoles PostResourceRoleAdd PostResourceRoleRemove PostResourceUsers PostResourceUserAdd PostResourceUserRemove
    PostResourceGuests PostResourceGuestAdd PostResourceGuestRemove
    PostTimeReset PutIdentityProvider PutMailServer PutToken PutNodeReplacement PostRestore PostUndo PostRecoveryKey PostKeyringEscrow
    PutPostgres PutValkey PutSite PostSiteSecret PutInvitation PutProvisioningKey PutAccessKey PutAccess PostAccess
    DeleteAccess PostResourceSettings PutManifest PutTransferKey PostSecondary PostProxy PostUserResume PutUserToken
    DeleteUserCredential PutVpn PutVpnProfile PutDevice PutDeviceAuthorities PutAlertChannel PutCrowdSec DeleteCrowdSec PutBlockList DeleteBlockList PutHeartbeat PutApplication PutPublication DeleteNode PostDatabaseAdopt";

fn is_in(list: &str, route: &Declaration) -> bool {
    list.split_whitespace().any(|name| name == route.name)
}

fn statuses(route: &Declaration) -> [u16; 8] {
    match CASES.iter().filter(|(_, names)| is_in(names, route)).collect::<Vec<_>>()[..] {
        [(statuses, _)] => *statuses,
        _ => panic!("{} has no permission case: add it to exactly one list in this file", route.name),
    }
}

/// A cluster with two organisations, and the values for the parameters of paths.
struct Lab {
    server: Server,
    values: BTreeMap<&'static str, Value>,
    /// A site and a resource that no request deletes.
    site: Value,
    resource: String,
}

impl Lab {
    async fn start() -> Self {
        let server = Server::start().await;
        let objects = create_objects(&server, "lab").await;
        server.ok("PUT /org", json!({ "orgId": "other" })).await;
        server
            .ok("PUT /org/lab/resource", json!({ "fullDomain": "home.lab.example.org", "niceId": "home" }))
            .await;
        let resource = format!("/resource/{}", objects.resource.resource_id);
        server.ok(&format!("PUT {resource}/access"), json!({ "signIn": { "members": true } })).await;
        Self { server, values: BTreeMap::new(), site: json!(objects.site.site.site_id), resource }
    }

    /// Creates an object for a parameter.
    async fn create(&self, parameter: &str) -> Value {
        let name = format!("a{}", random_id().to_lowercase());
        let host = format!("{name}.lab.example.org");
        let resource = &self.resource;
        let (path, body) = match parameter {
            "orgId" => return "lab".into(),
            "object" => return format!("site:{}", self.site).into(),
            "database" => return "postgres".into(),
            "address" => return "192.0.2.7".into(),
            "niceId" => return "home".into(),
            "zone" | "host" => return "lab.example.org".into(),
            "siteId" => ("/org/lab/site".to_owned(), json!({ "name": name })),
            "domainId" => ("/org/lab/domain".to_owned(), json!({ "baseDomain": host })),
            "resourceId" => ("/org/lab/resource".to_owned(), json!({ "fullDomain": host })),
            "targetId" => {
                let port = 100 + self.server.cluster.state().revision().index;
                (format!("{resource}/target"), json!({ "siteId": self.site, "ip": "10.0.0.5", "port": port }))
            }
            "accessKeyId" => (format!("{resource}/access-key"), json!({ "kind": "link" })),
            "apiKeyId" => ("/api-key".to_owned(), json!({ "name": name, "scope": { "org": "lab" } })),
            "roleId" => ("/org/lab/role".to_owned(), json!({ "name": name })),
            "provisioningKeyId" => ("/org/lab/provisioning-key".to_owned(), json!({ "name": name })),
            "certificateId" => ("/certificate".to_owned(), json!({ "chain": host, "key": "" })),
            "userId" => ("/user".to_owned(), json!({ "email": format!("{name}@example.com"), "name": name })),
            _ => return "999999".into(),
        };
        self.server.ok(&format!("PUT {path}"), body).await.get(parameter).expect("an ID").clone()
    }

    /// Calls a route without a body. Returns the response, and whether the request has reached the log.
    async fn call(&mut self, caller: &TestCaller, route: &Declaration) -> (u16, Value, bool) {
        let mut line = format!("{} {}", route.method, route.path);
        for name in route.parameter_names() {
            if !self.values.contains_key(name) {
                self.values.insert(name, self.create(name).await);
            }
            line = line.replace(&format!("{{{name}}}"), self.values[name].to_string().trim_matches('"'));
        }
        let before = self.server.cluster.state().revision();
        let response = caller.call(&self.server, &line, Value::Null).await;
        let has_proposed = self.server.cluster.state().revision() != before;
        if has_proposed && response.status.is_success() {
            // The next caller must find the same situation.
            self.values.retain(|name, _| route.parameter_names().all(|own| own != *name));
        }
        (response.status.as_u16(), response.body, has_proposed)
    }

    /// Returns callers with the index of their role in [`CASES`].
    async fn callers(&self) -> Vec<(usize, String, TestCaller)> {
        let server = &self.server;
        let mut roles = vec![json!({ "administrator": true }), json!({ "viewer": true })];
        let mut scopes = vec![json!("cluster")];
        for org in ["lab", "other"] {
            let viewers =
                server.ok(&format!("PUT /org/{org}/role"), json!({ "name": "v", "viewers": true })).await;
            for role in [server.administrators_of(org).await, viewers["roleId"].clone()] {
                roles.push(json!({ "memberships": { org: [role] } }));
            }
            scopes.push(json!({ "org": org }));
        }
        let staff = server.ok("PUT /org/lab/role", json!({ "name": "staff" })).await;
        roles.extend([
            json!({ "memberships": { "lab": [staff["roleId"]] } }),
            json!({ "administrator": true }),
        ]);
        let mut callers = Vec::new();
        for (role, settings) in roles.into_iter().enumerate() {
            let user = server.user(&format!("user{role}"), settings.clone()).await;
            callers.push((role, format!("user {role} {settings}"), server.sign_in(user, 2, 0).await));
            let key = server.key(json!({ "scope": "cluster", "userId": user })).await;
            callers.push((role, format!("key of user {role} {settings}"), key));
            if role == 7 {
                server.change_user(user, json!({ "suspended": true })).await;
            }
        }
        let keys = scopes
            .iter()
            .flat_map(|scope| [false, true].map(|only| json!({ "scope": scope, "readOnly": only })));
        for (role, settings) in keys.enumerate() {
            callers.push((role, format!("key {settings}"), server.key(settings).await));
        }
        callers
    }
}

#[tokio::test]
async fn every_route_answers_every_role_as_listed() {
    let mut lab = Lab::start().await;
    let callers = lab.callers().await;
    let api = lab.server.api.clone();
    for route in api.routes() {
        let statuses = statuses(route);
        let name = route.name;
        let (allowed, body, _) = lab.call(&TestCaller::operator(), route).await;
        let is_hidden =
            |body: &Value| body["message"].as_str().is_some_and(|text| text.starts_with("there is no "));
        assert!(![401, 403].contains(&allowed), "{name}: {body}");
        assert!(!(statuses.contains(&404) && is_hidden(&body)), "the object of {name} must exist: {body}");
        for (role, who, caller) in &callers {
            let (status, body, has_proposed) = lab.call(caller, route).await;
            let expected = statuses[*role];
            assert_eq!(status, if expected == OK { allowed } else { expected }, "{name}, {who}: {body}");
            assert!(expected != 404 || is_hidden(&body), "{name}, {who}: {body}");
            assert!(!has_proposed || (expected == OK && !route.method.is_safe()), "{name}, {who}: a change");
        }
    }
}

#[tokio::test]
async fn every_route_needs_two_factors_and_some_need_a_recent_sign_in() {
    let mut lab = Lab::start().await;
    let server = &lab.server;
    let mut sessions = Vec::new();
    for (name, factors, minutes) in [("ada", 1, 0), ("bob", 2, 16)] {
        let user = server.user(name, json!({ "administrator": true })).await;
        sessions.push(server.sign_in(user, factors, minutes).await);
    }
    let api = server.api.clone();
    for route in api.routes().filter(|route| statuses(route)[0] == OK) {
        let needs_rights = statuses(route)[6] != OK;
        let expected = [
            needs_rights.then_some("needs_second_factor"),
            is_in(RECENT_SIGN_IN, route).then_some("needs_sign_in"),
        ];
        for (session, reason) in sessions.iter().zip(expected) {
            let (status, body, _) = lab.call(session, route).await;
            let refusal = (status == 403).then(|| body["reason"].as_str().unwrap_or_default());
            assert_eq!(refusal, reason, "{}: {body}", route.name);
        }
    }
}
