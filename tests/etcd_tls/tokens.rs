//! The cluster's own CA: join tokens, renewal, and rejected requests.

use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use quorate_cluster::runtime::{ClusterHandle, Config, mint};
use quorate_cluster::tls::Secret;
use quorate_protocol::status::Role;
use support::authority::{Authority, mode};
use support::host::Host;
use support::in_process::{etcdctl, healthy, post, put, refused, started, stop_all, until};
use support::{DEADLINE, fits};

const HOUR: Duration = Duration::from_secs(3600);

async fn token(handle: &ClusterHandle, ttl: Duration, uses: u16) -> Secret {
    let made = mint(handle.store.as_ref(), handle.state.path(), "h1", (ttl, uses)).await;
    made.expect("a token").token
}

fn with(mut config: Config, token: &Secret) -> Config {
    config.flags.tls.token = Some(token.clone());
    config
}

/// The first host, which creates the CA.
async fn founder() -> (Host, ClusterHandle) {
    let site = Host::secured("h1");
    let handle = started(site.config(&[])).await;
    healthy(&[&handle], 1).await;
    (site, handle)
}

/// Three voters. Two of them joined with tokens.
async fn three() -> ([Host; 3], [ClusterHandle; 3]) {
    let (first, handle) = founder().await;
    let others = [Host::secured("h2"), Host::secured("h3")];
    let seeds = [first.client_url()];
    let seeds = seeds.each_ref().map(String::as_str);
    let (one, other) = (token(&handle, HOUR, 1).await, token(&handle, HOUR, 1).await);
    let [second, third] = others;
    let handles = tokio::join!(
        started(with(second.config(&seeds), &one)),
        started(with(third.config(&seeds), &other)),
    );
    let handles = [handle, handles.0, handles.1];
    healthy(&handles.each_ref(), 3).await;
    ([first, second, third], handles)
}

fn key_of(site: &Host) -> Option<String> {
    std::fs::read_to_string(site.path("state/tls/authority.key")).ok()
}

