//! The ACME client, with one method for each request. All methods can be repeated; see their comments for the effect.

use std::sync::Arc;

use http::Method;
use pangolin_http::HttpsClient;
use parking_lot::Mutex;
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::{Value, json};
use tokio::sync::OnceCell;
use zeroize::Zeroizing;

use crate::{
    answer::{self, Authorization, Directory, RenewalInfo, Submitted},
    error::{AcmeError, ProblemDocument},
    jws::{AccountKey, base64},
    transport::{Response, exchange},
};

/// Maximum number of attempts if a nonce is rejected. Authorities can reject valid nonces (RFC 8555 §6.5). Pebble
/// rejects half of them: then one request in 4000 needs more attempts.
const NONCE_ATTEMPTS: usize = 12;
/// Maximum number of stored nonces.
const NONCES_MAX: usize = 8;

/// An account at an authority.
#[derive(Debug)]
pub struct Account {
    /// Private key of the account.
    pub key: AccountKey,
    /// URL of the account.
    pub url: String,
}

/// An external account that the authority requires (external account binding).
#[derive(Clone)]
pub struct External {
    /// ID of the key.
    pub key_id: String,
    /// MAC key that proves the ownership of the external account.
    pub key: Zeroizing<Vec<u8>>,
}

impl std::fmt::Debug for External {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "External({})", self.key_id)
    }
}

/// A new order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewOrder {
    /// Names of the certificate.
    pub names: Vec<String>,
    /// Certificate profile.
    pub profile: Option<String>,
    /// ID of the replaced certificate, from [`AcmeClient::certificate_id`].
    pub replaces: Option<String>,
}

/// A client for one ACME directory. Cheap to share.
pub struct AcmeClient {
    url: String,
    https: HttpsClient,
    directory: OnceCell<Arc<Directory>>,
    nonces: Mutex<Vec<String>>,
}

impl std::fmt::Debug for AcmeClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AcmeClient({})", self.url)
    }
}

impl AcmeClient {
    /// Creates a client. It requests the directory on first use, without a fragment (`#…`) in the URL (RFC 3986 §3.5).
    /// `roots` are additional trusted CA certificates in DER. `user_agent` identifies the client (RFC 8555 §6.1).
    ///
    /// # Errors
    /// A CA certificate is invalid, or there is none.
    pub fn new(directory: &str, roots: &[Vec<u8>], user_agent: &str) -> Result<Self, AcmeError> {
        Ok(Self {
            url: directory.split('#').next().unwrap_or_default().to_owned(),
            https: HttpsClient::new(roots, user_agent.to_owned())?,
            directory: OnceCell::new(),
            nonces: Mutex::default(),
        })
    }

    /// Returns the directory of the authority.
    ///
    /// # Errors
    /// See [`AcmeError`].
    pub async fn directory(&self) -> Result<Arc<Directory>, AcmeError> {
        let asked = async {
            let response = exchange(&self.https, Method::GET, &self.url, None).await?;
            let directory = serde_json::from_value(self.json(&response)?);
            directory
                .map(Arc::new)
                .map_err(|error| self.invalid_response(format!("invalid ACME directory: {error}")))
        };
        self.directory.get_or_try_init(|| asked).await.cloned()
    }

    /// Registers an account, or finds the existing account of the key. Returns its URL.
    ///
    /// # Errors
    /// See [`AcmeError`].
    pub async fn register(
        &self,
        key: &AccountKey,
        contacts: &[String],
        external: Option<&External>,
    ) -> Result<String, AcmeError> {
        let directory = self.directory().await?;
        let mut payload = json!({ "termsOfServiceAgreed": true });
        if !contacts.is_empty() {
            payload["contact"] = json!(contacts);
        }
        if let Some(External { key_id, key: secret }) = external {
            payload["externalAccountBinding"] =
                key.external_account_binding(key_id, secret, &directory.new_account);
        }
        let response = self.post(key, None, &directory.new_account, Some(&payload)).await?;
        self.location(&response)
    }

    /// Changes the key of an account (RFC 8555 §7.3.5). Does nothing if the account has the new key already.
    ///
    /// # Errors
    /// See [`AcmeError`].
    pub async fn change_key(&self, account: &Account, next: &AccountKey) -> Result<(), AcmeError> {
        if self.find_account(next).await?.is_some_and(|url| url == account.url) {
            return Ok(());
        }
        let directory = self.directory().await?;
        let refused = || ProblemDocument {
            status: 0,
            kind: String::new(),
            detail: format!("{} does not support changing account keys", self.url),
            retry_after: None,
        };
        let url = directory.key_change.as_ref().ok_or_else(refused)?;
        let payload = next.key_change_request(&account.url, &account.key, url)?;
        self.post_with_account(account, url, Some(&payload)).await.map(|_| ())
    }

