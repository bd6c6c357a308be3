//! Formats the agent's cluster options as text. This text is stored in the state directory.

use crate::records::timers::Timers;
use crate::runtime::ClusterSettings;
use crate::tls::TlsFlags;

/// Returns the options that the user has set, in command-line syntax. The token is left out,
/// because it is secret and a later start does not need it.
pub(crate) fn render(settings: &ClusterSettings) -> Vec<String> {
    // This pattern has no `..`, so the compiler reports any new option that is missing here.
    let ClusterSettings {
        prefers_tls: _,
        seeds,
        client_urls,
        server_urls,
        advertise_client_urls,
        advertise_server_urls,
        ideal_size,
        min_size,
        allow_even,
        zone,
        etcd_strict,
        quota_bytes,
        timers,
        no_server,
        no_rejoin,
        insecure_network,
        dead_after,
        tls,
    } = settings;
    let mut given = Given::default();
    given.list("--seeds", seeds);
    given.list("--client-urls", client_urls);
    given.list("--server-urls", server_urls);
    given.list("--advertise-client-urls", advertise_client_urls);
    given.list("--advertise-server-urls", advertise_server_urls);
    given.value("--ideal-cluster-size", ideal_size.as_ref());
    given.value("--min-cluster-size", min_size.as_ref());
    given.flag("--allow-even", *allow_even);
    given.value("--zone", zone.as_ref());
    given.flag("--etcd-strict", *etcd_strict);
    given.value("--etcd-quota", quota_bytes.map(|bytes| bytes >> 20).as_ref());
    if let Some(Timers { heartbeat, election }) = timers {
        given.value("--etcd-heartbeat", Some(heartbeat));
        given.value("--etcd-election", Some(election));
    }
    given.flag("--no-server", *no_server);
    given.flag("--no-rejoin", *no_rejoin);
    given.flag("--insecure-network", *insecure_network);
    given.value("--dead-after", dead_after.map(|span| span.as_secs()).as_ref());
    given.certificates(tls);
    given.0
}

#[derive(Default)]
struct Given(Vec<String>);

impl Given {
    fn list(&mut self, flag: &str, values: &[String]) {
        if !values.is_empty() {
            self.0.push(format!("{flag} {}", values.join(",")));
        }
    }

    fn value(&mut self, flag: &str, value: Option<&impl ToString>) {
        self.0.extend(value.map(|value| format!("{flag} {}", value.to_string())));
    }

    fn flag(&mut self, flag: &str, given: bool) {
        if given {
            self.0.push(flag.to_owned());
        }
    }

    fn certificates(&mut self, flags: &TlsFlags) {
        let files = [
            ("--cert-file", &flags.cert_file),
            ("--key-file", &flags.key_file),
            ("--trusted-ca-file", &flags.trusted_ca_file),
            ("--peer-cert-file", &flags.peer_cert_file),
            ("--peer-key-file", &flags.peer_key_file),
            ("--peer-trusted-ca-file", &flags.peer_trusted_ca_file),
            ("--password-file", &flags.password_file),
        ];
        for (flag, file) in files {
            self.value(flag, file.as_ref().map(|file| file.display()).as_ref());
        }
        self.value("--join-port", flags.join_port.as_ref());
        self.value("--user", flags.user.as_ref());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::Secret;

    #[test]
    fn options_read_as_typed_and_hold_no_token() {
        let settings = ClusterSettings {
            seeds: vec!["https://h1:2379".into(), "https://h2:2379".into()],
            ideal_size: Some(3),
            quota_bytes: Some(64 << 20),
            no_server: true,
            tls: TlsFlags {
                token: Some(Secret::from("secret")),
                user: Some("ann".into()),
                ..TlsFlags::default()
            },
            ..ClusterSettings::default()
        };
        let want = [
            "--seeds https://h1:2379,https://h2:2379",
            "--ideal-cluster-size 3",
            "--etcd-quota 64",
            "--no-server",
            "--user ann",
        ];
        assert_eq!(render(&settings), want);
        assert!(render(&ClusterSettings::default()).is_empty());
    }
}
