//! What common providers send with their default settings, according to their documentation, source code and issue trackers.
//! Each entry has only the fields that matter. `scripts/ci/sign-in-test.sh` runs real providers.

use http::StatusCode;
use serde_json::{Value, json};

use super::{
    discovery::Metadata,
    endpoint::read_error,
    request::{parameters, scope_choices},
    *,
};

const ADA: &str = "ada@example.com";

/// `config` is the provider's configuration; `token`, `info` and `access` are the claims in the ID token, user info and access
/// token. `role` is the claim with the value `editors`. `ended` and `wrongSecret` are its errors for a refresh token.
/// `scopes`, `parameters`, `needsTrust` and `secondFactor` are what the cluster must derive.
fn providers() -> [Value; 9] {
    let usual = ["openid", "email", "profile", "groups", "offline_access"];
    let verified = json!({ "email": ADA, "email_verified": true, "groups": ["editors"] });
    let unverified = json!({ "email": ADA, "email_verified": false, "groups": ["editors"] });
    let invalid_grant = json!({ "error": "invalid_grant" });
    let invalid_client = json!({ "error": "invalid_client" });
    let described = |code: &str, text: &str| json!({ "error": code, "error_description": text });
    [
        json!({
            "name": "Google",
            "config": {
                "issuer": "https://accounts.google.com", "scopes_supported": ["openid", "email", "profile"],
                "grant_types_supported": ["authorization_code", "refresh_token"],
            },
            "token": { "email": ADA, "email_verified": true, "hd": "example.com" },
            "ended": [[400, described("invalid_grant", "Token has been expired or revoked.")]],
            "wrongSecret": [401, invalid_client],
            "scopes": "email openid profile", "parameters": "prompt=consent&access_type=offline",
        }),
        json!({
            "name": "Entra ID",
            "config": {
                "issuer": "https://login.microsoftonline.com/7/v2.0",
                "scopes_supported": ["openid", "profile", "email", "offline_access"],
            },
            "token": { "email": ADA, "roles": ["editors"] }, "info": { "email": ADA }, "role": "roles",
            "ended": [
                [400, described("invalid_grant", "AADSTS50057: The user account is disabled.")],
                [400, described("interaction_required", "AADSTS50076")],
            ],
            "wrongSecret": [401, described("invalid_client", "AADSTS7000215")],
            "scopes": "email offline_access openid profile", "needsTrust": true,
        }),
        json!({
            "name": "Okta",
            "config": { "scopes_supported": usual },
            "token": { "email": ADA, "amr": ["pwd", "mfa"] }, "info": verified, "role": "groups",
            "ended": [[400, invalid_grant]], "wrongSecret": [401, invalid_client],
            "scopes": "email groups offline_access openid profile", "secondFactor": true,
        }),
        json!({
            "name": "Keycloak",
            "config": {
                "authorization_endpoint": "https://login.example/realms/lab/protocol/openid-connect/auth",
                "scopes_supported": ["openid", "email", "profile", "roles", "offline_access"],
            },
            "token": { "email": ADA, "email_verified": false },
            "access": { "realm_access": { "roles": ["editors"] } }, "role": "realm_access.roles",
            "ended": [[400, described("invalid_grant", "User disabled")]],
            "wrongSecret": [401, described("unauthorized_client", "Invalid client or Invalid client credentials")],
            "scopes": "email openid profile", "needsTrust": true,
        }),
        json!({
            "name": "Authentik",
            "config": { "scopes_supported": ["openid", "email", "profile"], "grant_types_supported": ["refresh_token"] },
            "token": unverified, "role": "groups",
            "ended": [[400, invalid_grant]], "wrongSecret": [400, invalid_client],
            "scopes": "email openid profile", "needsTrust": true,
        }),
        json!({
            "name": "Authelia",
            "config": { "scopes_supported": usual, "authorization_endpoint": "https://login.example/api/oidc/authorization" },
            "token": { "amr": ["pwd", "otp", "mfa"] }, "info": verified, "role": "groups",
            "ended": [[400, invalid_grant]], "wrongSecret": [401, invalid_client],
            "scopes": "email groups openid profile", "secondFactor": true,
        }),
        json!({
            "name": "Pocket ID",
            "config": {
                "scopes_supported": ["openid", "profile", "email", "groups"], "grant_types_supported": ["refresh_token"],
            },
            "token": { "email": ADA, "email_verified": false, "groups": ["editors"], "amr": ["phr"] }, "role": "groups",
            "ended": [
                [400, { "error": "Refresh token is invalid or expired" }],
                [403, { "error": "User account is disabled" }],
                [403, { "error": "You're not allowed to access this service" }],
            ],
            "wrongSecret": [400, { "error": "Invalid client secret" }],
            "scopes": "email groups openid profile", "needsTrust": true, "secondFactor": true,
        }),
        json!({
            "name": "Dex",
            "config": {
                "scopes_supported": usual, "authorization_endpoint": "https://login.example/auth",
                "jwks_uri": "https://login.example/keys",
            },
            "token": verified, "role": "groups",
            "ended": [[
                400,
                described("invalid_request", "Refresh token is invalid or has already been claimed by another client."),
            ]],
            "wrongSecret": [401, invalid_client],
            "scopes": "email groups openid profile",
        }),
        json!({
            "name": "Zitadel",
            "config": { "scopes_supported": ["openid", "profile", "email", "offline_access"] },
            "token": {}, "role": "urn:zitadel:iam:org:project:roles",
            "info": {
                "email": ADA, "email_verified": true,
                "urn:zitadel:iam:org:project:roles": { "editors": { "1": "example.com" } },
            },
            "ended": [
                [400, described("invalid_request", "Errors.OIDCSession.RefreshTokenInvalid")],
                [400, described("invalid_request", "Errors.User.NotActive")],
            ],
            "wrongSecret": [400, invalid_client],
            "scopes": "email offline_access openid profile urn:zitadel:iam:org:projects:roles",
        }),
    ]
}

