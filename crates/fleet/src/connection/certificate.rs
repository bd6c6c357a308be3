//! Stores the client certificates that commands need on a machine without an agent. The
//! machine has one certificate for each cluster.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use crate::CommandError;
use quorate_agent::Surroundings;
use quorate_base::state_file::{Survives, write};
use quorate_cluster::runtime::Deployer;
use quorate_cluster::tls::Secret;
use quorate_cluster::tls::token::{Token, digest};

/// The name of the directory that holds the certificates. Its parent directory also holds this
/// user's state directories, which are named after hosts. No host can be named `.deployer`, so the
/// names cannot clash.
const FOLDER: &str = ".deployer";
const AUTHORITY: &str = "authority.crt";
const CERTIFICATE: &str = "deployer.crt";
const KEY: &str = "deployer.key";
/// The file that lists the seeds that the certificate was used with, one per line.
const URLS: &str = "urls";
/// The file with the client URLs that the voters had at the last command, one per line.
const VOTERS: &str = "voters";
/// The file with the name from `--cluster`.
const NAME: &str = "name";
/// The file beside the clusters that has the name from `quorate cluster use`.
const DEFAULT: &str = "default";
/// The file with the port from `--join-port`.
const JOIN_PORT: &str = "join-port";
/// The certificate for each cluster is saved in a separate directory. The directory's name is the
/// hash of the cluster's CA certificate, cut to this many digits.
const DIGITS: usize = 16;

fn root() -> PathBuf {
    let around = Surroundings::read();
    let chosen = around.xdg_state_home.as_ref().map(|home| home.join("quorate"));
    chosen.unwrap_or_else(|| around.state_root()).join(FOLDER)
}

/// A saved certificate.
pub(super) struct Saved {
    /// The directory of the certificate's cluster.
    pub(super) folder: PathBuf,
    pub(super) deployer: Deployer,
    /// Whether the certificate was already used with one of the seeds.
    pub(super) knows_seed: bool,
}

impl Saved {
    /// The seeds, and then the other voters.
    pub(super) fn with_voters(&self, seeds: &[String]) -> Vec<String> {
        let voters = fs::read_to_string(self.folder.join(VOTERS)).unwrap_or_default();
        let others = voters.lines().filter(|url| !seeds.iter().any(|seed| plain(seed) == *url));
        seeds.iter().cloned().chain(others.map(str::to_owned)).collect()
    }

    /// A read-only home is no obstacle, because the seeds still work.
    pub(super) fn note_voters(&self, urls: &[String]) {
        let is_safe =
            |url: &&String| url.starts_with("https://") && !url.contains(char::is_control);
        let text: String = urls.iter().filter(is_safe).flat_map(|url| [plain(url), "\n"]).collect();
        let file = self.folder.join(VOTERS);
        if !text.is_empty() && !fs::read_to_string(&file).is_ok_and(|old| old == text) {
            drop(write(&file, text.as_bytes(), Survives::PowerFailure));
        }
    }
}

/// Returns all saved certificates. Those that were used with one of the `seeds` come first, and
/// among them the one that was saved last.
pub(super) fn all(seeds: &[String]) -> Vec<Saved> {
    let saved = |folder: PathBuf| {
        let read = |name: &str| fs::read_to_string(folder.join(name)).ok();
        let (authority, certificate) = (read(AUTHORITY)?, read(CERTIFICATE)?);
        let deployer = Deployer { authority, certificate, key: Secret::new(read(KEY)?) };
        let urls = read(URLS).unwrap_or_default();
        let knows_seed = urls.lines().any(|url| seeds.iter().any(|seed| plain(seed) == url));
        Some(Saved { folder, deployer, knows_seed })
    };
    let folders = fs::read_dir(root()).into_iter().flatten().flatten();
    let mut all: Vec<Saved> = folders.filter_map(|entry| saved(entry.path())).collect();
    all.sort_by_cached_key(|saved| {
        let at = fs::metadata(saved.folder.join(URLS)).and_then(|file| file.modified()).ok();
        Reverse((saved.knows_seed, at))
    });
    all
}

/// A cluster for which this machine has a certificate.
pub(super) struct Remembered {
    pub(super) name: String,
    pub(super) seeds: Vec<String>,
    pub(super) join_port: Option<u16>,
    folder: PathBuf,
}

