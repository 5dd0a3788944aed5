//! Simulated external services for accounts: an identity provider and a mail server. They respond like Keycloak and Postfix.
//! `scripts/night.sh` runs real ones.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use base64::{
    Engine as _,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use jsonwebtoken::{
    Algorithm, EncodingKey, Header, encode, get_current_timestamp,
    jwk::{Jwk, JwkSet},
};
use rustls::{ServerConfig, pki_types::PrivateKeyDer};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader},
    net::TcpListener,
    time::sleep,
};
use tokio_rustls::TlsAcceptor;

use super::TIMEOUT;

pub(crate) const CLIENT: &str = "pangolin";
pub(crate) const SECRET: &str = "s3cret: with ünusual characters";

/// An identity provider with OpenID Connect.
pub(crate) struct IdentityProvider {
    pub(crate) issuer: String,
    /// Its certificate, PEM.
    pub(crate) roots: String,
    state: Arc<Mutex<ProviderState>>,
}

/// What a provider stores, and how it behaves.
pub(crate) struct ProviderState {
    key: EncodingKey,
    /// The claims and the PKCE challenge by code.
    codes: BTreeMap<String, (Value, String)>,
    /// The user of each refresh token. Each works once.
    refresh_tokens: BTreeMap<String, String>,
    /// The claims of each enabled user. Those in `info` are only in the user info.
    pub(crate) users: BTreeMap<String, Value>,
    /// Number of refresh tokens that it has issued.
    pub(crate) issued: usize,
    /// Number of requests with a refresh token that was already used.
    pub(crate) reused: usize,
    /// Whether it responds with status 503.
    pub(crate) is_down: bool,
    /// Whether it processes requests for tokens, but delays the responses.
    pub(crate) delays_tokens: bool,
}

impl ProviderState {
    /// Replaces the signing key, but not its ID.
    pub(crate) fn replace_key(&mut self) {
        self.key = signing_key();
    }
}

fn signing_key() -> EncodingKey {
    EncodingKey::from_ec_der(&rcgen::KeyPair::generate().expect("a key").serialize_der())
}

/// Returns a server for `localhost`, and its certificate. Like `openssl req -x509`, this marks it as an authority.
pub(crate) fn self_signed() -> (TlsAcceptor, String) {
    let private = rcgen::KeyPair::generate().expect("a key");
    let mut certificate = rcgen::CertificateParams::new(vec!["localhost".to_owned()]).expect("names");
    certificate.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let certificate = certificate.self_signed(&private).expect("a certificate");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let private = PrivateKeyDer::Pkcs8(private.serialize_der().into());
    let tls = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], private)
        .expect("a certificate");
    (TlsAcceptor::from(Arc::new(tls)), certificate.pem())
}

impl IdentityProvider {
    pub(crate) async fn start() -> Self {
        let (acceptor, roots) = self_signed();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let issuer =
            format!("https://localhost:{}/realms/lab", listener.local_addr().expect("an address").port());
        let state = Arc::new(Mutex::new(ProviderState {
            key: signing_key(),
            codes: BTreeMap::new(),
            refresh_tokens: BTreeMap::new(),
            users: BTreeMap::new(),
            issued: 0,
            reused: 0,
            is_down: false,
            delays_tokens: false,
        }));
        let server = (acceptor, issuer.clone(), state.clone());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, issuer, state) = server.clone();
                tokio::spawn(async move {
                    let mut stream = acceptor.accept(stream).await.ok()?;
                    let (path, authorization, body) = request(&mut stream).await?;
                    let (status, answer) = state.lock().ok()?.answer(&issuer, &path, &authorization, &body);
                    while path.ends_with("/token") && state.lock().ok()?.delays_tokens {
                        sleep(Duration::from_millis(20)).await;
                    }
                    let head = format!(
                        "HTTP/1.1 {status}\r\ncontent-type: application/json\r\nconnection: close\r\n\r\n"
                    );
                    stream.write_all(format!("{head}{answer}").as_bytes()).await.ok()?;
                    stream.shutdown().await.ok()
                });
            }
        });
        Self { issuer, roots, state }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, ProviderState> {
        self.state.lock().expect("a lock")
    }

    /// A user signs in at the provider. Returns the address to which it redirects the browser.
    pub(crate) fn sign_in(&self, address: &str, user: &Value) -> String {
        let (_, query) = address.split_once('?').expect("a query");
        let query: BTreeMap<String, String> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        assert_eq!((&*query["client_id"], &*query["response_type"]), (CLIENT, "code"), "{query:?}");
        assert!(query["scope"].contains("openid") && query["code_challenge_method"] == "S256", "{query:?}");
        let mut claims = user.clone();
        claims["nonce"] = json!(query["nonce"]);
        let code = format!("code {}", query["nonce"]);
        self.state().codes.insert(code.clone(), (claims, query["code_challenge"].clone()));
        self.state().users.insert(user["sub"].as_str().expect("a subject").to_owned(), user.clone());
        let response = form_urlencoded::Serializer::new(String::new())
            .append_pair("code", &code)
            .append_pair("state", &query["state"])
            .finish();
        format!("{}?{response}", query["redirect_uri"])
    }

    /// Returns the form that the provider sends to end a session.
    pub(crate) fn logout(&self, session: &str) -> String {
        let claims =
            json!({ "sid": session, "events": { "http://schemas.openid.net/event/backchannel-logout": {} } });
        let token = sign(&self.issuer, &self.state().key, claims);
        form_urlencoded::Serializer::new(String::new()).append_pair("logout_token", &token).finish()
    }
}

