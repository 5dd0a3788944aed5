//! `pangolinctl cert`: certificates and their issuers.

use std::{path::PathBuf, time::Duration};

use clap::{Args, Subcommand, ValueEnum};
use pangolin_core::{Slug, decide::certificates::CertificateStatus, values::credentials::Service};
use pangolin_wire::{
    Certificate, CertificateIssuer, CertificateList, ImportCertificate, ImportedCertificate, IssuerList,
    IssuerRates, LETS_ENCRYPT, LETS_ENCRYPT_STAGING, SetIssuer,
    endpoints::{GetCertificate, GetCertificates, GetIssuers, PutCertificate, PutIssuer},
    legacy::in_plain_terms,
};
use tokio::time::{Instant, sleep};

use crate::{
    failure::Failure,
    operations::Declared,
    print::{self, cell},
    session::{Session, json, read, read_text},
    why,
};

/// How long `issuer set` waits for the account. A registration takes three requests.
const ACCOUNT_PATIENCE: Duration = Duration::from_secs(5);
/// Pause between two looks at the account.
const ACCOUNT_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  pangolinctl cert list                          all certificates, and their states
  pangolinctl cert why wiki.lab.example.com      why a name has its certificate, or has none
  pangolinctl cert renew wiki.lab.example.com    renew it now")]
pub(crate) enum Verb {
    /// List all certificates and their states, including missing ones
    List,
    Show(Declared<GetCertificate>),
    /// Import your own certificate; it replaces an imported certificate for the same names
    Import {
        /// PEM file with the certificate and its intermediate certificates, in any order
        #[arg(long, value_name = "FILE")]
        chain: PathBuf,
        /// PEM file with the private key [default: the same file]
        #[arg(long, value_name = "FILE")]
        key: Option<PathBuf>,
    },
    /// Explain the state of the certificate for a name
    Why {
        /// Host name
        name: String,
        /// Also show the decisions that led to each fact, such as the steps of orders
        #[arg(long)]
        history: bool,
    },
    /// Manage the public certificate authorities (ACME)
    #[command(subcommand)]
    Issuer(IssuerVerb),
}

#[derive(Debug, Subcommand)]
pub(crate) enum IssuerVerb {
    /// Add an issuer, or change the given settings of an existing one
    Set(SetArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  pangolinctl cert issuer set letsencrypt-staging --contact ops@example.com
  pangolinctl cert issuer set letsencrypt --contact ops@example.com --first
  pangolinctl cert issuer set zerossl --directory https://acme.zerossl.com/v2/DV90 \\
      --external-account KEY_ID --external-key-file key
  pangolinctl cert issuer set lab --directory https://ca.lab:9000/acme/acme/directory --roots ca.pem")]
pub(crate) struct SetArgs {
    /// Name of the issuer. letsencrypt and letsencrypt-staging need no --directory
    name: Slug,
    /// URL of the ACME directory
    #[arg(long, value_name = "URL")]
    directory: Option<String>,
    /// PEM file with CA certificates to trust for the connection to the issuer, in addition to the system's
    #[arg(long, value_name = "FILE")]
    roots: Option<PathBuf>,
    /// E-mail address for messages from the issuer (can be repeated)
    #[arg(long = "contact", value_name = "ADDRESS")]
    contacts: Vec<String>,
    /// Certificate profile, if the issuer offers several
    #[arg(long)]
    profile: Option<String>,
    /// Key id from the issuer for external account binding
    #[arg(long, value_name = "KEY_ID")]
    external_account: Option<String>,
    /// File with the HMAC key for external account binding, base64url
    #[arg(long, value_name = "FILE")]
    external_key_file: Option<PathBuf>,
    /// Domain of the issuer in CAA records, if its directory does not contain it (can be repeated)
    #[arg(long, value_name = "DOMAIN")]
    caa: Vec<String>,
    /// Rate limits of the issuer [default: those of Let's Encrypt for letsencrypt and letsencrypt-staging, else
    /// unlimited]
    #[arg(long, value_enum)]
    rates: Option<RatesArg>,
    /// Use this issuer before all others
    #[arg(long)]
    first: bool,
    /// Name of a separate account, if several issuers use the same directory
    #[arg(long, value_name = "NAME")]
    account: Option<Slug>,
}

/// Rate limits of an issuer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum RatesArg {
    /// No limits.
    Unlimited,
    /// Stay below the limits of Let's Encrypt.
    Letsencrypt,
    /// Stay below the limits of Let's Encrypt's staging environment.
    LetsencryptStaging,
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::List => {
            session.show(&session.call(GetCertificates).await?, |list: CertificateList| table(&list))
        }
        Verb::Show(Declared { call, .. }) => {
            let answer = call.send(session, &call.values(session).await?).await?;
            session.show(&answer, |one: Certificate| shown(&one))
        }
        Verb::Import { chain, key } => {
            let key = key.as_ref().unwrap_or(&chain);
            let request = ImportCertificate { chain: pem(&chain)?, key: pem(key)? };
            let answer = session.send(PutCertificate, &request).await?;
            session.done(&answer)?;
            session.warn(&session.parse::<ImportedCertificate>(&answer)?.warnings);
            Ok(())
        }
        Verb::Why { name, history } => why::certificate(session, &name, history).await,
        Verb::Issuer(IssuerVerb::Set(args)) => set_issuer(session, args).await,
    }
}