/// Returns the clusters that this machine remembers, sorted by name.
pub(super) fn remembered() -> Vec<Remembered> {
    let one = |Saved { folder, .. }| {
        let read = |name: &str| Some(fs::read_to_string(folder.join(name)).ok()?.trim().to_owned());
        let seeds: Vec<String> = read(URLS)?.lines().map(str::to_owned).collect();
        let name = read(NAME).or_else(|| seeds.first().map(|seed| default_name(seed)))?;
        let join_port = read(JOIN_PORT).and_then(|port| port.parse().ok());
        Some(Remembered { name, seeds, join_port, folder })
    };
    let mut known: Vec<Remembered> = all(&[]).into_iter().filter_map(one).collect();
    known.sort_by(|one, other| one.name.cmp(&other.name));
    known
}

/// The name of the remembered cluster that has the CA of this token.
pub fn name_of_authority(token: &Token) -> Option<String> {
    let saved = all(&[]).into_iter().find(|saved| saved.deployer.trusts(token))?;
    remembered()
        .into_iter()
        .find(|cluster| cluster.folder == saved.folder)
        .map(|cluster| cluster.name)
}

/// The name from `quorate cluster use`.
pub(super) fn chosen() -> Option<String> {
    Some(fs::read_to_string(root().join(DEFAULT)).ok()?.trim().to_owned())
}

/// Makes a cluster the one for commands without `--cluster`.
pub fn choose(name: &str) -> Result<(), CommandError> {
    let names: Vec<String> = remembered().into_iter().map(|cluster| cluster.name).collect();
    if !names.iter().any(|known| known == name) {
        let known = if names.is_empty() { "no cluster".to_owned() } else { names.join(", ") };
        return Err(CommandError::failed(format!(
            "{name} is unknown: this machine remembers {known}; add one with `quorate login`"
        )));
    }
    write(&root().join(DEFAULT), name.as_bytes(), Survives::PowerFailure)
        .map_err(CommandError::of("save the choice"))
}

/// The host of a seed, with its port unless that is the usual one.
fn default_name(seed: &str) -> String {
    let address = plain(seed).trim_start_matches("https://");
    address.trim_suffix(":2379").to_owned()
}

/// Checks the value of `--cluster`.
pub fn parse_name(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-:[]".contains(c);
    match (1..=260).contains(&text.len()) && text.chars().all(is_plain) {
        true => Ok(text.to_owned()),
        false => Err("use letters, digits, `.`, `_` and `-`".to_owned()),
    }
}

/// Notes the name and the join port of the cluster with these seeds. Without a name, the cluster
/// keeps the one that it has, also when it gets more seeds.
pub(super) fn label(
    seeds: &[String],
    name: Option<&str>,
    port: Option<u16>,
) -> Result<(), CommandError> {
    let known = remembered();
    let is_own =
        |it: &Remembered| seeds.iter().any(|seed| it.seeds.iter().any(|url| url == plain(seed)));
    let Some(own) = known.iter().find(|it| is_own(it)) else { return Ok(()) };
    let put =
        |file, text: &str| write(&own.folder.join(file), text.as_bytes(), Survives::PowerFailure);
    // These two only save typing, so a read-only home is no obstacle.
    port.filter(|_| port != own.join_port).map(|port| put(JOIN_PORT, &port.to_string()));
    (!own.folder.join(NAME).exists()).then(|| put(NAME, &own.name));
    let Some(name) = name.filter(|name| *name != own.name) else { return Ok(()) };
    if known.iter().any(|it| it.name == name) {
        let why = format!("another cluster is already called {name}; choose another --cluster");
        return Err(CommandError::failed(why));
    }
    put(NAME, name)
        .map_err(|why| CommandError::failed(format!("cannot save the name {name}: {why}")))
}

/// Fails if a login as `name` would delete the key of another cluster. Clusters in
/// different networks can have the same addresses.
pub(super) fn may_name(seeds: &[String], name: &str) -> Result<(), CommandError> {
    let has_seed =
        |it: &Remembered| seeds.iter().any(|seed| it.seeds.iter().any(|url| url == plain(seed)));
    let Some(other) = remembered().into_iter().find(|it| it.name != name && has_seed(it)) else {
        return Ok(());
    };
    Err(CommandError::failed(format!(
        "this machine knows that address as the cluster {0}; pass `--cluster {0}` to replace its \
         key, or set XDG_STATE_HOME to keep both",
        other.name
    )))
}

