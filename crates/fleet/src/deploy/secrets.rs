//! Seals the secrets of a site for the hosts that may read them.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use serde::Serialize;
use zeroize::Zeroizing;

use super::source::{Source, shown_path};
use super::{NOTHING_DEPLOYED, failed, names};
use crate::CommandError;
use crate::findings::has_colour;
use crate::known::{Known, read_directory, silent};
use quorate_base::ident::HostName;
use quorate_base::seal::PrivateKey;
use quorate_base::secrets::age::{self, SecretFlaw};
use quorate_base::stderr::tell;
use quorate_base::store::{Compare, Op, Store, Txn};
use quorate_base::{diag, task};
use quorate_exchange::deploys::accepted::AcceptedKeys;
use quorate_exchange::deploys::sealed::{Sealed, Wanted};
use quorate_exchange::deploys::{DeployRecord, Deploys, Directory};
use quorate_exchange::exports::records::keys;
use quorate_exchange::exports::sealing::Keys;
use quorate_site::expand::{self, Secret, outline_of_secret};

/// The secrets of a new deploy, before they are sealed.
#[derive(Default)]
pub struct Secrets {
    wanted: Vec<Wanted>,
    /// The paths of those that hold a map.
    maps: BTreeSet<String>,
    /// The secrets of the newest deploy.
    earlier: Sealed,
    /// The secrets of a later deploy that was rolled back. The same files then give the same
    /// deploy, which the command recognises.
    undone: Sealed,
    accepted: AcceptedKeys,
}

/// The hosts that a deploy gives a secret for the first time.
#[derive(Serialize)]
pub struct NewReaders {
    secret: String,
    file: String,
    hosts: Vec<String>,
}

impl fmt::Display for NewReaders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (file, hosts) = (shown_path(&self.file), self.hosts.join(", "));
        let readers = if self.hosts.len() == 1 { "reader" } else { "readers" };
        writeln!(f, "secret    {} ({file}), new {readers}: {hosts}", self.secret)
    }
}

impl Secrets {
    /// Finds the readers of each secret, and warns about what makes the secrets unsafe or unusable.
    pub async fn of(
        source: &Source,
        known: &Known,
        store: &dyn Store,
    ) -> Result<Self, CommandError> {
        let sealed = async |id| sealed_in(id, known, store).await;
        // Even a deploy without secrets can push an old one out of the store.
        let mut accepted = stored_keys(known)?;
        for id in accepted.to_take_over(&known.deploys) {
            accepted.accept(sealed(Some(id)).await?.keys());
            accepted.taken_over = id;
        }
        let sites = sites_with_secrets(&source.directory);
        if sites.is_empty() {
            return Ok(Secrets { accepted, ..Secrets::default() });
        }
        let newest = known.deploys.newest().map(|(id, _)| id);
        let last = known.deploys.iter().next_back().map(|(id, _)| id);
        let earlier = sealed(newest).await?;
        let undone = sealed(last.filter(|_| last != newest)).await?;
        let keys = Keys::of(store.range(&keys::seal_keys_prefix()).await.map_err(silent)?);
        // A reader that is offline may be known only by its facts.
        let is_away = |host: &HostName| {
            let is_known = known.hosts.contains_key(host) || known.site.is_decommissioned(host);
            !is_known && known.facts.contains_key(host)
        };
        let follows =
            known.hosts.iter().filter(|(_, it)| it.follows()).map(|(name, _)| name.clone());
        let (mut wanted, mut keyless) = (BTreeMap::new(), Vec::new());
        for host in follows.chain(accepted.hosts().filter(is_away)) {
            let Some(site) = source.directory.graph_file(&host).and_then(|it| sites.get(it)) else {
                continue;
            };
            let secrets = known.preview(&host, |host| site.secrets_of(host));
            let key = keys.get(&host, known.auth_since).copied().or_else(|| accepted.of(&host));
            let Some(key) = key else {
                keyless.extend((!secrets.is_empty()).then_some(host));
                continue;
            };
            for secret in secrets {
                let new = || Wanted { secret: secret.clone(), readers: BTreeMap::new() };
                wanted.entry(&secret.path).or_insert_with(new).readers.insert(host.clone(), key);
            }
        }
        let maps = sites.values().flat_map(|site| site.secret_maps()).map(|it| it.path.clone());
        let wanted = wanted.into_values().collect();
        let secrets = Secrets { wanted, maps: maps.collect(), earlier, undone, accepted };
        secrets.warn(known, &keyless);
        Ok(secrets)
    }

    fn warn(&self, known: &Known, keyless: &[HostName]) {
        if !keyless.is_empty() {
            let hosts = names(keyless);
            let next = "start the agent there, and deploy again";
            tell(format_args!(
                "warning: no secret is sealed for {hosts}: it has no key yet; {next}\n"
            ));
        }
        let why = match (known.auth_since, known.unenforced.as_slice()) {
            _ if self.new_readers().is_empty() => return,
            (None, _) => "without authentication; run `quorate cluster auth enable`".to_owned(),
            (Some(_), []) => return,
            (Some(_), hosts) => format!("with the etcd on {}; upgrade it", names(hosts)),
        };
        tell(format_args!("warning: any host can change labels and keys to get a secret {why}\n"));
    }