    /// Returns the URL of the key's account, if there is one (RFC 8555 §7.3.1).
    async fn find_account(&self, key: &AccountKey) -> Result<Option<String>, AcmeError> {
        let directory = self.directory().await?;
        let payload = json!({ "onlyReturnExisting": true });
        match self.post(key, None, &directory.new_account, Some(&payload)).await {
            Ok(response) => self.location(&response).map(Some),
            Err(AcmeError::Refused(problem)) if problem.is("accountDoesNotExist") => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Creates an order. If repeated, creates another one, unless the authority returns the pending order. Returns an
    /// error if the directory lists profiles, but not the requested one.
    ///
    /// # Errors
    /// See [`AcmeError`].
    pub async fn new_order(&self, account: &Account, order: &NewOrder) -> Result<Submitted, AcmeError> {
        let directory = self.directory().await?;
        if let Some(problem) = order.profile.as_deref().and_then(|name| directory.check_profile(name)) {
            return Err(problem.into());
        }
        let identifiers: Vec<Value> =
            order.names.iter().map(|name| json!({ "type": "dns", "value": name })).collect();
        let mut payload = json!({ "identifiers": identifiers });
        if let Some(profile) = &order.profile {
            payload["profile"] = json!(profile);
        }
        if let Some(replaces) = &order.replaces {
            payload["replaces"] = json!(replaces);
        }
        let response = self.post_with_account(account, &directory.new_order, Some(&payload)).await?;
        let url = self.location(&response)?;
        self.read_order(&url, &response)
    }

    /// Returns the current state of an order.
    ///
    /// # Errors
    /// See [`AcmeError`].
    pub async fn order(&self, account: &Account, url: &str) -> Result<Submitted, AcmeError> {
        let response = self.post_with_account(account, url, None).await?;
        self.read_order(url, &response)
    }

    /// Returns the current state of an authorization.
    ///
    /// # Errors
    /// See [`AcmeError`].
    pub async fn authorization(&self, account: &Account, url: &str) -> Result<Authorization, AcmeError> {
        let response = self.post_with_account(account, url, None).await?;
        answer::parse_authorization(self.json(&response)?, response.retry_after())
            .map_err(|why| self.invalid_response(why))
    }

    /// Asks the authority to validate a challenge. Does nothing if it was already asked: then authorities return
    /// `malformed` or a conflict.
    ///
    /// # Errors
    /// See [`AcmeError`].
    pub async fn trigger(&self, account: &Account, challenge: &str) -> Result<(), AcmeError> {
        match self.post_with_account(account, challenge, Some(&json!({}))).await {
            Err(AcmeError::Refused(problem)) if problem.is("malformed") && problem.status == 400 => Ok(()),
            Err(AcmeError::Refused(problem)) if problem.status == 409 => Ok(()),
            other => other.map(|_| ()),
        }
    }

    /// Finalizes an order. If it is being issued already, returns its current state.
    ///
    /// # Errors
    /// See [`AcmeError`].
    pub async fn finalize(
        &self,
        account: &Account,
        order: &Submitted,
        csr: &[u8],
    ) -> Result<Submitted, AcmeError> {
        match self.post_with_account(account, &order.finalize, Some(&json!({ "csr": base64(csr) }))).await {
            Ok(response) => self.read_order(&order.url, &response),
            Err(AcmeError::Refused(problem)) if problem.is("orderNotReady") => {
                self.order(account, &order.url).await
            }
            Err(error) => Err(error),
        }
    }

    /// Downloads a certificate chain in DER, starting with the leaf.
    ///
    /// # Errors
    /// See [`AcmeError`].
    pub async fn certificate(&self, account: &Account, url: &str) -> Result<Vec<Vec<u8>>, AcmeError> {
        let response = self.post_with_account(account, url, None).await?;
        let chain: Result<Vec<Vec<u8>>, _> =
            CertificateDer::pem_slice_iter(&response.body).map(|der| der.map(|der| der.to_vec())).collect();
        match chain {
            Ok(chain) if !chain.is_empty() => Ok(chain),
            Ok(_) => Err(self.invalid_response("a chain without certificates".to_owned())),
            Err(error) => Err(self.invalid_response(format!("a chain that is not valid PEM: {error}"))),
        }
    }

    /// Revokes a certificate for a reason (RFC 5280 §5.3.1). Does nothing if it is revoked already.
    ///
    /// # Errors
    /// See [`AcmeError`].
    pub async fn revoke(&self, account: &Account, certificate: &[u8], reason: u8) -> Result<(), AcmeError> {
        let directory = self.directory().await?;
        let url = directory
            .revoke_cert
            .as_ref()
            .ok_or_else(|| self.invalid_response("it does not support revocation".to_owned()))?;
        let payload = json!({ "certificate": base64(certificate), "reason": reason });
        match self.post_with_account(account, url, Some(&payload)).await {
            Err(AcmeError::Refused(problem)) if problem.is("alreadyRevoked") => Ok(()),
            other => other.map(|_| ()),
        }
    }

    /// Returns when to renew a certificate, or `None` if the authority does not support this. The certificate is
    /// identified by the key identifier of its authority and its serial number (RFC 9773 §4.1).
    ///
    /// # Errors
    /// See [`AcmeError`].
    pub async fn renewal_info(&self, key_id: &[u8], serial: &[u8]) -> Result<Option<RenewalInfo>, AcmeError> {
        let directory = self.directory().await?;
        let Some(url) = &directory.renewal_info else { return Ok(None) };
        let url = format!("{}/{}", url.trim_end_matches('/'), Self::certificate_id(key_id, serial));
        let response = exchange(&self.https, Method::GET, &url, None).await?;
        let info = answer::parse_renewal_info(&self.json(&response)?, response.retry_after());
        info.map(Some).map_err(|why| self.invalid_response(why))
    }

    /// Returns the ID of a certificate (RFC 9773 §4.1).
    #[must_use]
    pub fn certificate_id(key_id: &[u8], serial: &[u8]) -> String {
        format!("{}.{}", base64(key_id), base64(serial))
    }

    async fn post_with_account(
        &self,
        account: &Account,
        url: &str,
        payload: Option<&Value>,
    ) -> Result<Response, AcmeError> {
        self.post(&account.key, Some(&account.url), url, payload).await
    }

    /// Sends a signed request. Repeats it with a new nonce if the nonce is rejected.
    async fn post(
        &self,
        key: &AccountKey,
        account: Option<&str>,
        url: &str,
        payload: Option<&Value>,
    ) -> Result<Response, AcmeError> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let nonce = self.nonce().await?;
            let body = key.sign(account, &nonce, url, payload)?;
            let response = exchange(&self.https, Method::POST, url, Some(body)).await?;
            self.keep_nonce(&response);
            if response.status < 400 {
                return Ok(response);
            }
            let problem = self.problem(&response);
            if !problem.is("badNonce") || attempts >= NONCE_ATTEMPTS {
                return Err(problem.into());
            }
        }
    }