/// Forgets the seeds of a removed host, whose server may become part of another cluster.
pub(crate) fn replace_seeds(gone: &[String], voters: &[String]) {
    let is_gone = |url: &str| gone.iter().any(|gone| plain(gone) == plain(url));
    for cluster in remembered().into_iter().filter(|it| it.seeds.iter().any(|url| is_gone(url))) {
        let urls = cluster.seeds.iter().chain(voters).filter(|url| !is_gone(url));
        let urls: BTreeSet<&str> = urls.map(|url| plain(url)).collect();
        let text: String = urls.into_iter().flat_map(|url| [url, "\n"]).collect();
        // The name may come from the first seed. A read-only home keeps both as they are.
        for (file, text) in [(NAME, &cluster.name), (URLS, &text)] {
            if !text.is_empty() {
                drop(write(&cluster.folder.join(file), text.as_bytes(), Survives::PowerFailure));
            }
        }
    }
}

/// The remembered clusters that a login with this name or these seeds would replace.
pub fn replaced_by(name: Option<&str>, seeds: &[String]) -> Vec<String> {
    let is_replaced = |it: &Remembered| {
        Some(&*it.name) == name
            || it.seeds.iter().any(|url| seeds.iter().any(|it| plain(it) == url))
    };
    remembered().into_iter().filter(is_replaced).map(|cluster| cluster.name).collect()
}

/// The remembered clusters that have a seed with this property.
pub(crate) fn names_with_seed(is_meant: impl Fn(&str) -> bool) -> Vec<String> {
    let has_seed = |cluster: &Remembered| cluster.seeds.iter().any(|seed| is_meant(seed));
    remembered().into_iter().filter(has_seed).map(|cluster| cluster.name).collect()
}

/// Deletes the login with this name, unless it is the one for these seeds.
pub(super) fn free_name(name: &str, seeds: &[String]) -> Result<(), CommandError> {
    for cluster in remembered() {
        if cluster.name == name && !seeds.iter().any(|seed| cluster.seeds.contains(seed)) {
            fs::remove_dir_all(&cluster.folder)
                .map_err(CommandError::of(format!("remove {}", cluster.folder.display())))?;
        }
    }
    Ok(())
}

fn plain(url: &str) -> &str {
    url.trim_end_matches('/')
}

/// Saves a certificate for later commands, in a directory that is named after the hash of the CA. A
/// certificate from an earlier CA of the same cluster is removed.
pub(super) fn save(seeds: &[String], deployer: &Deployer) -> Result<(), CommandError> {
    let digits = digest(deployer.authority.as_bytes());
    let folder = root().join(digits.get(..DIGITS).unwrap_or_default());
    let of_seeds = all(seeds).into_iter().filter(|saved| saved.knows_seed);
    for former in of_seeds.map(|saved| saved.folder).filter(|former| *former != folder) {
        fs::remove_dir_all(&former).map_err(|why| {
            CommandError::failed(format!("cannot remove {}: {why}", former.display()))
        })?;
    }
    save_in(&folder, seeds, deployer)
}

/// Saves a certificate in `folder`. Each cluster has a separate folder for its certificate.
pub(super) fn save_in(
    folder: &Path,
    seeds: &[String],
    deployer: &Deployer,
) -> Result<(), CommandError> {
    let known = fs::read_to_string(folder.join(URLS)).unwrap_or_default();
    let mut urls: Vec<&str> = known.lines().chain(seeds.iter().map(|url| plain(url))).collect();
    urls.sort_unstable();
    urls.dedup();
    let urls = urls.join("\n") + "\n";
    let files = [
        (KEY, deployer.key.expose()),
        (AUTHORITY, &deployer.authority),
        (CERTIFICATE, &deployer.certificate),
        (URLS, &urls),
    ];
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(folder);
    let written = made.and_then(|()| {
        files.iter().try_for_each(|(name, text)| {
            write(&folder.join(name), text.as_bytes(), Survives::PowerFailure)
        })
    });
    written.map_err(|why| {
        CommandError::failed(format!("cannot save the certificate in {}: {why}", folder.display()))
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn certificate_files_are_private() {
        let home = tempfile::tempdir().unwrap();
        let folder = home.path().join("cluster");
        let deployer = Deployer {
            authority: "a".to_owned(),
            certificate: "c".to_owned(),
            key: Secret::new("secret".to_owned()),
        };
        for url in ["https://h1:2379/", "https://h2:2379"] {
            save_in(&folder, &[url.to_owned()], &deployer).ok().unwrap();
        }
        let urls = fs::read_to_string(folder.join(URLS)).unwrap();
        assert_eq!(urls, "https://h1:2379\nhttps://h2:2379\n");
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&folder), mode(&folder.join(KEY))), (0o700, 0o600));
    }
}
