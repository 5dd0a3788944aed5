//! Sends mail through the operator's server (SMTP).

use std::time::Duration;

use lettre::{
    AsyncSmtpTransport, AsyncTransport as _, Message, Tokio1Executor,
    message::{Mailbox, header::ContentType},
    transport::smtp::{
        authentication::Credentials,
        client::{Certificate, Tls, TlsParameters},
        extension::ClientId,
    },
};
use pangolin_core::error_text::error_text;
use uuid::Uuid;

/// Timeout for each step. Some servers delay their greeting.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Encryption of the connection to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encryption {
    /// From the beginning, usually at port 465.
    Tls,
    /// After `STARTTLS`, which is required, usually at port 587.
    StartTls,
    /// None.
    None,
}

/// A server that accepts mail from the cluster.
#[derive(Clone)]
pub struct MailServer {
    /// Host name or address.
    pub host: String,
    /// Port.
    pub port: u16,
    /// Encryption.
    pub encryption: Encryption,
    /// User name and password.
    pub credentials: Option<(String, String)>,
    /// Certificates of authorities that are trusted in addition to those of the system, DER.
    pub roots: Vec<Vec<u8>>,
    /// The sender, such as `Lab <lab@example.com>`.
    pub from: String,
    /// The name with which this program introduces itself.
    pub hello: String,
}

/// A message as plain text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mail<'a> {
    /// Email address of the recipient.
    pub to: &'a str,
    /// Subject.
    pub subject: &'a str,
    /// Text.
    pub text: String,
}

/// Checks a sender, such as `Lab <lab@example.com>`.
///
/// # Errors
/// The address is invalid.
pub fn check_sender(text: &str) -> Result<(), String> {
    mailbox(text).map(drop)
}

fn mailbox(text: &str) -> Result<Mailbox, String> {
    text.parse().map_err(|error| format!("invalid address {text:?}: {error}"))
}

/// Sends a message.
///
/// # Errors
/// The server can't be reached, or does not accept the message.
pub async fn send(server: &MailServer, mail: &Mail<'_>) -> Result<(), String> {
    let MailServer { host, port, encryption, credentials, roots, from, hello } = server;
    let message = Message::builder()
        .from(mailbox(from)?)
        .to(mailbox(mail.to)?)
        .subject(mail.subject)
        .message_id(Some(format!("<{}@{hello}>", Uuid::new_v4().simple())))
        .header(ContentType::TEXT_PLAIN)
        .body(mail.text.clone())
        .map_err(|error| format!("invalid message: {error}"))?;
    let tls = || {
        let roots = roots.iter().filter_map(|root| Certificate::from_der(root.clone()).ok());
        let parameters =
            roots.fold(TlsParameters::builder(host.clone()), |tls, root| tls.add_root_certificate(root));
        parameters.build_rustls().map_err(|error| format!("can't set up TLS: {}", error_text(&error)))
    };
    let tls = match encryption {
        Encryption::Tls => Tls::Wrapper(tls()?),
        Encryption::StartTls => Tls::Required(tls()?),
        Encryption::None => Tls::None,
    };
    let mut transport = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host)
        .port(*port)
        .tls(tls)
        .hello_name(ClientId::Domain(hello.clone()))
        .timeout(Some(TIMEOUT));
    if let Some((user, password)) = credentials {
        transport = transport.credentials(Credentials::new(user.clone(), password.clone()));
    }
    let sent = transport.build().send(message).await;
    sent.map(drop).map_err(|error| format!("{host}:{port}: {}", error_text(&error)))
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
        net::TcpListener,
    };

    use super::*;

    /// Accepts one message as a server does (RFC 5321), and returns all that the client has sent.
    async fn receive(listener: TcpListener) -> String {
        let (stream, _) = listener.accept().await.expect("a client");
        let (read, mut write) = stream.into_split();
        let (mut lines, mut all) = (BufReader::new(read).lines(), String::new());
        write.write_all(b"220 mail.test ESMTP\r\n").await.expect("sent");
        let mut in_text = false;
        while let Ok(Some(line)) = lines.next_line().await {
            let reply: &[u8] = match line.split(' ').next().unwrap_or_default() {
                "." => b"250 accepted\r\n",
                _ if in_text => b"",
                "EHLO" => b"250-mail.test\r\n250 8BITMIME\r\n",
                "DATA" => b"354 go on\r\n",
                "QUIT" => b"221 bye\r\n",
                _ => b"250 fine\r\n",
            };
            in_text = line == "DATA" || in_text && line != ".";
            write.write_all(reply).await.expect("sent");
            all.push_str(&line);
            all.push('\n');
        }
        all
    }

    #[tokio::test]
    async fn a_message_reaches_the_server() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let mut server = MailServer {
            host: "127.0.0.1".to_owned(),
            port: listener.local_addr().expect("an address").port(),
            encryption: Encryption::None,
            credentials: None,
            roots: vec![],
            from: "Lab <lab@example.com>".to_owned(),
            hello: "control.lab.test".to_owned(),
        };
        let mail =
            Mail {
                to: "ada@example.com", subject: "Grüße", text: "Open this:\nhttps://x/?a=b\n".to_owned()
            };
        let received = tokio::spawn(receive(listener));
        send(&server, &mail).await.expect("accepted");
        let received = received.await.expect("text");
        for expected in [
            "EHLO control.lab.test\n",
            "MAIL FROM:<lab@example.com>",
            "RCPT TO:<ada@example.com>\n",
            "From: Lab <lab@example.com>\n",
            "To: ada@example.com\n",
            "\nOpen this:\nhttps://x/?a=b\n",
        ] {
            assert!(received.contains(expected), "{expected:?} is missing: {received}");
        }
        server.encryption = Encryption::StartTls;
        let error = send(&server, &mail).await.expect_err("nobody listens");
        assert!(error.starts_with(&format!("127.0.0.1:{}: ", server.port)), "{error}");
    }

    #[test]
    fn senders_are_addresses_with_or_without_a_name() {
        for (text, is_valid) in [
            ("lab@example.com", true),
            ("Lab <lab@example.com>", true),
            ("Lab", false),
            ("", false),
            ("lab@example.com\r\nBcc: a@b.c", false),
        ] {
            assert_eq!(check_sender(text).is_ok(), is_valid, "{text:?}");
        }
    }
}