/// Returns the fields of `defaults` and `own`.
fn merged(defaults: &Value, own: &Value) -> serde_json::Map<String, Value> {
    [defaults, own].into_iter().filter_map(Value::as_object).flat_map(Clone::clone).collect()
}

fn configured(provider: &Value) -> (Metadata, OidcSettings) {
    let defaults = json!({ "issuer": "https://login.example", "authorization_endpoint": "", "token_endpoint": "", "jwks_uri": "" });
    let metadata: Metadata =
        serde_json::from_value(merged(&defaults, &provider["config"]).into()).expect("a configuration");
    let settings = OidcSettings {
        issuer: metadata.issuer.clone(),
        client_id: "pangolin".to_owned(),
        client_secret: None,
        roots: Vec::new(),
        scopes: BTreeSet::new(),
        role_claims: provider["role"].as_str().map(str::to_owned).into_iter().collect(),

        user_agent: String::new(),
    };
    (metadata, settings)
}

fn query(metadata: &Metadata, settings: &OidcSettings, prompt: Prompt) -> String {
    let pairs =
        parameters(metadata, settings, prompt).into_iter().map(|(name, value)| format!("{name}={value}"));
    pairs.collect::<Vec<_>>().join("&")
}

#[test]
fn each_provider_gets_the_scopes_and_parameters_that_it_needs() {
    for provider in providers() {
        let (metadata, settings) = configured(&provider);
        let name = &provider["name"];
        let best = scope_choices(&metadata, &settings).remove(0);
        assert_eq!(provider["scopes"], Vec::from_iter(best).join(" "), "{name}");
        let expected = provider["parameters"].as_str().unwrap_or_default();
        assert_eq!(query(&metadata, &settings, Prompt::None), expected, "{name}");
        assert!(metadata.can_end_sessions(), "{name}");
    }
}

#[test]
fn each_provider_sends_an_address_and_roles() {
    for provider in providers() {
        let (metadata, settings) = configured(&provider);
        let name = &provider["name"];
        let user = json!({ "iss": metadata.issuer, "sub": "7" });
        let mut claims = Claims::new(merged(&user, &provider["token"])).expect("a subject");
        claims.add_keycloak_roles(merged(&user, &provider["access"]));
        if settings.needs_user_info(&claims) {
            claims.add(merged(&user, &provider["info"])).expect("the same user");
        }
        assert_eq!(claims.email(AddressTrust::All).as_deref(), Ok(ADA), "{name}");
        assert_eq!(claims.email(AddressTrust::Verified).is_err(), provider["needsTrust"] == true, "{name}");
        assert_eq!(claims.has_second_factor(), provider["secondFactor"] == true, "{name}");
        for claim in &settings.role_claims {
            assert_eq!(claims.values(claim), Ok(vec!["editors"]), "{name}");
        }
    }
}

#[test]
fn each_provider_can_end_a_session_but_a_wrong_secret_does_not() {
    let read = |response: &Value| {
        let status = StatusCode::from_bytes(response[0].to_string().as_bytes()).expect("a status");
        read_error(status, response[1].to_string().as_bytes())
    };
    for provider in providers() {
        for response in provider["ended"].as_array().expect("responses") {
            assert!(matches!(read(response), OidcError::Refused(_)), "{response}");
        }
        assert!(matches!(read(&provider["wrongSecret"]), OidcError::Client(_)), "{}", provider["name"]);
    }
}

#[test]
fn providers_get_only_prompts_that_they_support() {
    let [google, entra, okta, ..] = providers();
    for (provider, scope, prompt, expected) in [
        (&google, "a", Prompt::Choose, "prompt=select_account consent&access_type=offline"),
        (&google, "a", Prompt::Login, "prompt=select_account consent&access_type=offline&max_age=0"),
        (&entra, "offline_access", Prompt::Choose, "prompt=select_account"),
        (&entra, "a", Prompt::Login, "prompt=login"),
        (&okta, "a", Prompt::Choose, "prompt=login"),
        (&okta, "offline_access", Prompt::None, "prompt=consent"),
    ] {
        let (metadata, mut settings) = configured(provider);
        settings.scopes.insert(scope.to_owned());
        assert_eq!(query(&metadata, &settings, prompt), expected);
        assert!(scope_choices(&metadata, &settings).iter().all(|scopes| scopes.contains(scope)));
    }
}