async fn until_key(site: &Host) -> String {
    for _ in 0..DEADLINE.as_millis() / 50 {
        if let Some(key) = key_of(site) {
            return key;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("{} has no key of the authority", site.name);
}

// tier: quick
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn three_agents_join_by_tokens() {
    let (sites, handles) = three().await;
    assert!(put(&handles[2].store, "/quorate/1/kv/a", "1").await);

    let modes = |path: &str| std::fs::metadata(sites[0].path(path)).unwrap().permissions().mode();
    assert_eq!(modes("state") & 0o777, 0o700);
    for file in ["authority.key", "host.key"] {
        assert_eq!(modes(&format!("state/tls/{file}")) & 0o777, 0o600, "{file}");
    }
    for port in [sites[1].client, sites[1].client + 1] {
        let ask = |scheme: &str, words: &[String]| {
            let mut all = vec![format!("--endpoints={scheme}://127.0.0.1:{port}")];
            all.extend_from_slice(words);
            all.extend(["get", "/quorate/1/kv/a", "--print-value-only"].map(str::to_owned));
            all
        };
        let file = |name: &str| sites[2].path(&format!("state/tls/{name}")).display().to_string();
        let trust = vec![format!("--cacert={}", file("authority.crt"))];
        assert!(!etcdctl(&ask("http", &[])).await.0, "plain on {port}");
        assert!(!etcdctl(&ask("https", &trust)).await.0, "without a certificate on {port}");
        // The next request uses a valid certificate and must succeed. Skip it on the peer port:
        // with TLS, that port serves no client requests at all.
        if port != sites[1].client {
            continue;
        }
        let own = [format!("--cert={}", file("host.crt")), format!("--key={}", file("host.key"))];
        let (done, said) = etcdctl(&ask("https", &[trust, own.to_vec()].concat())).await;
        assert!(done && said.trim() == "1", "{said}");
    }
    stop_all(handles).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn any_voter_issues_certificates_without_the_first_host() {
    let (sites, [first, second, third]) = three().await;
    let key = until_key(&sites[0]).await;
    for site in &sites[1..] {
        assert_eq!(until_key(site).await, key);
    }
    stop_all([first]).await;
    let made = token(&second, HOUR, 1).await;
    let fourth = Host::secured("h4");
    let seeds = sites.each_ref().map(Host::client_url);
    let seeds = seeds.each_ref().map(String::as_str);
    let spare = started(with(fourth.config(&seeds), &made)).await;
    until(&spare, "volunteer", |s| s.role == Role::Volunteer && s.reason.is_none()).await;
    assert!(put(&spare.store, "/quorate/1/kv/a", "1").await);
    assert_eq!(key_of(&fourth), None, "only voters hold the key");
    // The first host restarts with its old command. It has kept its certificate.
    let first = started(sites[0].config(&[])).await;
    healthy(&[&first, &second, &third], 3).await;
    stop_all([first, second, third, spare]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn used_forged_and_expired_tokens_are_rejected() {
    let (first, handle) = founder().await;
    let (url, join) = (first.client_url(), format!("https://127.0.0.1:{}", first.client + 2));
    let good = token(&handle, HOUR, 1).await;
    let brief = token(&handle, Duration::ZERO, 1).await;

    // Send the invalid join requests first, to check that they do not use up the valid token.
    let config = Host::secured("h2").config(&[&url]);
    let want = "this host has no certificate for the cluster. Run `quorate cluster token` on a \
                host in the cluster, and pass the result with --token. To use your own \
                certificate, pass --cert-file, --key-file and --trusted-ca-file";
    assert_eq!(refused(config).await, (3, want.to_owned()));

    let config = with(Host::secured("h2").config(&[&url]), &Secret::from("abc"));
    let want = "invalid join token: expected three groups of hex digits separated by dots; copy \
        the full output of `quorate cluster token`";
    assert_eq!(refused(config).await, (2, want.to_owned()));

    let parts: Vec<&str> = good.expose().split('.').collect();
    let [id, secret, authority] = parts.as_slice() else { panic!("three parts") };
    let unknown = format!(
        "{join} did not issue a certificate: the token is not valid in this cluster; create one \
         with `quorate cluster token`"
    );
    let turned: String = secret.chars().rev().collect();
    for forged in
        [format!("{id}.{turned}.{authority}"), format!("000000000000.{secret}.{authority}")]
    {
        let config = with(Host::secured("h2").config(&[&url]), &Secret::new(forged));
        assert_eq!(refused(config).await, (3, unknown.clone()));
    }

    let other = Secret::new(format!("{id}.{secret}.{}", "0".repeat(64)));
    let want = format!(
        "{join} uses a different CA than the join token; the seed may belong to another cluster, \
         so check `--seeds`"
    );
    assert_eq!(refused(with(Host::secured("h2").config(&[&url]), &other)).await, (3, want));

    tokio::time::sleep(Duration::from_millis(1_100)).await;
    let (code, said) = refused(with(Host::secured("h2").config(&[&url]), &brief)).await;
    let want = format!(
        "{join} did not issue a certificate: the token expired on *-*-* *:* UTC; create another \
         with `quorate cluster token`"
    );
    assert!(code == 3 && fits(&said, &want), "{said}");

    let config = with(Host::secured("h1").config(&[&url]), &good);
    let want = format!(
        "{join} did not issue a certificate: host name h1 is already used by another agent; choose \
         another name with `--hostname`"
    );
    assert_eq!(refused(config).await, (3, want));

    let second = started(with(Host::secured("h2").config(&[&url]), &good)).await;
    until(&second, "known", |s| s.reason.is_none() && s.role != Role::Starting).await;
    let (code, said) = refused(with(Host::secured("h3").config(&[&url]), &good)).await;
    let want = format!(
        "{join} did not issue a certificate: the token was used by h2 on *-*-* *:* UTC; create \
         another with `quorate cluster token`"
    );
    assert!(code == 3 && fits(&said, &want), "{said}");
    stop_all([handle, second]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn token_file_must_be_private() {
    let (first, handle) = founder().await;
    let site = Host::secured("h2");
    let file = site.path("token");
    std::fs::write(&file, format!("{}\n", token(&handle, HOUR, 1).await.expose())).unwrap();
    let config = || {
        let mut config = site.config(&[&first.client_url()]);
        config.flags.tls.token_file = Some(file.clone());
        config
    };
    mode(&file, 0o644);
    let shown = file.display();
    let want = format!(
        "cannot use --token-file {shown}: other users can read or change it (mode 0644); run: \
         chmod 600 {shown}"
    );
    assert_eq!(refused(config()).await, (3, want));
    mode(&file, 0o600);
    let second = started(config()).await;
    until(&second, "known", |s| s.reason.is_none() && s.role != Role::Starting).await;
    stop_all([handle, second]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn joining_host_waits_for_seed_that_is_not_up_yet() {
    // Start the first host only to create a token, and then stop it again.
    let (first, handle) = founder().await;
    let made = token(&handle, HOUR, 1).await;
    stop_all([handle]).await;
    let second = started(with(Host::secured("h2").config(&[&first.client_url()]), &made)).await;
    until(&second, "waiting", |s| {
        s.reason.as_ref().is_some_and(|why| why.starts_with("waiting for a certificate (https://"))
    })
    .await;
    let handle = started(first.config(&[])).await;
    until(&second, "known", |s| s.reason.is_none() && s.role != Role::Starting).await;
    stop_all([handle, second]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn voters_ignore_a_reinstalled_seed_and_its_token() {
    let ([first, second, third], handles) = three().await;
    let seed = first.client_url();
    let [of_first, of_second, of_third] = handles;
    stop_all([of_first]).await;
    std::fs::remove_dir_all(first.path("state")).unwrap();
    let stranger = started(first.config(&[])).await;
    healthy(&[&stranger], 1).await;
    let foreign = token(&stranger, HOUR, 5).await;
    let authority = || std::fs::read(second.path("state/tls/authority.crt")).unwrap();
    let own = authority();

    // While the second voter starts, only the stranger answers.
    stop_all([of_second, of_third]).await;
    let of_second = started(with(second.config(&[&seed]), &foreign)).await;
    until(&of_second, "the advice", |status| {
        let note = status.cluster.as_ref().and_then(|cluster| cluster.note.as_deref());
        note.is_some_and(|note| note.contains("last copy") && !note.contains("state reset"))
    })
    .await;
    let of_third = started(third.config(&[&seed])).await;
    healthy(&[&of_second, &of_third], 2).await;
    assert_eq!(authority(), own);
    stop_all([stranger, of_second, of_third]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn certificates_are_renewed_before_they_expire() {
    let short = |mut config: Config| {
        config.flags.tls.lifetime = Some(Duration::from_secs(12));
        config
    };
    let first = Host::secured("h1");
    let handle = started(short(first.config(&[]))).await;
    healthy(&[&handle], 1).await;
    let made = token(&handle, HOUR, 1).await;
    let site = Host::secured("h2");
    let client = started(with(site.client_config(&[&first.client_url()]), &made)).await;
    until(&client, "client", |s| s.role == Role::Client && s.reason.is_none()).await;
    let held = |site: &Host| std::fs::read(site.path("state/tls/host.crt")).unwrap();
    let before = [held(&first), held(&site)];
    // Wait until the first certificates expire, so that only the renewed ones work.
    tokio::time::sleep(Duration::from_secs(16)).await;
    assert_ne!([held(&first), held(&site)], before);
    let url = first.client_url();
    let file = |name: &str| site.path(&format!("state/tls/{name}")).display().to_string();
    let words = [
        vec![format!("--endpoints={url}"), format!("--cacert={}", file("authority.crt"))],
        vec![format!("--cert={}", file("host.crt")), format!("--key={}", file("host.key"))],
        ["get", "/quorate/1/cluster", "--keys-only"].map(str::to_owned).to_vec(),
    ];
    let (done, said) = etcdctl(&words.concat()).await;
    assert!(done && said.contains("/quorate/1/cluster"), "{said}");
    assert!(put(&client.store, "/quorate/1/kv/a", "1").await);
    stop_all([handle, client]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn only_voters_hold_the_ca_key() {
    let (first, handle) = founder().await;
    let made = token(&handle, HOUR, 1).await;
    let site = Host::secured("h2");
    let client = started(with(site.client_config(&[&first.client_url()]), &made)).await;
    until(&client, "client", |s| s.role == Role::Client && s.reason.is_none()).await;
    let (port, state) = (first.client + 2, site.path("state"));
    let ask = async |path: &str, body: &str, own: bool| post(port, path, body, &state, own).await;
    let said = ask("/1/authority", r#"{"host":"h2"}"#, true).await;
    assert!(said.contains("h2 has not proved its membership"), "{said}");
    for (body, own) in [(r#"{"host":"h1"}"#, true), (r#"{"host":"h2"}"#, false)] {
        let said = ask("/1/authority", body, own).await;
        assert!(
            said.contains("needs a join token, or a valid certificate"),
            "{body} {own}: {said}"
        );
    }
    let key = format!("04{}", "11".repeat(64));
    let body = |host: &str, name: &str| {
        format!(r#"{{"token":null,"host":"{host}","names":["{name}"],"key":"{key}"}}"#)
    };
    let said = ask("/1/certificate", &body("h1", "h1"), true).await;
    assert!(said.contains("needs a join token, or a valid certificate"), "{said}");
    let said = ask("/1/certificate", &body("h2", "h1.host.quorate"), true).await;
    assert!(
        said.contains("cannot issue a certificate for `h1.host.quorate`: this name is not allowed"),
        "{said}"
    );
    stop_all([handle, client]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn cluster_with_certificate_files_issues_no_tokens() {
    let authority = Authority::new("ours");
    let site = Host::secured("h1");
    let mut config = site.config(&[]);
    authority.give(&mut config, &["127.0.0.1"], 2050);
    let handle = started(config).await;
    healthy(&[&handle], 1).await;
    let made = mint(handle.store.as_ref(), handle.state.path(), "h1", (HOUR, 1)).await;
    let said = made.unwrap_err();
    assert!(said.starts_with("this cluster has no CA of its own"), "{said}");
    stop_all([handle]).await;
}

// tier: full
#[test]
fn exec_commands_cannot_see_the_join_token() {
    let site = Host::secured("h1");
    let (graph, seen) = (site.path("site.yaml"), site.path("seen"));
    let text = format!(
        "graph: x\nresources:\n  exec:\n  - name: e\n    cmd: env > {}\n    shell: /bin/sh\n",
        seen.display()
    );
    std::fs::write(&graph, text).unwrap();
    let output = std::process::Command::new(support::PROGRAM)
        .args(["run", "--hostname", "h1", "--converged-timeout", "0", "--max-runtime", "20"])
        .arg("--prefix")
        .arg(site.path("state"))
        .arg("yaml")
        .arg(&graph)
        .env("QUORATE_TOKEN", "sesame")
        .env("OTHER", "kept")
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let seen = std::fs::read_to_string(seen).unwrap();
    assert!(seen.contains("OTHER=kept") && !seen.contains("sesame"), "{seen}");
}

mod timing {
    use support::assert_within;

    use super::*;

    // tier: long
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs etcd"]
    async fn three_agents_join_by_tokens_within_5_seconds() {
        let started = Instant::now();
        let (_sites, handles) = three().await;
        assert_within(5, "three voters with TLS", started.elapsed());
        stop_all(handles).await;
    }
}
