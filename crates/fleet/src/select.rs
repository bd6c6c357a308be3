//! Finds the hosts that the values of `--on` select.

mod nearest;

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) use self::nearest::Nearest;
use super::CommandError;
use super::deploy::names;
use super::known::{Known, read_directory};
use quorate_base::ident::{HostName, listed, shown};
use quorate_base::store::Store;
use quorate_exchange::deploys::progress::KnownHost;
use quorate_exchange::deploys::{DeployedFiles, Directory, Input};
use quorate_site::expand::{self, Roles};
use quorate_template::matching::Globs;

/// Returns the cluster, and the hosts for a question or a job. Groups are those of the newest
/// deploy.
pub async fn select(
    on: &[String],
    store: &dyn Store,
) -> Result<(Known, BTreeMap<HostName, KnownHost>), CommandError> {
    let mut known = Known::read(store).await?;
    // Only its facts are left of an offline host that has no vote and no labels.
    for host in known.facts.keys().filter(|host| !known.site.is_decommissioned(host)) {
        known.hosts.entry(host.clone()).or_default();
    }
    // A word that is no host may be a group.
    let may_be_group = |word: &String| {
        let is_stranger = |name| word != "all" && !known.hosts.contains_key(&name);
        word.starts_with("group:") || HostName::parse(word).is_ok_and(is_stranger)
    };
    let newest = known.deploys.newest().filter(|_| on.iter().any(may_be_group));
    let directory = match newest {
        Some((id, _)) => read_directory(store, &known.deploys, id).await?.ok(),
        None => None,
    };
    let hosts: Vec<HostName> = known.hosts.keys().cloned().collect();
    let on: Vec<String> =
        on.iter().map(|word| if word == "all" { "*".into() } else { word.clone() }).collect();
    let patterns = patterns(("--on", &on), (&hosts, "host"), directory.as_ref(), &known)?;
    let patterns = Globs::new(&patterns).map_err(invalid)?;
    let hosts = known.among(hosts.iter().filter(|host| patterns.matches(host.as_str())));
    Ok((known, hosts))
}

/// Turns the values of a flag such as `--on` into patterns. Each must match one of `hosts`, called
/// `what`.
pub fn patterns(
    (flag, on): (&str, &[String]),
    (hosts, what): (&[HostName], &str),
    directory: Option<&Directory>,
    known: &Known,
) -> Result<Vec<String>, CommandError> {
    let sites = LazyCell::new(|| directory.map(sites).unwrap_or_default());
    let groups = || sites.values().flat_map(|site| site.groups()).collect::<BTreeMap<_, _>>();
    let mut patterns: Vec<String> = Vec::new();
    for word in on {
        let found = if let Some((label, value)) = word.split_once('=') {
            let has = |host: &&HostName| {
                known.site.labels(host).get(label.trim()).is_some_and(|it| it == value.trim())
            };
            hosts.iter().filter(has).map(HostName::to_string).collect()
        } else {
            let all = match word.strip_prefix("group:") {
                Some(group) => groups().get(group).copied().unwrap_or_default(),
                None => std::slice::from_ref(word),
            };
            let globs = Globs::new(all).map_err(invalid)?;
            let matches = hosts.iter().any(|host| globs.matches(host.as_str()));
            if matches { all.to_vec() } else { Vec::new() }
        };

        if found.is_empty() {
            let next = advice(word, hosts, &Vec::from_iter(groups().into_keys()), known);
            return Err(invalid(format!("{flag} {}: matches no {what}; {next}", shown(word))));
        }
        let new: Vec<String> = found.into_iter().filter(|it| !patterns.contains(it)).collect();
        patterns.extend(new);
    }
    Ok(patterns)
}

/// What to write in place of a value of `--on` that matches none of `hosts`.
fn advice(word: &str, hosts: &[HostName], groups: &[&str], known: &Known) -> String {
    let labelled = Vec::from_iter(hosts.iter().map(|it| known.preview(it, |host| host.me.clone())));
    let nearest = Nearest::in_flag(&labelled, groups.to_vec());
    if let Some((label, value)) = word.split_once('=') {
        let hint = nearest.to_label(label.trim(), value.trim());
        return hint.unwrap_or_else(|| "see `quorate host list`".to_owned());
    }

    match word.strip_prefix("group:") {
        Some(_) if groups.is_empty() => {
            "the site has no groups, or has mistakes; run `quorate check`".to_owned()
        }
        Some(group) if groups.contains(&group) => {
            "compare the group's names with `quorate host list`".to_owned()
        }
        Some(group) => nearest
            .to_group(group)
            .unwrap_or_else(|| format!("the groups are {}", shown(&listed(groups)))),
        None => nearest.to_name(word).unwrap_or_else(|| format!("choose from {}", names(hosts))),
    }
}

/// Compiles each graph file of the directory that is a site without mistakes.
pub(crate) fn sites(directory: &Directory) -> BTreeMap<&str, expand::Source> {
    let place =
        Box::new(|_: &Input<'_>, path: &str| Ok(format!("/{}", path.trim_end_matches('/'))));
    let files = Arc::new(DeployedFiles::new(directory.clone(), place));
    let graphs = directory.paths().filter(|it| !it.contains('/') && it.ends_with(".yaml"));
    let read = |(name, text)| {
        Some((name, expand::Source::read(name, text, files.clone(), Roles::Used).source?))
    };
    graphs.filter_map(|name| directory.site(name)).filter_map(read).collect()
}

fn invalid(why: impl ToString) -> CommandError {
    CommandError::failed(why.to_string())
}
