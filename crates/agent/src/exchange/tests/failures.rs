//! Tests that a host's exports never go back, and lose no entry by accident. Each test checks every
//! view, not only the last one.

use quorate_base::seal::PrivateKey;
use quorate_exchange::exports::collector::EarlierVersion;
use quorate_exchange::exports::sealing;

use super::*;

/// Waits for this long, and fails if any view in that time differs from `wanted`.
async fn keeps_showing(exchange: &ExchangeTasks, wanted: &[&str], seconds: u64) {
    let mut views = exchange.exports.clone();
    let other = views.wait_for(|view| names(view) != wanted);
    if let Ok(view) = timeout(Duration::from_secs(seconds), other).await {
        panic!("wanted {wanted:?}, is {:?}", names(&view.unwrap()));
    }
}

fn lasting(seconds: u64) -> WantedExport {
    WantedExport { life: Life::For(seconds), ..published("a", "1") }
}

impl Site {
    fn saved_file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name).join("collected.json")
    }

    /// Copies the state directory of a running host, as a power loss would leave it.
    fn crash(&self, name: &str, exchange: ExchangeTasks) -> ExchangeTasks {
        let copy = self.folder.path().join("crashed");
        std::fs::create_dir(&copy).unwrap();
        for file in self.folder.path().join(name).read_dir().unwrap().flatten() {
            std::fs::copy(file.path(), copy.join(file.file_name())).ok();
        }
        drop(exchange);
        self.start_in("crashed", name, false)
    }

    /// Lets no host register, as if all were still looking for the store.
    fn refuse_hosts(&self, is_refused: bool) {
        *self.store.refused.lock().unwrap() = is_refused.then(|| keys::presence(&host("h1")));
    }

    /// Delays the reads with which a host renews its leases, and with which it checks the store.
    fn delay(&self, name: &str, milliseconds: u64) {
        let delay = Duration::from_millis(milliseconds);
        self.store.listing_delays.lock().unwrap().insert(keys::presence(&host(name)), delay);
    }

    async fn put(&self, key: String, value: Vec<u8>) {
        let then = vec![Op::Put { key, value, lease: None }];
        self.store.inner.txn(Txn { when: vec![], then }).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn crashed_host_starts_with_its_newest_exports() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "old"), published("revoked", "key")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a old", "h1 revoked key"]).await;
    one.publish.send_replace(Some(vec![published("a", "new")]));
    shows(&two, &["h1 a new"]).await;

    site.store.gone.send_replace(true);
    let two = site.crash("h2", two);
    shows(&two, &["h1 a new"]).await;
    keeps_showing(&two, &["h1 a new"], 600).await;
}

#[tokio::test(start_paused = true)]
async fn one_change_adds_one_short_line_to_the_saved_exports() {
    let site = Site::new();
    let mut all: Vec<WantedExport> = (0..300).map(|at| published(&format!("f{at}"), "1")).collect();
    let one = site.start("h1", &all);
    let two = site.start("h2", &[]);
    shows_count(&two, 300).await;
    let before = std::fs::read(site.saved_file("h2")).unwrap();

    all.push(published("new", "1"));
    one.publish.send_replace(Some(all));
    shows_count(&two, 301).await;
    let after = std::fs::read(site.saved_file("h2")).unwrap();
    assert!(after.starts_with(&before) && after.len() < before.len() + 500, "{}", after.len());
}

#[tokio::test(start_paused = true)]
async fn failed_save_discards_the_file_and_is_reported() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    // A large change needs a new file, which cannot replace a directory.
    std::fs::remove_file(site.saved_file("h2")).unwrap();
    std::fs::create_dir(site.saved_file("h2")).unwrap();
    let large = "x".repeat(400_000);
    one.publish.send_replace(Some(vec![published("a", &large)]));
    shows(&two, &[&format!("h1 a {large}")]).await;
    let message = two.exports.borrow().unsaved.clone().unwrap();
    assert!(message.starts_with("cannot save the collected exports in "), "{message}");

    std::fs::remove_dir(site.saved_file("h2")).unwrap();
    let mut views = two.exports.clone();
    timeout(PATIENCE, views.wait_for(|view| view.unsaved.is_none())).await.unwrap().unwrap();
    site.store.gone.send_replace(true);
    shows(&site.crash("h2", two), &[&format!("h1 a {large}")]).await;
}

#[tokio::test(start_paused = true)]
async fn truncated_saved_exports_are_not_used() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "old")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a old"]).await;
    one.publish.send_replace(Some(vec![published("a", "new")]));
    shows(&two, &["h1 a new"]).await;
    let bytes = std::fs::read(site.saved_file("h2")).unwrap();
    std::fs::write(site.saved_file("h2"), &bytes[..bytes.len() - 20]).unwrap();

    site.store.gone.send_replace(true);
    let two = site.crash("h2", two);
    keeps_showing(&two, &[], 60).await;
    assert_eq!(two.exports.borrow().state, StoreState::Syncing);
}

