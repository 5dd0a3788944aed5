//! The permission case of every route: the response to the key of an organisation that owns nothing in the path.

use http::{Method, StatusCode};
use pangolin_wire::endpoints::Declaration;
use serde_json::{Value, json};

use crate::{Server, catalog::create_objects};

/// Their paths name an object of another organisation, which is hidden.
const NOT_FOUND: &str = "
    GetOrg GetOrgLimits PutSite GetSites GetSiteByName GetSite PostSite DeleteSite PostSiteSecret PostSiteRegion
    PostSiteLocal PutInvitation PutProvisioningKey GetProvisioningKeys GetProvisioningKey DeleteProvisioningKey
    PutDomain GetDomains GetDomain DeleteDomain PutResource GetResources GetResource PostResource DeleteResource
    PostAnswers PostBalancing PostHeaders PostRedirect PostRedirectRemove PutTarget GetTargets GetTarget PostTarget
    DeleteTarget PostTargetShare GetPorts PutPort PostPort PostPortClose GetOrgUsers GetOrgSignIn PostOrgSignIn
    GetExport GetManifest PutManifest DeleteManifest
    PutRole GetRoles GetRole DeleteRole GetApiKey DeleteApiKey GetAccess PutAccess PostAccess DeleteAccess
    GetAccessExplanation PutAccessKey GetAccessKeys GetAccessKey DeleteAccessKey GetCertificate DeleteCertificate
    PostCertificateRenew PostCertificateRevoke GetSiteSettings PostSiteSettings GetResourceSettings
    PostResourceSettings GetTargetSettings PostTargetSettings";
/// They need more rights, or name a zone of another organisation.
const FORBIDDEN: &str = "
    GetStatus GetSettings GetAutopilot PostAutopilot PostLeave PostDisband PostLeaderTransfer PostUpgrade PutToken
    GetTokens DeleteToken GetProxies PostProxy PostProxyRemove GetNodes GetNode PostNode DeleteNode PostNodePromote
    PutNodeReplacement PostNodeCapacity GetJournal PutNodeService GetBackups PutBackup PostBackupsVerify PostRestore
    PostRestorePreview PostUndo PostUndoPreview
    PostRecoveryKey GetKeyring PostKeyringRotate PostKeyringRetire PostKeyringEscrow PostReplaceAuthority PutOrg
    PostOrg DeleteOrg PostOrgLimits PutUser GetUsers GetUser PostUser DeleteUser PutUserLink PutAdministratorLink
    GetUserSessions DeleteUserSessions DeleteSecondFactor PostOrgUser DeleteOrgUser GetIdentityProviders
    PutIdentityProvider DeleteIdentityProvider GetMailServer PutMailServer DeleteMailServer PostMailTest GetRecords
    GetZoneFile GetZoneCheck PostZoneImport PostSecondary PutSigning DeleteSigning PutRollover PostRollover
    GetRegions PostRegion GetTransferKeys PutTransferKey DeleteTransferKey GetIssuers PutIssuer DeleteIssuer
    PostIssuerAccountKey GetPostgres PutPostgres DeletePostgres GetValkey PutValkey DeleteValkey
    PostUserSuspend PostUserResume DeleteUserCredential PutUserToken GetAccountLinks DeleteAccountLink";
/// Every key can call them. Their own tests check that they are limited to its scope.
const ALLOWED: &str = "
    GetHealth GetOpenApi GetInternalIssuer GetWhy GetEvents GetOrgs PutApiKey GetApiKeys PutRecord PostRecordRemove
    GetZones GetDnsAnswer GetCertificates PutCertificate";

/// Creates an organisation with objects, and returns the values for the parameters of paths.
async fn other_org(server: &Server) -> Value {
    let objects = create_objects(server, "other").await;
    let operator = server.operator();
    let create = async |path: &str, body: Value| operator.put::<_, Value>(path, &body).await.expect(path);
    let access = format!("/resource/{}/access", objects.resource.resource_id);
    create(&access, json!({"pin": "123456"})).await;
    let link = create(&format!("{access}-key"), json!({"kind": "link"})).await;
    let key = create("/api-key", json!({"name": "key", "scope": {"org": "other"}})).await;
    json!({
        "orgId": objects.org,
        "niceId": objects.site.site.nice_id,
        "siteId": objects.site.site.site_id,
        "domainId": objects.domain.domain_id,
        "zone": objects.domain.base_domain,
        "resourceId": objects.resource.resource_id,
        "targetId": objects.target.target_id,
        "accessKeyId": link["accessKeyId"],
        "apiKeyId": key["apiKeyId"],
        "roleId": create("/org/other/role", json!({"name": "staff"})).await["roleId"],
        "provisioningKeyId": create("/org/other/provisioning-key", json!({"name": "key"})).await["provisioningKeyId"],
    })
}

#[tokio::test]
async fn every_route_rejects_the_key_of_another_org_as_listed() {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    let values = other_org(&server).await;
    let key = json!({"name": "key", "scope": {"org": "lab"}});
    let key: Value = server.operator().put("/api-key", &key).await.expect("a key");
    let bearer = format!("Bearer {}", key["key"].as_str().expect("the key"));
    let before = server.cluster.state().revision();
    for route @ Declaration { name, method, .. } in server.api.routes() {
        let path = route.parameter_names().fold(route.path.to_owned(), |path, name| {
            let value = values.get(name).map_or_else(|| "1".to_owned(), Value::to_string);
            path.replace(&format!("{{{name}}}"), value.trim_matches('"'))
        });
        let is_in = |list: &str| list.split_whitespace().any(|listed| listed == *name);
        let expected = match [NOT_FOUND, FORBIDDEN, ALLOWED].map(is_in) {
            [true, false, false] => &[StatusCode::NOT_FOUND][..],
            [false, true, false] => &[StatusCode::FORBIDDEN],
            [false, false, true] => &[StatusCode::OK, StatusCode::BAD_REQUEST],
            _ => panic!("{name} has no permission case: add it to exactly one list in this file"),
        };
        let response = server.send_as_client(&[("authorization", &bearer)], method.clone(), &path, "").await;
        assert!(expected.contains(&response.status), "{method} {path}: {}", response.body);
        // The object exists, so the permission is the cause of the 404.
        if is_in(NOT_FOUND)
            && method == Method::GET
            && route.parameter_names().all(|name| values.get(name).is_some())
        {
            assert_ne!(server.send(Method::GET, &path, "").await.status, StatusCode::NOT_FOUND, "{path}");
        }
    }
    assert_eq!(server.cluster.state().revision(), before, "nothing was proposed");
}