fn sign(issuer: &str, key: &EncodingKey, mut claims: Value) -> String {
    let now = get_current_timestamp();
    for (name, value) in
        [("iss", json!(issuer)), ("aud", json!(CLIENT)), ("iat", json!(now)), ("exp", json!(now + 300))]
    {
        claims[name] = value;
    }
    let header = Header { kid: Some("first".to_owned()), ..Header::new(Algorithm::ES256) };
    encode(&header, &claims, key).expect("a token")
}

type Response = (&'static str, Value);

impl ProviderState {
    fn answer(&mut self, issuer: &str, path: &str, authorization: &str, body: &str) -> Response {
        let form: BTreeMap<String, String> = form_urlencoded::parse(body.as_bytes()).into_owned().collect();
        match path.trim_start_matches("/realms/lab") {
            _ if self.is_down => ("503 Service Unavailable", json!({})),
            "/.well-known/openid-configuration" => {
                let configuration = json!({
                    "issuer": issuer,
                    "authorization_endpoint": format!("{issuer}/auth"),
                    "token_endpoint": format!("{issuer}/token"),
                    "jwks_uri": format!("{issuer}/certs"),
                    "userinfo_endpoint": format!("{issuer}/userinfo"),
                    "token_endpoint_auth_methods_supported": ["private_key_jwt", "client_secret_basic", "client_secret_post"],
                    "scopes_supported": ["openid", "email", "profile", "groups", "offline_access"],
                });
                ("200 OK", configuration)
            }
            "/certs" => {
                let mut jwk = Jwk::from_encoding_key(&self.key, Algorithm::ES256).expect("a public key");
                jwk.common.key_id = Some("first".to_owned());
                ("200 OK", serde_json::to_value(JwkSet { keys: vec![jwk] }).expect("JSON"))
            }
            "/userinfo" => match self.users.get(authorization.trim_start_matches("Bearer ")) {
                Some(user) if user["info"].is_object() => ("200 OK", user["info"].clone()),
                Some(user) => ("200 OK", user.clone()),
                None => ("401 Unauthorized", json!({})),
            },
            "/token" => self.tokens(issuer, authorization, &form),
            // The access token for the mail server shows what was presented.
            "/mail-token" if form["client_secret"] == SECRET => {
                let token = form.get("refresh_token").unwrap_or(&form["grant_type"]);
                ("200 OK", json!({ "access_token": format!("for {token}"), "token_type": "Bearer" }))
            }
            _ => ("404 Not Found", json!({ "error": "Unable to find matching target resource method" })),
        }
    }

    fn tokens(&mut self, issuer: &str, authorization: &str, form: &BTreeMap<String, String>) -> Response {
        // Both halves are encoded like forms first (RFC 6749 §2.3.1).
        let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let expected = BASE64_STANDARD.encode(format!("{}:{}", encode(CLIENT), encode(SECRET)));
        if authorization != format!("Basic {expected}") {
            return ("401 Unauthorized", json!({ "error": "unauthorized_client" }));
        }
        let claims = match form.get("refresh_token") {
            Some(token) => {
                let user = self.refresh_tokens.remove(token);
                self.reused += usize::from(user.is_none() && token.starts_with("refresh "));
                user.and_then(|user| self.users.get(&user).cloned())
            }
            None => {
                let challenge = BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(&form["code_verifier"]));
                self.codes
                    .remove(&form["code"])
                    .filter(|(_, wanted)| *wanted == challenge)
                    .map(|(claims, _)| claims)
            }
        };
        let Some(claims) = claims else { return ("400 Bad Request", json!({ "error": "invalid_grant" })) };
        self.issued += 1;
        let user = claims["sub"].as_str().expect("a subject").to_owned();
        let token = format!("refresh {}", self.issued);
        self.refresh_tokens.insert(token.clone(), user.clone());
        let id_token = sign(issuer, &self.key, claims);
        (
            "200 OK",
            json!({ "access_token": user, "token_type": "Bearer", "id_token": id_token, "refresh_token": token }),
        )
    }
}

