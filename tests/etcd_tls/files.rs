//! Tests agents that read their certificates from files. In real use, another program maintains
//! these files.

use support::authority::{Authority, mode};
use support::host::Host;
use support::in_process::{etcdctl, healthy, put, refused, started, stop_all};

const LOCAL: [&str; 2] = ["127.0.0.1", "localhost"];

/// Starts one agent with a valid certificate.
async fn one(authority: &Authority) -> (Host, quorate_cluster::runtime::ClusterHandle) {
    let site = Host::secured("h1");
    let mut config = site.config(&[]);
    authority.give(&mut config, &LOCAL, 2050);
    let handle = started(config).await;
    healthy(&[&handle], 1).await;
    (site, handle)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn cluster_with_certificate_files_rejects_plain_clients() {
    let authority = Authority::new("ours");
    let (first, handle) = one(&authority).await;
    let others = [Host::secured("h2"), Host::secured("h3")];
    let mut handles = vec![handle];
    for site in &others {
        let mut config = site.config(&[&first.client_url()]);
        authority.give(&mut config, &LOCAL, 2050);
        handles.push(started(config).await);
    }
    healthy(&handles.iter().collect::<Vec<_>>(), 3).await;
    assert!(put(&handles[2].store, "/quorate/1/kv/a", "1").await);

    let (cert, key) = authority.issue("operator", &["operator"], 2050);
    for port in [first.client, first.client + 1] {
        let asks = |scheme: &str, words: &[String]| {
            let url = format!("--endpoints={scheme}://127.0.0.1:{port}");
            let mut all = vec![url];
            all.extend_from_slice(words);
            all.extend(["get", "/quorate/1/kv/a", "--print-value-only"].map(str::to_owned));
            all
        };
        let trust = format!("--cacert={}", authority.file.display());
        let own = [format!("--cert={}", cert.display()), format!("--key={}", key.display())];
        let (done, said) = etcdctl(&asks("http", &[])).await;
        assert!(!done, "plain on {port}: {said}");
        let (done, said) = etcdctl(&asks("https", std::slice::from_ref(&trust))).await;
        assert!(!done, "without a certificate on {port}: {said}");
        if port == first.client {
            let words = [vec![trust], own.to_vec()].concat();
            let (done, said) = etcdctl(&asks("https", &words)).await;
            assert!(done && said.trim() == "1", "{said}");
        }
    }
    stop_all(handles).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn seed_with_unacceptable_tls_is_rejected_with_advice() {
    let (ours, theirs) = (Authority::new("ours"), Authority::new("theirs"));
    let (first, handle) = one(&ours).await;
    let url = first.client_url();

    let site = Host::secured("h2");
    let mut config = site.config(&[&url]);
    theirs.give(&mut config, &LOCAL, 2050);
    let file = theirs.file.display();
    let want = format!(
        "{url} uses a different CA than the CAs in --trusted-ca-file {file}; the seed may belong \
         to another cluster, so check `--seeds`"
    );
    assert_eq!(refused(config).await, (3, want));

    let mut config = site.config(&[&url]);
    theirs.give(&mut config, &LOCAL, 2050);
    config.flags.tls.trusted_ca_file = Some(ours.file.clone());
    let want = format!(
        "the certificate {} was not issued by any CA listed in {}; pass a certificate and a CA \
         file that \
         belong together",
        config.flags.tls.cert_file.as_ref().unwrap().display(),
        ours.file.display()
    );
    assert_eq!(refused(config).await, (3, want));

    let mut config = site.client_config(&[&url]);
    config.flags.tls.trusted_ca_file = Some(ours.file.clone());
    let want = format!(
        "{url} requires a certificate from this host; pass --token (see `quorate cluster token`), \
         or --cert-file and --key-file"
    );
    assert_eq!(refused(config).await, (3, want));

    let mut config = Host::new("h2").client_config(&[&url.replace("https", "http")]);
    config.flags.insecure_network = true;
    let plain = url.replace("https", "http");
    let want = format!(
        "{plain} accepts only TLS. Use https://, and pass a token from `quorate cluster token` \
         with --token. To use your own certificate, pass --cert-file, --key-file and \
         --trusted-ca-file"
    );
    assert_eq!(refused(config).await, (3, want));
    assert!(put(&handle.store, "/quorate/1/kv/a", "1").await, "the first is undisturbed");
    stop_all([handle]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn seed_name_missing_in_its_certificate_is_rejected() {
    let authority = Authority::new("ours");
    let first = Host::secured("h1");
    let mut config = first.config(&[]);
    authority.give(&mut config, &["h1.example", "127.0.0.1"], 2050);
    let handle = started(config).await;
    healthy(&[&handle], 1).await;
    let url = format!("https://localhost:{}", first.client);
    let mut config = Host::secured("h2").config(&[&url]);
    authority.give(&mut config, &LOCAL, 2050);
    let want = format!(
        "the certificate of {url} does not contain the name localhost; in --seeds, use one of its \
         names: h1.example, 127.0.0.1"
    );
    assert_eq!(refused(config).await, (3, want));
    stop_all([handle]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs etcd"]
async fn seed_without_tls_is_rejected_for_https_url() {
    let first = Host::new("h1");
    let handle = started(first.config(&[])).await;
    healthy(&[&handle], 1).await;
    let url = first.client_url().replace("http", "https");
    let authority = Authority::new("ours");
    let mut config = Host::secured("h2").config(&[&url]);
    authority.give(&mut config, &LOCAL, 2050);
    let want = format!(
        "{url} does not use TLS; if that cluster was started with --insecure-network, use http:// \
         in --seeds, and pass --insecure-network here, too"
    );
    assert_eq!(refused(config).await, (3, want));
    stop_all([handle]).await;
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn faulty_certificate_files_are_rejected_before_start() {
    let (ours, theirs) = (Authority::new("ours"), Authority::new("theirs"));
    let site = Host::secured("h1");
    let good = || {
        let mut config = site.config(&[]);
        ours.give(&mut config, &LOCAL, 2050);
        config
    };
    let cert = good().flags.tls.cert_file.unwrap();
    let key = good().flags.tls.key_file.unwrap();
    let (shown, shown_key) = (cert.display(), key.display());

    let mut config = good();
    config.flags.tls.cert_file = Some(site.path("absent"));
    let absent = site.path("absent");
    let want = format!(
        "cannot use --cert-file {}: No such file or directory (os error 2)",
        absent.display()
    );
    assert_eq!(refused(config).await, (3, want));

    let mut config = good();
    config.flags.tls.trusted_ca_file = Some(key.clone());
    let want = format!(
        "cannot use --trusted-ca-file {shown_key}: it contains no certificate in PEM format"
    );
    assert_eq!(refused(config).await, (3, want));

    let mut config = good();
    config.flags.tls.key_file = Some(ours.issue("other", &LOCAL, 2050).1);
    let other = config.flags.tls.key_file.clone().unwrap();
    let want = format!(
        "{} is not the key of {shown}; pass a key and a certificate that belong together",
        other.display()
    );
    assert_eq!(refused(config).await, (3, want));

    let config = good();
    mode(&key, 0o644);
    let want = format!(
        "cannot use --key-file {shown_key}: other users can read or change it (mode 0644); run: \
         chmod 600 {shown_key}"
    );
    assert_eq!(refused(config).await, (3, want));

    let mut config = site.config(&[]);
    ours.give(&mut config, &LOCAL, 2025);
    let want = format!("the certificate {shown} expired on 2025-01-01 00:00 UTC; renew it");
    assert_eq!(refused(config).await, (3, want));

    let mut config = good();
    config.flags.tls.trusted_ca_file = Some(theirs.file.clone());
    let want = format!(
        "the certificate {shown} was not issued by any CA listed in {}; pass a certificate and a \
         CA file \
         that belong together",
        theirs.file.display()
    );
    assert_eq!(refused(config).await, (3, want));

    let mut config = site.config(&[]);
    ours.give(&mut config, &["h9", "10.9.9.9"], 2050);
    config.flags.client_urls = vec!["https://10.0.0.8:2379".into()];
    let want = format!(
        "this host advertises 10.0.0.8, but the certificate {shown} lacks that name. Use another \
         certificate, or advertise one of these names: h9, 10.9.9.9"
    );
    assert_eq!(refused(config).await, (3, want));
}
