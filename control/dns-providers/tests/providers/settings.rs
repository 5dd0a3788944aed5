//! The checks of settings. They send no request.

use pangolin_dns_providers::{Api, Client, Settings};

#[test]
fn unsafe_urls_and_invalid_tokens_are_rejected() {
    for (api, url, token, advice) in [
        (Api::Cloudflare, "http://[::1]:1/v4/", "s3cr3t", None),
        (Api::Cloudflare, "http://api.test", "s3cr3t", Some("use https://")),
        (Api::Cloudflare, "http://127.0.0.1.test", "s3cr3t", Some("use https://")),
        (Api::Cloudflare, "https://me:s3cr3t@api.test", "s3cr3t", Some("remove the user")),
        (Api::Cloudflare, "https://api.test:99999", "s3cr3t", Some("use a port")),
        (Api::Cloudflare, "api.test", "s3cr3t", Some("use the form")),
        (Api::Hetzner, "https://api.test", " \n", Some("empty")),
        (Api::Desec, "https://api.test", "s3cr3t\nmore", Some("one line")),
        (Api::Route53, "https://api.test", "s3cr3t", Some("KEY_ID:SECRET")),
        (Api::Webhook, "https://api.test", "", Some("loopback")),
        (Api::Webhook, "http://localhost:1", "", None),
    ] {
        let zone = "lab.test".parse().unwrap();
        let settings = Settings { api, zone, url: Some(url.into()), token: token.into(), roots: Vec::new() };
        let output = format!("{settings:?} {:?}", Client::new(settings.clone()).map(drop));
        assert!(output.contains(advice.unwrap_or("Ok(())")) && !output.contains("s3cr3t"), "{url}: {output}");
    }
}