/// Reads a request: its path, the field `Authorization`, and the body.
async fn request(stream: &mut (impl AsyncRead + Unpin)) -> Option<(String, String, String)> {
    let mut reader = BufReader::new(stream);
    let mut path = String::new();
    let mut authorization = String::new();
    let mut length = 0;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).await.ok()?;
        match line.trim_end().split_once(": ") {
            Some((name, value)) if name.eq_ignore_ascii_case("content-length") => {
                length = value.parse().ok()?
            }
            Some((name, value)) if name.eq_ignore_ascii_case("authorization") => {
                authorization = value.to_owned()
            }
            Some(_) => {}
            None if line.trim().is_empty() => break,
            None => path = line.split(' ').nth(1)?.to_owned(),
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).await.ok()?;
    Some((path, authorization, String::from_utf8(body).ok()?))
}

/// A server that accepts and stores mail.
pub(crate) struct MailServer {
    pub(crate) port: u16,
    /// Its certificate for STARTTLS, PEM.
    pub(crate) roots: String,
    /// Whether it refuses connections with a temporary error.
    pub(crate) is_busy: Arc<AtomicBool>,
    received: Arc<Mutex<Vec<String>>>,
}

impl MailServer {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let received = Arc::<Mutex<Vec<String>>>::default();
        let (acceptor, roots) = self_signed();
        let is_busy = Arc::<AtomicBool>::default();
        let server = (acceptor, received.clone(), is_busy.clone());
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let (acceptor, inbox, is_busy) = server.clone();
                tokio::spawn(async move {
                    if is_busy.load(Ordering::Relaxed) {
                        return stream.write_all(b"421 4.3.2 Too busy\r\n").await.ok();
                    }
                    stream.write_all(b"220 mail.test ESMTP Postfix\r\n").await.ok()?;
                    let mut message = receive(&mut stream).await;
                    if message.ends_with("STARTTLS\n") {
                        message = receive(acceptor.accept(stream).await.ok()?).await;
                    }
                    inbox.lock().ok()?.push(message);
                    Some(())
                });
            }
        });
        Self { port, roots, is_busy, received }
    }

    /// Waits for a message to this address.
    pub(crate) async fn message(&self, to: &str) -> String {
        self.message_with(to, "").await
    }

    /// Waits for a message to this address that contains a text.
    pub(crate) async fn message_with(&self, to: &str, text: &str) -> String {
        let end = Instant::now() + TIMEOUT;
        loop {
            let mut received = self.received.lock().expect("a lock").clone();
            received.retain(|message| message.contains(&format!("RCPT TO:<{to}>")) && message.contains(text));
            if let Some(message) = received.pop() {
                return message;
            }
            assert!(Instant::now() < end, "no mail to {to}");
            sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Accepts one message (RFC 5321), or the command `STARTTLS`. Returns everything that the client has sent.
async fn receive(stream: impl AsyncRead + AsyncWrite) -> String {
    let (read, mut write) = tokio::io::split(stream);
    let mut lines = BufReader::new(read).lines();
    let mut all = String::new();
    let mut in_text = false;
    while let Ok(Some(line)) = lines.next_line().await {
        let reply: &[u8] = match line.split(' ').next().unwrap_or_default() {
            "." => b"250 2.0.0 Ok: queued\r\n",
            _ if in_text => b"",
            "EHLO" => {
                b"250-mail.test\r\n250-STARTTLS\r\n250-AUTH XOAUTH2\r\n250-8BITMIME\r\n250 SMTPUTF8\r\n"
            }
            "STARTTLS" => b"220 2.0.0 Ready to start TLS\r\n",
            "AUTH" => b"235 2.7.0 Authentication successful\r\n",
            "RCPT" if line.contains("<gone@") => b"550 5.1.1 User unknown\r\n",
            "RCPT" if line.contains("<full@") => b"452 4.2.2 Mailbox full\r\n",
            "DATA" => b"354 End data with <CR><LF>.<CR><LF>\r\n",
            "QUIT" => b"221 2.0.0 Bye\r\n",
            _ => b"250 2.1.0 Ok\r\n",
        };
        in_text = line == "DATA" || in_text && line != ".";
        let _ = write.write_all(reply).await;
        all.push_str(&line);
        all.push('\n');
        if all.ends_with("\nSTARTTLS\n") {
            break;
        }
    }
    all
}