#[tokio::test(start_paused = true)]
async fn restored_store_with_a_higher_revision_is_doubted() {
    let site = Site::new();
    for _ in 0..20 {
        site.put("/other".to_owned(), Vec::new()).await;
    }
    let _one = site.start("h1", &[published("a", "new")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a new"]).await;
    two.stop(false).await;

    let restored = Site { store: Arc::default(), ..site };
    let one = restored.start_in("restored", "h1", false);
    one.publish.send_replace(Some(vec![published("a", "old")]));
    shows(&one, &["h1 a old"]).await;
    for _ in 0..100 {
        restored.put("/other".to_owned(), Vec::new()).await;
    }
    let two = restored.start("h2", &[]);
    shows(&two, &["h1 a new"]).await;
    keeps_showing(&two, &["h1 a new"], 60).await;
    assert!(two.exports.borrow().doubt.as_ref().unwrap().contains("has older exports"));
    two.follower.accept.send_modify(|count| *count += 1);
    shows(&two, &["h1 a old"]).await;
}

#[tokio::test(start_paused = true)]
async fn running_host_loses_no_export_after_a_long_outage() {
    for export in [published("a", "1"), lasting(10), lasting(120)] {
        let site = Site::new();
        let _one = site.start("h1", &[export]);
        let two = site.start("h2", &[]);
        shows(&two, &["h1 a 1"]).await;
        site.store.gone.send_replace(true);
        keeps_showing(&two, &["h1 a 1"], 300).await;
        assert_eq!(site.lease("h1").await, None);

        site.refuse_hosts(true);
        site.store.gone.send_replace(false);
        keeps_showing(&two, &["h1 a 1"], 14).await;
        site.refuse_hosts(false);
        keeps_showing(&two, &["h1 a 1"], 300).await;
    }
}

#[tokio::test(start_paused = true)]
async fn running_host_loses_no_export_if_its_lease_is_revoked() {
    let site = Site::new();
    let _one = site.start("h1", &[published("a", "1")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    site.refuse_hosts(true);
    site.store.inner.revoke(site.lease("h1").await.unwrap()).await.unwrap();
    keeps_showing(&two, &["h1 a 1"], 3).await;
    site.refuse_hosts(false);
    keeps_showing(&two, &["h1 a 1"], 300).await;
}

#[tokio::test(start_paused = true)]
async fn no_export_expires_while_no_host_can_register() {
    let site = Site::new();
    let _one = site.start("h1", &[published("a", "1")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    sleep(Duration::from_secs(1)).await;
    *site.store.refused.lock().unwrap() = Some(keys::presence_prefix());
    for name in ["h1", "h2"] {
        site.store.inner.revoke(site.lease(name).await.unwrap()).await.unwrap();
    }
    keeps_showing(&two, &["h1 a 1"], 600).await;
}

#[tokio::test(start_paused = true)]
async fn host_that_dies_during_an_outage_leaves_after_it() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    site.store.gone.send_replace(true);
    drop(one);
    keeps_showing(&two, &["h1 a 1"], 300).await;
    site.store.gone.send_replace(false);
    keeps_showing(&two, &["h1 a 1"], 55).await;
    shows(&two, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn export_with_a_short_lifetime_leaves_in_time() {
    let site = Site::new();
    let one = site.start("h1", &[lasting(10)]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    keeps_showing(&two, &["h1 a 1"], 300).await;
    drop(one);
    keeps_showing(&two, &["h1 a 1"], 10).await;
    sleep(Duration::from_secs(7)).await;
    assert_eq!(names(&two.exports.borrow()), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn dead_host_leaves_soon_after_its_short_lifetime() {
    for (seconds, latest_ms) in [(2, 2600), (9, 11_400)] {
        // The host dies at different moments between two renewals.
        for offset_ms in (0..2500).step_by(170) {
            let site = Site::new();
            let one = site.start("h1", &[lasting(seconds)]);
            sleep(Duration::from_millis(offset_ms / 3)).await;
            let two = site.start("h2", &[]);
            shows(&two, &["h1 a 1"]).await;
            keeps_showing(&two, &["h1 a 1"], 20).await;
            sleep(Duration::from_millis(offset_ms)).await;

            let took = time_to_leave(one, &two).await;
            let allowed = Duration::from_secs(seconds)..=Duration::from_millis(latest_ms);
            assert!(allowed.contains(&took), "{took:?} at offset {offset_ms}");
        }
    }
}

/// Kills the exporting host, and returns how long the collecting host keeps its exports.
async fn time_to_leave(exporter: ExchangeTasks, collector: &ExchangeTasks) -> Duration {
    let death = Instant::now();
    drop(exporter);
    shows(collector, &[]).await;
    death.elapsed()
}

#[tokio::test(start_paused = true)]
async fn busy_host_may_be_silent_beyond_its_short_lifetime() {
    let site = Site::new();
    let one = site.start("h1", &[lasting(2)]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    // The host also renews the lease that older agents follow. The two slow reads in a row then
    // keep it silent for more than 3 s.
    for (delay_ms, seconds) in [(200, 5), (1600, 10)] {
        site.delay("h1", delay_ms);
        keeps_showing(&two, &["h1 a 1"], seconds).await;
    }

    // Once it is punctual again, it goes back to its short lease.
    site.delay("h1", 0);
    keeps_showing(&two, &["h1 a 1"], 60).await;
    assert!(time_to_leave(one, &two).await < Duration::from_secs(3));
}

#[tokio::test(start_paused = true)]
async fn slow_store_gives_a_short_lifetime_more_time() {
    // The store becomes slow before the host falls silent, or only when its lease ends.
    for prompt_ms in [0, 6500] {
        let site = Site::new();
        let one = site.start("h1", &[lasting(2)]);
        let two = site.start("h2", &[]);
        shows(&two, &["h1 a 1"]).await;
        let slow_down = async {
            sleep(Duration::from_millis(prompt_ms)).await;
            site.delay("h2", 200);
        };
        let die = async {
            keeps_showing(&two, &["h1 a 1"], 5).await;
            time_to_leave(one, &two).await
        };
        let ((), took) = tokio::join!(slow_down, die);
        let allowed = Duration::from_millis(3500)..Duration::from_secs(7);
        assert!(allowed.contains(&took), "{took:?} after {prompt_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn short_lived_export_leaves_and_returns_with_one_write_each() {
    let site = Site::new();
    let one = site.start("h1", &[lasting(2)]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;
    keeps_showing(&two, &["h1 a 1"], 5).await;

    for (exports, shown) in [(vec![], &[][..]), (vec![lasting(2)], &["h1 a 1"])] {
        let before = site.revision().await;
        one.publish.send_replace(Some(exports));
        shows(&two, shown).await;
        keeps_showing(&two, shown, 30).await;
        assert_eq!(site.revision().await, before + 1, "{shown:?}");
    }
    keeps_showing(&two, &["h1 a 1"], 300).await;
}

#[tokio::test(start_paused = true)]
async fn lease_without_exports_ends_after_a_while() {
    let site = Site::new();
    let one = site.start("h1", &[lasting(600)]);
    shows(&one, &["h1 a 1"]).await;
    keeps_showing(&one, &["h1 a 1"], 5).await;
    let key = keys::lifetime(&host("h1"), 600);
    assert_eq!(site.store.inner.range(&key).await.unwrap().entries.len(), 1);

    one.publish.send_replace(Some(Vec::new()));
    sleep(Duration::from_secs(90)).await;
    assert!(site.store.inner.range(&key).await.unwrap().entries.is_empty());
}

#[tokio::test(start_paused = true)]
async fn short_lived_export_leaves_if_its_withdrawal_is_rejected() {
    let site = Site::new();
    let one = site.start("h1", &[lasting(2)]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1"]).await;

    let records = keys::slot_prefix(&ExportTopic::new("default", "file"));
    *site.store.refused.lock().unwrap() = Some(records);
    one.publish.send_replace(Some(Vec::new()));
    sleep(Duration::from_secs(10)).await;
    assert_eq!(names(&two.exports.borrow()), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn new_host_waits_for_the_others_after_an_outage() {
    let site = Site::new();
    let one = site.start("h1", &[published("a", "1")]);
    shows(&one, &["h1 a 1"]).await;
    site.store.gone.send_replace(true);
    let two = site.start("h2", &[]);
    sleep(Duration::from_secs(300)).await;
    site.refuse_hosts(true);
    site.store.gone.send_replace(false);
    sleep(Duration::from_secs(20)).await;
    assert_eq!(two.exports.borrow().slots.len(), 0);

    site.refuse_hosts(false);
    let mut views = two.exports.clone();
    let complete = timeout(PATIENCE, views.wait_for(|view| !view.slots.is_empty())).await;
    assert_eq!(names(&complete.unwrap().unwrap()), ["h1 a 1"]);
}

#[tokio::test(start_paused = true)]
async fn download_keeps_the_last_version_but_no_withdrawn_export() {
    let site = Site::new();
    let one = site.start("h1", &[published("big", "old"), published("revoked", "key")]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 big old", "h1 revoked key"]).await;
    site.store.stalls_bodies.store(true, Ordering::Relaxed);
    let large = "x".repeat(200_000);
    one.publish.send_replace(Some(vec![published("big", &large)]));
    shows(&two, &["h1 big old"]).await;

    let two = site.crash("h2", two);
    is(&two, StoreState::Live).await;
    keeps_showing(&two, &["h1 big old"], 30).await;
    site.store.stalls_bodies.store(false, Ordering::Relaxed);
    shows(&two, &[&format!("h1 big {large}")]).await;
}

/// Starts h2 with rules that know its key.
fn recipient(site: &Site) -> ExchangeTasks {
    let exchange = site.start("h2", &[]);
    let me = ThisHost { key: exchange.key.clone(), ..ThisHost::new(host("h2")) };
    let rule = CollectRule::Mgmt { kind: "file".into(), pattern: None, span: Default::default() };
    exchange.follower.interest.send_replace(Some(Interest::of(&[rule], me)));
    exchange
}

async fn awaits(exchange: &ExchangeTasks, wanted: &[EarlierVersion]) {
    let mut views = exchange.exports.clone();
    let is_wanted = |view: &ExportsView| {
        view.state == StoreState::Live && view.awaited.iter().map(|one| &one.earlier).eq(wanted)
    };
    let found = timeout(PATIENCE, views.wait_for(is_wanted)).await.is_ok();
    assert!(found, "{:?}", exchange.exports.borrow().awaited);
}

#[tokio::test(start_paused = true)]
async fn export_for_another_key_keeps_its_last_version() {
    let site = Site::new();
    let two = recipient(&site);
    let one = site.start("h1", &[sealed_for(&["h2"], "secret")]);
    shows_count(&two, 1).await;
    let usable = two.exports.borrow().exports.clone();

    *site.store.refused.lock().unwrap() = Some(keys::seal_key(&host("h2")));
    let other = PrivateKey::parse(&format!("x25519-seed:{}", "07".repeat(32))).unwrap();
    site.put(keys::seal_key(&host("h2")), sealing::encode(&other.public())).await;
    awaits(&two, &[EarlierVersion::InUse]).await;
    assert_eq!(two.exports.borrow().exports, usable);

    one.publish.send_replace(Some(vec![]));
    shows(&two, &[]).await;
    one.publish.send_replace(Some(vec![sealed_for(&["h2"], "new")]));
    shows_count(&two, 1).await;
    awaits(&two, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn export_for_a_lost_key_is_awaited() {
    for lost in ["h2/seal.key", "h2"] {
        let site = Site::new();
        let two = recipient(&site);
        let export = WantedExport { life: Life::Permanent, ..sealed_for(&["h2"], "secret") };
        let one = site.start("h1", std::slice::from_ref(&export));
        shows_count(&two, 1).await;
        one.stop(false).await;
        two.stop(true).await;
        let path = site.folder.path().join(lost);
        std::fs::remove_file(&path).or_else(|_| std::fs::remove_dir_all(&path)).unwrap();

        let two = recipient(&site);
        awaits(&two, &[EarlierVersion::Lost]).await;
        two.stop(false).await;
        let two = recipient(&site);
        awaits(&two, &[EarlierVersion::Lost]).await;
        let _one = site.start("h1", &[export]);
        awaits(&two, &[]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn rejected_write_is_retried_with_pauses_and_one_message() {
    let site = Site::new();
    *site.store.refused.lock().unwrap() = Some(keys::convergence_prefix());
    let one = site.start("h1", &[published("a", "1")]);
    one.convergence.send_replace(Some(ConvergenceRecord::new(0, "e", true)));
    says(&one, "XE03").await;
    let mut published = one.published.clone();
    published.mark_unchanged();
    for round in 0..300 {
        one.convergence.send_replace(Some(ConvergenceRecord::new(round, "e", round % 2 == 0)));
        sleep(Duration::from_millis(100)).await;
    }
    let tried = site.store.tried.lock().unwrap().len();
    assert!(tried < 25, "{tried} writes in 30 s");
    assert!(!published.has_changed().unwrap());

    *site.store.refused.lock().unwrap() = None;
    timeout(PATIENCE, published.wait_for(|view| view.messages.is_empty())).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn forbidden_export_waits_alone_for_its_right() {
    let site = Site::new();
    let line = of_kind("line", "x");
    *site.store.refused.lock().unwrap() = Some(keys::slot_prefix(&line.topic()));
    let one = site.start("h1", &[published("a", "1"), published("b", "1"), line.clone()]);
    let two = site.start("h2", &[]);
    shows(&two, &["h1 a 1", "h1 b 1"]).await;
    says(&one, "XE03 line[x] is not published: the export policy does not allow `line`").await;

    one.publish.send_replace(Some(vec![published("a", "2"), line]));
    shows(&two, &["h1 a 2"]).await;

    *site.store.refused.lock().unwrap() = None;
    let mut view = one.published.clone();
    let is_whole = |view: &PublishView| view.messages.is_empty() && view.exports == 2;
    timeout(PATIENCE, view.wait_for(is_whole)).await.unwrap().unwrap();
}