async fn set_issuer(session: &Session, args: SetArgs) -> Result<(), Failure> {
    let list: IssuerList = session.parse(&session.call(GetIssuers).await?)?;
    let known = list.issuers.iter().find(|issuer| issuer.name == args.name);
    let request = request(args, known)?;
    let answer = session.send(PutIssuer, &request).await?;
    let issuer = wait_for_account(session, session.parse(&answer)?).await;
    if session.is_json() {
        return print::json(&json(&issuer)?);
    }
    session.done(&answer)?;
    // The node has waited, too, and its warning says the same.
    if issuer.account.is_none() && !answer.warnings.is_empty() {
        return Ok(());
    }
    print::remark(&match (&issuer.account, &issuer.account_error) {
        (Some(url), _) => format!("The account is registered: {url}"),
        (None, Some(error)) => {
            format!("warning: the account is not registered: {error}. The cluster tries again.")
        }
        (None, None) => {
            "The account is not registered yet. `pangolinctl cert issuer list` shows the result.".to_owned()
        }
    });
    Ok(())
}

/// Waits until the leader has tried to register the account, and returns the latest state of the issuer.
async fn wait_for_account(session: &Session, mut issuer: CertificateIssuer) -> CertificateIssuer {
    let end = Instant::now() + ACCOUNT_PATIENCE;
    while issuer.account.is_none() && issuer.account_error.is_none() && Instant::now() < end {
        sleep(ACCOUNT_PAUSE).await;
        // The issuer is set, so a failed request is no failure of the command.
        let list = session.call(GetIssuers).await.and_then(|answer| session.parse::<IssuerList>(&answer));
        let Some(latest) =
            list.into_iter().flat_map(|list| list.issuers).find(|known| known.name == issuer.name)
        else {
            break;
        };
        issuer = latest;
    }
    issuer
}