    async fn nonce(&self) -> Result<String, AcmeError> {
        let kept = self.nonces.lock().pop();
        if let Some(nonce) = kept {
            return Ok(nonce);
        }
        let directory = self.directory().await?;
        let response = exchange(&self.https, Method::HEAD, &directory.new_nonce, None).await?;
        let nonce = response.header("replay-nonce").map(str::to_owned);
        nonce.ok_or_else(|| self.invalid_response(format!("status {} without a nonce", response.status)))
    }

    fn keep_nonce(&self, response: &Response) {
        if let Some(nonce) = response.header("replay-nonce") {
            let mut nonces = self.nonces.lock();
            nonces.push(nonce.to_owned());
            // Remove the oldest one, because it expires first.
            if nonces.len() > NONCES_MAX {
                nonces.remove(0);
            }
        }
    }

    fn problem(&self, response: &Response) -> ProblemDocument {
        let value = serde_json::from_slice(&response.body).unwrap_or(Value::Null);
        answer::parse_problem(response.status, &value, response.retry_after())
    }

    fn json(&self, response: &Response) -> Result<Value, AcmeError> {
        if response.status >= 400 {
            return Err(self.problem(response).into());
        }
        serde_json::from_slice(&response.body)
            .map_err(|error| self.invalid_response(format!("invalid JSON: {error}")))
    }

    fn read_order(&self, url: &str, response: &Response) -> Result<Submitted, AcmeError> {
        answer::parse_order(url, self.json(response)?, response.retry_after())
            .map_err(|why| self.invalid_response(why))
    }

    fn location(&self, response: &Response) -> Result<String, AcmeError> {
        let location = response.header("location").map(str::to_owned);
        location.ok_or_else(|| self.invalid_response("a response without a Location header".to_owned()))
    }

    fn invalid_response(&self, reason: String) -> AcmeError {
        AcmeError::Foreign { host: self.url.clone(), reason }
    }
}
