//! Warns about parts of a new deploy that are valid, but probably not what the user wants.

use std::collections::BTreeSet;
use std::path::Path;

use super::parts::{Part, Parts, paths_in};
use super::selectors;
use crate::deploy::source::{paths, shown_path};
use crate::findings::Findings;
use crate::known::Known;
use crate::plan::idle_rules::{IdleRules, is_predictable};
use crate::select::Nearest;
use quorate_base::ident::{HostName, counted, shown};
use quorate_base::spec::{HostSelector, Value};
use quorate_engine::graph::ResourceSpec;
use quorate_exchange::deploys::SITE_FILE;
use quorate_exchange::deploys::progress::KnownHost;
use quorate_exchange::deploys::sealed::SEALED_FILE;
use quorate_site::expand::Memo;
use quorate_template::matching::ThisHost;

/// Returns the warnings as lines for a terminal. `private` lists the files that other users cannot
/// read on this machine.
pub(super) fn of(parts: &Parts, private: &BTreeSet<String>, known: &Known) -> String {
    let hosts = selectors::all_hosts(known);
    let unmatched = parts.sites.values().map(|site| selectors::warnings(site, &hosts));
    let graphs = parts.files.values();
    let graphs = graphs.flat_map(|part| [unused_entries(part, &hosts), exposed_secret(part)]);
    let used = parts.used_paths();
    let is_unused = |path: &&str| !used.contains(path) && *path != SEALED_FILE;
    let unused: Vec<&str> = parts.directory.paths().filter(is_unused).collect();
    let files = [
        opened_files(parts, private),
        stored_secrets(parts, &unused, private),
        unknown_recipients(parts, &hosts),
    ];
    let unused = unused.iter().map(|path| unused_graph(parts, path, known));
    graphs.chain(files).chain(unused).flatten().chain(unmatched).collect()
}

/// Warns about resources whose `hosts` field selects no known host. This is not a mistake, because
/// a matching host may join later. But the cause is often a misspelt name or label.
fn unused_entries(part: &Part, hosts: &[ThisHost]) -> Option<String> {
    let resources = part.program.as_ref()?.resources.iter();
    let mut unused = resources.filter(|one| !hosts.iter().any(|host| one.exists_on(host)));
    let first = unused.next()?;
    let others = match unused.count() {
        0 => String::new(),
        count => format!(" and of {}", counted(count, "other resource")),
    };
    let (line, id) = (first.place(None).line, shown(&first.id.to_string()));
    let nearest = Nearest::in_site(hosts, Vec::new());
    let hint = first.hosts.as_ref().and_then(|selector| nearest.to_selector(selector));
    Some(format!(
        "warning: {}:{line}: no host matches the `hosts` setting of {id}{others}; {}\n",
        shown(&part.name),
        hint.as_deref().unwrap_or("see `quorate host list`")
    ))
}

/// Warns about the rules that select none of the directory's exports, and none in the store.
pub(super) fn idle_rules(parts: &Parts, known: &Known) -> String {
    if !parts.sites.values().all(is_predictable) {
        return String::new();
    }
    let hosts = &selectors::all_hosts(known);
    let follows = |me: &&ThisHost| known.hosts.get(&me.host).is_none_or(KnownHost::follows);
    let (followers, foreign): (Vec<&ThisHost>, Vec<_>) = hosts.iter().partition(follows);

    let mut idle = IdleRules::default();
    let mut graphs = Vec::new();
    let mut others = Vec::new();
    for me in followers {
        match parts.of_host(&me.host).and_then(|part| Some((part.program.as_ref()?, &part.sources)))
        {
            Some((program, sources)) => {
                idle.add_rules(me, program, sources);
                graphs.push((me, program, sources));
            }
            None => others.push(me),
        }
    }

    // The deploy replaces the exports of its own hosts.
    let replaced = BTreeSet::from_iter(graphs.iter().map(|(me, ..)| &me.host));
    for export in known.exports.iter().filter(|it| !replaced.contains(&it.address.from)) {
        idle.add_published(export, &known.site);
    }
    for me in foreign {
        idle.add_foreign_host(&me.host);
    }
    for (me, program, sources) in graphs {
        idle.add_exports(me, program, sources);
    }

    for (name, site) in &parts.sites {
        // `--on` and the steps of a deploy leave out hosts that will get the site later.
        let memo = &mut Memo::default();
        for me in &others {
            if !idle.is_empty()
                && parts.directory.graph_file(&me.host) == Some(name)
                && let Some(program) = known.preview(&me.host, |it| site.for_host(it, memo)).program
            {
                idle.add_exports(me, &program, site.sources());
            }
        }
        // A new host probably resembles the present ones.
        let facts = known.facts.values().next().map(|record| record.facts.clone());
        idle.add_future_exports(site, hosts, &facts.unwrap_or_default());
    }
    // The directory may have the graph file of a host that has not joined, which nothing has read.
    if parts.directory.paths().any(|path| is_unread_graph(parts, path, known)) {
        return String::new();
    }

    let mut found = Findings::default();
    idle.report(&mut found);
    found.report(|_| true).1
}

