//! Knot and PowerDNS as primary servers of the zone `test`, with dynamic updates.

use std::{collections::BTreeSet, process::Command};

use domain::base::Rtype;

use super::{DnsProcess, free_port};

/// The secret of the key `edge`.
pub const SECRET: &str = "b25seSBmb3IgdGVzdHMgb2YgZHluYW1pYyB1cGRhdGVz";

/// Returns the key that can change the zone.
pub fn key() -> String {
    format!("hmac-sha256:edge:{SECRET}")
}

impl DnsProcess {
    /// Starts Knot with these lines of a zone file. `limits` are further lines for the permission of the key.
    pub fn knot(records: &str, limits: &str) -> Self {
        let zone =
            format!("$TTL 60\n@ SOA ns hostmaster 1 3600 600 86400 60\n@ NS ns\nns A 127.0.0.1\n{records}\n");
        let conf = format!(
            "server:\n  listen: 127.0.0.1@$PORT\n  rundir: $DIR\ndatabase:\n  storage: $DIR\n\
             key:\n  - id: edge\n    algorithm: hmac-sha256\n    secret: {SECRET}\n\
             acl:\n  - id: edge\n    key: edge\n    action: [update, transfer]\n{limits}\
             zone:\n  - domain: test\n    storage: $DIR\n    acl: edge\n"
        );
        let mut knot =
            Self::start("knotd", free_port(), &["-c", "$DIR/conf"], &[("conf", &conf), ("test.zone", &zone)]);
        knot.wait("test", Rtype::SOA);
        knot
    }

    pub fn powerdns() -> Self {
        let conf = "launch=gsqlite3\ngsqlite3-database=$DIR/data\ngsqlite3-dnssec=yes\nlocal-address=127.0.0.1\nlocal-port=$PORT\n\
                    socket-dir=$DIR\ndnsupdate=yes\nsecurity-poll-suffix=\n";
        let script = format!(
            "cd $DIR
            sqlite3 data < /usr/share/pdns-backend-sqlite3/schema/schema.sqlite3.sql
            pdnsutil --config-dir=. create-zone test
            pdnsutil --config-dir=. import-tsig-key edge hmac-sha256 {SECRET}
            pdnsutil --config-dir=. set-meta test TSIG-ALLOW-DNSUPDATE edge
            pdnsutil --config-dir=. set-meta test TSIG-ALLOW-AXFR edge
            exec pdns_server --config-dir=."
        );
        let mut server = Self::start("sh", free_port(), &["-ec", &script], &[("pdns.conf", conf)]);
        server.wait("test", Rtype::SOA);
        server
    }

    fn tool(&self, program: &str, arguments: &[&str]) -> String {
        let mut command = Command::new(program);
        command.args(["-y", &key(), "-p", &self.address.port().to_string()]).current_dir(self.folder.path());
        let output = command.args(arguments).output().expect("knot-dnsutils is installed");
        assert!(output.status.success(), "{output:?}\n{}", self.log());
        String::from_utf8(output.stdout).expect("text")
    }

    /// Changes records with commands of `knsupdate`.
    pub fn update(&self, commands: &str) {
        let script =
            format!("server 127.0.0.1 {}\nzone test.\norigin test.\n{commands}\nsend\n", self.address.port());
        std::fs::write(self.folder.path().join("update"), script).expect("written");
        self.tool("knsupdate", &["update"]);
    }

    /// Returns the records that contain a text, in the form `a.test. 60 IN A 192.0.2.1`.
    pub fn records(&self, text: &str) -> BTreeSet<String> {
        let zone = self.tool("kdig", &["@127.0.0.1", "test", "AXFR", "+noall", "+answer"]);
        let lines = zone.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
        lines.filter(|line| line.contains(" IN ") && line.contains(text)).collect()
    }
}