    pub fn has_map(&self) -> bool {
        !self.maps.is_empty()
    }

    pub fn new_readers(&self) -> Vec<NewReaders> {
        let one = |wanted: &Wanted| NewReaders {
            secret: wanted.secret.variable.clone(),
            file: wanted.secret.path.clone(),
            hosts: self.earlier.new_readers(wanted).iter().map(ToString::to_string).collect(),
        };
        self.wanted.iter().map(one).filter(|readers| !readers.hosts.is_empty()).collect()
    }

    /// The readers whose key differs from the one that was last accepted.
    pub fn changed_keys(&self) -> Vec<HostName> {
        let readers = self.wanted.iter().flat_map(|wanted| &wanted.readers);
        let changed =
            readers.filter(|(host, key)| self.accepted.of(host).is_some_and(|it| it != **key));
        Vec::from_iter(changed.map(|(host, _)| host.clone()).collect::<BTreeSet<_>>())
    }

    /// Stores the keys of the readers as accepted. Call this before the deploy is stored.
    pub async fn remember_keys(
        &self,
        known: &Known,
        store: &dyn Store,
    ) -> Result<(), CommandError> {
        let mut accepted = self.accepted.clone();
        accepted.accept(self.wanted.iter().flat_map(|wanted| wanted.readers.clone()));
        if accepted == stored_keys(known)? {
            return Ok(());
        }
        let key = AcceptedKeys::key();
        let is_unchanged = match &known.accepted_keys {
            Some(entry) => Compare::Revision(key.clone(), entry.revision),
            None => Compare::Missing(key.clone()),
        };
        let then = vec![Op::Put { key, value: accepted.encode(), lease: None }];
        let done = store.txn(Txn { when: vec![is_unchanged], then }).await.map_err(silent)?;
        if done.applied || stored_keys(&Known::read(store).await?)? == accepted {
            return Ok(());
        }
        Err(failed(format!("somebody else is deploying secrets{NOTHING_DEPLOYED}; try again")))
    }

    /// Whether sealing must decrypt a secret.
    pub fn need_identity(&self) -> bool {
        self.wanted.iter().any(|wanted| !self.copy_earlier(wanted, &mut Sealed::default()))
    }

    /// Adds a secret as an earlier deploy has sealed it. Returns false if none has.
    fn copy_earlier(&self, wanted: &Wanted, sealed: &mut Sealed) -> bool {
        let is_map = self.maps.contains(&wanted.secret.path);
        let is_usable = |from: &&Sealed| !is_map || from.outline(&wanted.secret).is_some();
        let mut earlier = [&self.earlier, &self.undone].into_iter().filter(is_usable);
        earlier.any(|from| sealed.copy(from, wanted))
    }

    /// Returns the directory with the sealed secrets. Decrypts only the age files that have changed
    /// or have a new reader. `accepted` are the hosts whose key may have changed.
    pub async fn seal(
        &self,
        directory: &Directory,
        identity: Option<&Path>,
        accepted: &[HostName],
    ) -> Result<Directory, CommandError> {
        let mut changed = self.changed_keys();
        changed.retain(|host| !accepted.contains(host));
        if !changed.is_empty() {
            return Err(failed(format!(
                "the key of {} has changed{NOTHING_DEPLOYED}. If you have reinstalled the host, \
                 pass `--accept-new-key {}`. Otherwise another machine may be using its name",
                names(&changed),
                names(&changed).replace(' ', "")
            )));
        }
        let mut sealed = Sealed::default();
        for wanted in &self.wanted {
            let secret = &wanted.secret;
            let is_map = self.maps.contains(&secret.path);
            if self.copy_earlier(wanted, &mut sealed) {
                continue;
            }

            let text = decrypt(wanted, identity).await?;
            sealed.seal(wanted, &text, &sender_key()?).map_err(|host| {
                failed(format!("the public key of {host} is invalid{NOTHING_DEPLOYED}"))
            })?;
            if is_map {
                let outline = outline_of_secret(&text).map_err(|why| {
                    let path = shown_path(&secret.path);
                    let name = &secret.variable;
                    failed(format!(
                        "the site uses {name} as a map, but {path} {why}{NOTHING_DEPLOYED}"
                    ))
                })?;
                sealed.set_outline(secret, outline);
            }
        }
        for site in sites_with_secrets(directory).values() {
            refuse_flawed(site, &|secret| sealed.flaw_of(secret))?;
        }
        match self.wanted.is_empty() {
            true => Ok(directory.clone()),
            false => sealed.add_to(directory).map_err(failed),
        }
    }
}

/// The sites of a directory that have secrets, by name.
pub fn sites_with_secrets(directory: &Directory) -> BTreeMap<&str, expand::Source> {
    // Compiling a large site takes long, and most directories have no age file.
    let mut contents = directory.paths().filter_map(|path| directory.read(path));
    if !contents.any(Secret::is_age_file) {
        return BTreeMap::new();
    }
    let mut sites = crate::select::sites(directory);
    sites.retain(|_, site| site.secrets().next().is_some());
    sites
}