fn is_unread_graph(parts: &Parts, path: &str, known: &Known) -> bool {
    !path.contains('/')
        && !parts.files.contains_key(path)
        && unused_graph(parts, path, known).is_some()
}

/// Warns about the names in `export.to` of a site that no host has.
fn unknown_recipients(parts: &Parts, hosts: &[ThisHost]) -> Option<String> {
    let programs = parts.expanded.values().filter_map(|part| part.program.as_ref());
    let exports = programs.flat_map(|it| &it.resources).filter_map(|spec| spec.export.as_ref());
    let recipients = exports.flat_map(|export| match &export.terms.to {
        HostSelector::Names(names) => names.as_slice(),
        HostSelector::Labels(_) => &[],
    });
    let mut names: BTreeSet<&str> = recipients.map(String::as_str).collect();
    // A pattern is no host name.
    names.retain(|name| HostName::parse(name).is_ok_and(|it| hosts.iter().all(|me| me.host != it)));
    // The members of groups get a warning of their own.
    for (term, ..) in parts.sites.values().flat_map(|site| site.host_terms()) {
        names.remove(term);
    }

    let hint = Nearest::in_site(hosts, Vec::new()).to_name(names.first()?);
    Some(format!(
        "warning: `export.to` names an unknown host: {}; {}\n",
        paths(names),
        hint.as_deref().unwrap_or("see `quorate host list`")
    ))
}

/// Returns a warning for the first resource that uses `seal` to encrypt exported fields. In a
/// deploy, `seal` protects nothing: the graph file contains the values in plain text, and every
/// host can read that file.
fn exposed_secret(part: &Part) -> Option<String> {
    let mut resources = part.program.as_ref()?.resources.iter();
    let first =
        resources.find(|one| one.export.as_ref().is_some_and(|it| !it.terms.seal.is_empty()))?;
    Some(format!(
        "warning: {}:{}: `seal` does not protect {} here, because every host can read every file \
         of a deploy; use `language: 3` with `secrets` or an `output`\n",
        shown(&part.name),
        first.place(None).line,
        shown(&first.id.to_string())
    ))
}

/// Warns about private files whose content every user of a host could read.
fn opened_files(parts: &Parts, private: &BTreeSet<String>) -> Option<String> {
    let programs = parts
        .files
        .values()
        .chain(parts.expanded.values())
        .filter_map(|part| part.program.as_ref());
    let resources = programs.flat_map(|program| &program.resources).filter(|_| !private.is_empty());
    let closed = resources.clone().filter(|one| is_closed(one));
    let closed: BTreeSet<&Path> = closed.map(path_of).collect();
    let is_open = |one: &&ResourceSpec| !path_of(one).ancestors().any(|it| closed.contains(it));
    let fields = ["source", "template", "fragments"];
    let mut opened = BTreeSet::new();
    for (_, path) in resources.filter(is_open).flat_map(|one| paths_in(one, &fields)) {
        let is_meant =
            |place: &str| place == path || (path.ends_with('/') && place.starts_with(path));
        let inputs = parts.origins.range(path.clone()..).take_while(|(place, _)| is_meant(place));
        opened.extend(inputs.flat_map(|(_, files)| files).filter(|file| private.contains(*file)));
    }
    opened.retain(|file| parts.directory.mode(file) & 0o004 != 0);
    (!opened.is_empty()).then(|| {
        format!(
            "warning: private here, but readable by all users on the hosts: {}; your whole site \
             is private, so set `mode` on the resource\n",
            paths(opened)
        )
    })
}

