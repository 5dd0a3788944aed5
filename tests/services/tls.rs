//! The certificates that `psql` accepts, and the remedies for usual mistakes with Valkey.

use std::process::Command;

use pangolin_chaos::{process::Process, server::find_program};
use pangolin_core::model::{Der, PostgresSpec};
use pangolin_storage::{
    postgres::{self, PostgresConfig},
    valkey::{self, ValkeyConfig},
};
use rcgen::{BasicConstraints, Certificate, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tokio::runtime::Handle;

use super::{
    durable::start_postgres,
    lab::{Valkey, free_port, wait_until_listening},
};

fn parameters(common_name: &str, names: &[&str], is_authority: bool) -> CertificateParams {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let mut parameters = CertificateParams::new(names).expect("names");
    parameters.distinguished_name.push(DnType::CommonName, common_name);
    if is_authority {
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    parameters
}

#[tokio::test]
async fn postgres_is_trusted_only_with_the_certificates_of_the_operator() {
    let Some(mut server) = start_postgres() else { return };
    let [key, authority_key, other_key] = [(); 3].map(|()| KeyPair::generate().expect("a key"));
    let authority = parameters("Authority", &[], true);
    let [root, other] = [&authority_key, &other_key].map(|key| authority.self_signed(key).expect("signed"));
    let issuer = Issuer::from_params(&authority, &authority_key);
    let issued =
        |common_name, names| parameters(common_name, names, false).signed_by(&key, &issuer).expect("signed");
    // As `openssl req -x509` creates it.
    let self_signed = parameters("db", &[], true).self_signed(&key).expect("signed");
    let for_other_name = issued("127.0.0.1", &["db.test"]);
    let with_common_name = issued("127.0.0.1", &[]);
    let has_direct_tls = server.query("SELECT current_setting('server_version_num')::int >= 170000") == ["t"];
    let direct = if has_direct_tls { "" } else { "Postgres 17 or later" };
    // The server's certificate, and for each attempt the options, the trusted certificate and the remedy.
    let cases: [(&Certificate, &[(&str, Option<&Certificate>, &str)]); 3] = [
        (
            &self_signed,
            &[
                ("sslmode=require", Some(&self_signed), ""),
                ("sslmode=verify-full", Some(&self_signed), ""),
                ("sslnegotiation=direct", Some(&self_signed), direct),
                ("sslmode=require", None, "if it is self-signed"),
                ("sslmode=verify-ca", Some(&root), "if it is self-signed"),
                ("sslrootcert=system", None, "if it is self-signed"),
            ],
        ),
        (
            &for_other_name,
            &[
                ("sslmode=verify-ca", Some(&root), ""),
                ("sslmode=verify-full", Some(&root), "sslmode=verify-ca"),
                ("sslmode=require", Some(&root), "sslmode=verify-ca"),
                ("sslmode=verify-ca", Some(&other), "certificate of its authority"),
                ("sslmode=verify-ca", None, "certificate of its authority"),
            ],
        ),
        (
            &with_common_name,
            &[
                ("sslmode=verify-full", Some(&root), ""),
                ("sslmode=verify-full", Some(&other), "its authority"),
            ],
        ),
    ];
    let password = std::fs::read_to_string(server.file("password")).expect("read");
    for (certificate, attempts) in cases {
        server.use_certificate(certificate, &key);
        for (options, root, remedy) in attempts {
            let url = server.url().replace("sslmode=require", options);
            let roots = root.iter().map(|root| Der(root.der().to_vec())).collect();
            let spec = PostgresSpec { url, roots, ..PostgresSpec::default() };
            let config = PostgresConfig::from_spec(&spec, Some(&password)).expect(options);
            let result = postgres::Postgres::new(config, Handle::current()).test(true).await;
            let text = result.as_ref().err().map(ToString::to_string).unwrap_or_default();
            assert!(
                result.is_ok() == remedy.is_empty() && text.contains(remedy),
                "{options}, {remedy:?}: {text}"
            );
        }
    }
}

#[tokio::test]
async fn the_usual_mistakes_with_valkey_have_a_remedy() {
    let Some(server) = Valkey::start_with(&["--tls-auth-clients", "yes"]) else {
        println!("skipped: Valkey is not installed (Debian package redis-server)");
        return;
    };
    let address = free_port();
    let file = server.file("sentinel.conf");
    std::fs::write(&file, format!("bind {}\nport {}\n", address.ip(), address.port())).expect("written");
    let mut command = Command::new(find_program(&["valkey-server", "redis-server"]).expect("a server"));
    command.arg(file).arg("--sentinel");
    let mut sentinel = Process::spawn("sentinel", command, &server.file("sentinel.log")).expect("it starts");
    wait_until_listening(address, &mut sentinel);
    for (url, password, remedy) in [
        (server.url(), Some(server.file("password")), "tls-auth-clients"),
        (format!("valkey://{}", server.address), Some(server.file("password")), "use valkeys://"),
        (format!("valkey://{}", server.address), None, "use valkeys://"),
        (format!("valkey://{address}"), None, "port of Sentinel"),
    ] {
        let config = ValkeyConfig::new(&url, password, server.file("ca.pem")).expect("a configuration");
        let failure = valkey::Valkey::new(config).test().await.expect_err(&url);
        assert!(failure.to_string().contains(remedy), "{url}: {failure}");
    }
}