/// Returns the given settings. A new issuer with a known name also gets its directory and rate limits.
fn request(args: SetArgs, known: Option<&CertificateIssuer>) -> Result<SetIssuer, Failure> {
    let (usual, rates) = match args.name.as_str() {
        "letsencrypt" => (Some(LETS_ENCRYPT), IssuerRates::Letsencrypt),
        "letsencrypt-staging" => (Some(LETS_ENCRYPT_STAGING), IssuerRates::LetsencryptStaging),
        _ => (None, IssuerRates::Unlimited),
    };
    let directory = match (args.directory, known) {
        (Some(directory), _) => directory,
        // The new account name replaces the one after the #.
        (None, Some(known)) if args.account.is_some() => {
            known.directory.split('#').next().unwrap_or_default().to_owned()
        }
        (None, Some(known)) => known.directory.clone(),
        (None, None) => usual.map(str::to_owned).ok_or_else(|| {
            Failure::usage(format!("missing directory of {}: add --directory URL", args.name))
        })?,
    };
    let directory = match &args.account {
        Some(_) if directory.contains('#') => {
            return Err(Failure::usage(
                "the directory URL already names an account after the #: remove it, or leave out --account",
            ));
        }
        Some(account) => format!("{directory}#{account}"),
        None => directory,
    };
    Ok(SetIssuer {
        name: args.name,
        directory: Some(directory),
        roots: args.roots.as_ref().map(pem).transpose()?,
        contacts: given(args.contacts),
        profile: args.profile.map(not_empty),
        external_account: args.external_account.map(not_empty),
        external_key: args
            .external_key_file
            .as_ref()
            .map(read_text)
            .transpose()?
            .map(|key| crate::secret::token_in(Service::EXTERNAL_ACCOUNT, &key))
            .transpose()?,
        caa: given(args.caa),
        rates: match args.rates {
            None => known.is_none().then_some(rates),
            Some(RatesArg::Unlimited) => Some(IssuerRates::Unlimited),
            Some(RatesArg::Letsencrypt) => Some(IssuerRates::Letsencrypt),
            Some(RatesArg::LetsencryptStaging) => Some(IssuerRates::LetsencryptStaging),
        },
        first: args.first,
    })
}

/// Reads a file of certificates and keys.
pub(crate) fn pem(file: &PathBuf) -> Result<String, Failure> {
    // Binary files of Windows and Java start with a SEQUENCE (X.690 §8.9) whose length has two bytes.
    if read(file)?.starts_with(&[0x30, 0x82]) {
        let file = file.display();
        return Err(Failure::usage(format!("{file} is a binary file, but a PEM file is needed")).hint(format!(
            "Convert a .pfx or .p12 file with `openssl pkcs12 -in {file} -noenc -out all.pem`, and a certificate with \
             `openssl x509 -in {file} -out chain.pem`."
        )));
    }
    read_text(file)
}

/// The values, if the option was given. An empty value means an empty list.
fn given(values: Vec<String>) -> Option<Vec<String>> {
    (!values.is_empty()).then(|| values.into_iter().filter_map(not_empty).collect())
}

fn not_empty(value: String) -> Option<String> {
    (!value.is_empty()).then_some(value)
}

/// Returns the reason for the state of a certificate. Programs get the text of the API.
fn status_reason(certificate: &Certificate) -> String {
    match print::on_terminal() {
        true => print::with_short_times(&in_plain_terms(&certificate.reason)),
        false => certificate.reason.clone(),
    }
}

fn table(list: &CertificateList) -> String {
    let rows = list.certificates.iter().map(|certificate| {
        let good = matches!(certificate.state, CertificateStatus::Valid | CertificateStatus::Renewing);
        [
            cell(print::or_dash(certificate.certificate_id)),
            cell(print::list(&certificate.names)),
            print::state(print::word(certificate.state), good),
            cell(print::or_dash(certificate.issuer.as_ref())),
            cell(print::or_dash(certificate.not_after.map(print::moment))),
            cell(status_reason(certificate)),
        ]
    });
    print::table(["ID", "NAMES", "STATE", "ISSUER", "UNTIL", "REASON"], rows)
}

fn shown(certificate: &Certificate) -> String {
    let order = certificate.order.as_ref().map(|order| {
        let phase = print::word(order.phase);
        format!(
            "{phase} at {} since {}, generation {}",
            order.issuer,
            print::moment(order.since),
            order.generation
        )
    });
    print::pairs([
        ("certificate", print::or_dash(certificate.certificate_id)),
        ("names", print::list(&certificate.names)),
        ("state", print::word(certificate.state)),
        ("reason", status_reason(certificate)),
        ("issuer", print::or_dash(certificate.issuer.as_ref())),
        ("generation", print::or_dash(certificate.generation)),
        ("valid from", print::or_dash(certificate.not_before.map(print::moment))),
        ("valid until", print::or_dash(certificate.not_after.map(print::moment))),
        ("renewal", print::or_dash(certificate.renew_at.map(print::moment))),
        ("order", print::or_dash(order)),
        ("failed attempts", certificate.failures.to_string()),
        ("abandoned orders", certificate.surplus_orders.to_string()),
    ])
}