fn path_of(resource: &ResourceSpec) -> &Path {
    match resource.fields.get("path") {
        Some(Value::Str(path)) => Path::new(path),
        _ => Path::new(resource.id.name()),
    }
}

/// Whether the resource's `mode` keeps other users out of its file or directory.
fn is_closed(resource: &ResourceSpec) -> bool {
    let Some(Value::Str(mode)) = resource.fields.get("mode") else { return false };
    let right = if path_of(resource).to_string_lossy().ends_with('/') { 0o001 } else { 0o004 };
    u32::from_str_radix(mode.trim_start_matches("0o"), 8).is_ok_and(|mode| mode & right == 0)
}

/// Warns about private files that no resource needs. If a graph file is private too, the cause is
/// the user's umask.
fn stored_secrets(parts: &Parts, unused: &[&str], private: &BTreeSet<String>) -> Option<String> {
    let secrets: Vec<&&str> = unused.iter().filter(|path| private.contains(**path)).collect();
    let is_umask = parts.files.keys().any(|name| private.contains(name));
    (!secrets.is_empty() && !is_umask).then(|| {
        format!(
            "warning: private here and not used, but every host can read it in the deploy: {}; \
             list it in .quorateignore\n",
            paths(secrets)
        )
    })
}

/// Warns if an unused file looks like a graph file.
fn unused_graph(parts: &Parts, path: &str, known: &Known) -> Option<String> {
    let text = quorate_base::text::decode(parts.directory.read(path)?).ok()?;
    let name = path.rsplit('/').next()?.to_lowercase();
    let host = host_named(&name, known);
    let is_yaml = name.contains(".yaml") || name.contains(".yml");
    let is_start = |line: &str| {
        let line = line.strip_prefix('{').map_or(line, str::trim_start).replace('"', "");
        ["graph:", "resources:", "collect:"].iter().any(|start| line.starts_with(start))
    };
    let is_graph = match host {
        Some(_) if is_yaml && !path.contains('/') => true,
        _ => (host.is_some() || is_yaml) && text.lines().any(is_start),
    };
    // Hosts that join later use `site.yaml`. And the target of a link is used under another name.
    let is_used = path == SITE_FILE || parts.files.values().any(|part| part.text() == text);
    if let Some(role) = quorate_site::expand::role_of_path(path)
        && !parts.sites.values().any(|site| site.has_role(role))
        && !parts.sites.is_empty()
    {
        return Some(format!("warning: nothing uses the role {}\n", shown(role)));
    }
    let next = match host {
        Some(host) if !known.hosts[host].follows() => format!("{host} runs its own graph file"),
        Some(host) => format!("{host} looks for {host}.yaml at the top of the directory"),
        None => "a host looks for HOST.yaml, and then for site.yaml".to_owned(),
    };
    let path = shown_path(path);
    (is_graph && !is_used).then(|| format!("warning: no host uses the graph file {path}; {next}\n"))
}

/// The host that a file is named after, exactly or nearly: `db1.yml` for `db1.example.com`.
pub fn host_named<'a>(file: &str, known: &'a Known) -> Option<&'a HostName> {
    let stem = file.strip_suffix(".yaml").or(file.strip_suffix(".yml")).unwrap_or(file);
    let short = |name: &str| name.split('.').next().map(str::to_lowercase);
    let hosts = || known.hosts.keys();
    let exact = hosts().find(|host| host.as_str().eq_ignore_ascii_case(stem));
    // `site.yaml` is for all hosts, even if one is called `site.example.com`.
    let near = || hosts().find(|host| short(host.as_str()) == short(stem));
    exact.or_else(near).filter(|_| file != SITE_FILE)
}