/// Fails if a secret is empty or would cut a line, and prints where.
pub fn refuse_flawed(
    site: &expand::Source,
    flaw_of: &dyn Fn(&Secret) -> Option<SecretFlaw>,
) -> Result<(), CommandError> {
    let mut mistakes = site.secret_mistakes(flaw_of);
    if !diag::refuse_mistakes(&mut mistakes) {
        return Ok(());
    }
    tell(site.sources().render(&mistakes, has_colour()));
    Err(failed("the site has a mistake in its secrets; nothing has changed"))
}

fn stored_keys(known: &Known) -> Result<AcceptedKeys, CommandError> {
    let Some(entry) = &known.accepted_keys else { return Ok(AcceptedKeys::default()) };
    AcceptedKeys::decode(&entry.value).ok_or_else(|| {
        failed(format!("{} is damaged or too new; update quorate on this machine", entry.key))
    })
}

/// The secrets of a stored deploy.
async fn sealed_in(
    id: Option<u64>,
    known: &Known,
    store: &dyn Store,
) -> Result<Sealed, CommandError> {
    let Some(id) = id else { return Ok(Sealed::default()) };
    let directory = read_directory(store, &known.deploys, id).await?;
    Ok(directory.as_ref().map(Sealed::of).unwrap_or_default())
}

/// Warns about the hosts that cannot open the secrets of the deploy that a rollback gives them.
pub(crate) async fn warn_about_lacking_secrets(
    known: &Known,
    after: &Deploys,
    store: &dyn Store,
) -> Result<(), CommandError> {
    let keys = Keys::of(store.range(&keys::seal_keys_prefix()).await.map_err(silent)?);
    let mut returning: BTreeMap<u64, Vec<HostName>> = BTreeMap::new();
    for (name, host) in known.hosts.iter().filter(|(_, host)| host.follows()) {
        let may_have_secrets = |it: &DeployRecord| it.files_sha256.as_ref() != Some(&it.sha256);
        if let Some((id, record)) = after.of_host(name)
            && may_have_secrets(record)
            && host.runs() != Some(id)
        {
            returning.entry(id).or_default().push(name.clone());
        }
    }

    for (id, hosts) in returning {
        let Ok(directory) = read_directory(store, &known.deploys, id).await? else { continue };
        let sites = sites_with_secrets(&directory);
        let mut running: BTreeMap<Option<u64>, Sealed> = BTreeMap::new();
        let mut lacking = Vec::new();
        for host in hosts {
            let Some(site) = directory.graph_file(&host).and_then(|name| sites.get(name)) else {
                continue;
            };
            let runs = known.hosts[&host].runs();
            if let Entry::Vacant(place) = running.entry(runs) {
                place.insert(sealed_in(runs, known, store).await?);
            }

            // The host does the same.
            let mut sealed = Sealed::of(&directory);
            sealed.borrow(&running[&runs], &host);
            let key = keys.get(&host, known.auth_since);
            let can_open = |secret: &&Secret| {
                sealed
                    .key_of(&secret.path, &host)
                    .is_some_and(|own| key.is_none_or(|it| *it == own))
            };
            if !known.preview(&host, |host| site.secrets_of(host)).iter().all(can_open) {
                lacking.push(host);
            }
        }
        if !lacking.is_empty() {
            tell(format_args!(
                "warning: {} cannot return to deploy {id}, whose secrets are sealed for other \
                 hosts or for an earlier key; to give all hosts its files, run \
                 `quorate deploy get {id} deploy-{id} && \
                 quorate deploy --again --age-identity FILE deploy-{id}`\n",
                names(&lacking)
            ));
        }
    }
    Ok(())
}

async fn decrypt(
    wanted: &Wanted,
    identity: Option<&Path>,
) -> Result<Zeroizing<String>, CommandError> {
    let (path, encrypted) = (shown_path(&wanted.secret.path), wanted.secret.encrypted.clone());
    let identity = identity.map(Path::to_owned).ok_or_else(|| {
        let why = "is new, has changed or has a new reader";
        failed(format!("{path} {why}{NOTHING_DEPLOYED}; pass `--age-identity FILE`"))
    })?;
    // `age` may wait for a passphrase or a hardware key, and Ctrl-C must work meanwhile.
    let text = task::spawn_blocking(move || age::decrypt(&encrypted, &identity)).await;
    let text = text.map_err(|why| why.to_string()).flatten();
    text.map(Zeroizing::new).map_err(|why| failed(format!("cannot decrypt {path}: {why}")))
}

fn sender_key() -> Result<PrivateKey, CommandError> {
    let mut seed = Zeroizing::new([0; 32]);
    getrandom::fill(&mut *seed).map_err(|why| failed(format!("cannot generate a key: {why}")))?;
    Ok(PrivateKey::new(seed))
}
