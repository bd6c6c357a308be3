//! The recipes of the book that the hosts run: their graph, and the files that they gather.
//!
//! Each exported value names its host and an edition, as in `key-h2-7`. Every edit has a higher
//! edition, so a gathered file shows exactly which exports it was made from.

use std::collections::BTreeMap;
use std::time::Duration;

use super::schedule::hosts;

/// The `lifetime` of a backend. It is the shortest one that the agent accepts.
pub(super) const SHORT_LIFETIME: Duration = Duration::from_secs(10);
/// The lifetime of an export without the key `lifetime`.
pub(super) const DEFAULT_LIFETIME: Duration = Duration::from_secs(60);
/// The last line of the record of a reload. A record without it was interrupted.
pub(super) const END_OF_RELOAD: &str = "end of reload\n";

/// The edition of each host's entry in a gathered file, by the number of the host.
pub(super) type Entries = BTreeMap<u8, u32>;

/// One export of each host, and the file that gathers these exports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Recipe {
    /// The backends of a load balancer, with a short lifetime.
    Backends,
    /// The SSH keys of all hosts. Each key comes from an output.
    KnownHosts,
    /// The WireGuard peers, which are all other hosts.
    Mesh,
    /// The targets of Prometheus as JSON, with the default lifetime.
    Targets,
    /// The grants of a database, with sealed passwords.
    Grants,
}

impl Recipe {
    pub(super) const ALL: [Recipe; 5] =
        [Recipe::Backends, Recipe::KnownHosts, Recipe::Mesh, Recipe::Targets, Recipe::Grants];

    /// The name of the export, of the rule and of the gathered file.
    pub(super) fn name(self) -> &'static str {
        match self {
            Recipe::Backends => "backends",
            Recipe::KnownHosts => "known_hosts",
            Recipe::Mesh => "mesh",
            Recipe::Targets => "targets",
            Recipe::Grants => "grants",
        }
    }

    pub(super) fn named(name: &str) -> Option<Recipe> {
        Recipe::ALL.into_iter().find(|recipe| recipe.name() == name)
    }

    /// How long an export outlives its host. `None` if it is permanent.
    pub(super) fn lifetime(self) -> Option<Duration> {
        match self {
            Recipe::Backends => Some(SHORT_LIFETIME),
            Recipe::Targets => Some(DEFAULT_LIFETIME),
            Recipe::KnownHosts | Recipe::Mesh | Recipe::Grants => None,
        }
    }

    /// Whether the file on `collector` has an entry for `exporter`.
    pub(super) fn lists(self, collector: u8, exporter: u8) -> bool {
        self != Recipe::Mesh || collector != exporter
    }

    fn kind(self) -> &'static str {
        match self {
            Recipe::Backends => "kv",
            Recipe::KnownHosts | Recipe::Mesh | Recipe::Targets => "value",
            Recipe::Grants => "file",
        }
    }

    fn value(self, host: &str, edition: u32) -> String {
        let word = match self {
            Recipe::Backends => "port",
            Recipe::KnownHosts => "key",
            Recipe::Mesh => "peer",
            Recipe::Targets => "address",
            Recipe::Grants => "password",
        };
        format!("{word}-{host}-{edition}")
    }

    /// The text of one entry in the gathered file.
    fn entry(self, host: &str, value: &str) -> String {
        match self {
            Recipe::Backends => format!("server {host}:{value};\n"),
            Recipe::KnownHosts => format!("{host},{host}.lan {value}\n"),
            Recipe::Mesh => format!("[Peer]\nPublicKey = {value}\nEndpoint = {host}:51820\n"),
            Recipe::Targets => format!("\"{value}\""),
            Recipe::Grants => format!("ALTER ROLE {host} PASSWORD '{value}';\n"),
        }
    }

    /// The template of the gathered file.
    fn template(self) -> String {
        let field = match self {
            Recipe::Backends => "{{ e.fields.value }}",
            Recipe::KnownHosts | Recipe::Mesh => "{{ e.fields.any }}",
            Recipe::Grants => "{{ e.fields.content }}",
            Recipe::Targets => {
                let targets = r#"exports | map(attribute="fields.any") | list"#;
                return format!("{{{{ [{{\"targets\": {targets}}}] | to_json(indent=2) }}}}\n");
            }
        };
        format!("{{% for e in exports %}}{}{{% endfor %}}", self.entry("{{ e.host }}", field))
    }

    /// The gathered file with these entries, apart from white space.
    pub(super) fn render(self, entries: &Entries) -> String {
        let entry = |(number, edition): (&u8, &u32)| {
            let host = format!("h{number}");
            self.entry(&host, &self.value(&host, *edition))
        };
        let entries: Vec<String> = entries.iter().map(entry).collect();
        match self {
            Recipe::Targets => format!("[{{\"targets\": [{}]}}]\n", entries.join(", ")),
            _ => entries.concat(),
        }
    }

    /// Reads a gathered file. Returns `None` if the template cannot have made this text.
    pub(super) fn parse(self, text: &str) -> Option<Entries> {
        let entry = |word: &str| {
            let (host, edition) = word.split_once("-h")?.1.split_once('-')?;
            Some((host.parse().ok()?, edition.parse().ok()?))
        };
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        let entries: Entries = words.filter_map(entry).collect();
        let without_spaces = |text: &str| text.split_whitespace().collect::<String>();
        (without_spaces(&self.render(&entries)) == without_spaces(text)).then_some(entries)
    }
}

/// The graph file of one host.
pub(super) struct Graph<'a> {
    /// The gathered files are in its directory `files`. Each reload copies its file to `reloads`.
    pub(super) folder: &'a str,
    /// The edition of each export of the host.
    pub(super) exports: &'a BTreeMap<Recipe, u32>,
    pub(super) collects: &'a [Recipe],
    /// The hosts for which the password is sealed.
    pub(super) databases: &'a [u8],
}

impl Graph<'_> {
    /// The graph as YAML. The key `file` comes first, so that a caller can add files there.
    pub(super) fn text(&self) -> String {
        let folder = self.folder;
        let mut resources: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        let mut add = |kind, fields: String| resources.entry(kind).or_default().push(fields);
        for directory in ["files", "reloads"] {
            add("file", format!("name: '{folder}/{directory}/', state: exists"));
        }
        for (recipe, edition) in self.exports {
            let value = recipe.value("{{ me.host }}", *edition);
            if *recipe == Recipe::KnownHosts {
                add("output", format!("name: key, shell: /bin/sh, cmd: 'echo {value}'"));
            }
            add(
                recipe.kind(),
                format!("name: {}, {}", recipe.name(), self.export(*recipe, &value)),
            );
        }
        for name in self.collects.iter().map(|recipe| recipe.name()) {
            let copy = format!("cat files/{name} && echo {}", END_OF_RELOAD.trim_end());
            let command = format!("cd \"{folder}\" && {{ {copy}; }} >reloads/{name}.$$");
            let fields = format!("shell: /bin/sh, cmd: '{command}', refreshonly: true");
            add("exec", format!("name: reload-{name}, {fields}"));
        }

        let mut text = "language: 3\ngraph: chaos\nresources:\n".to_owned();
        for kind in ["file", "kv", "output", "value", "exec"] {
            let Some(declarations) = resources.get(kind) else { continue };
            text.push_str(&format!("  {kind}:\n"));
            text.extend(declarations.iter().map(|fields| format!("  - {{{fields}}}\n")));
        }
        text.push_str("collect:\n");
        text.extend(self.collects.iter().map(|recipe| self.rule(*recipe)));
        text
    }

    /// The fields of the exported resource.
    fn export(&self, recipe: Recipe, value: &str) -> String {
        match recipe {
            Recipe::Backends => {
                let seconds = SHORT_LIFETIME.as_secs();
                format!("value: '{value}', hidden: true, export: {{lifetime: {seconds}s}}")
            }
            Recipe::KnownHosts => "any: '{{ outputs.key }}', export: {lifetime: permanent}".into(),
            Recipe::Mesh => format!("any: '{value}', export: {{lifetime: permanent}}"),
            Recipe::Targets => format!("any: '{value}', export: true"),
            // Released agents cannot seal a `value`, so the password is a hidden file.
            Recipe::Grants => format!(
                "path: /password, mode: '0600', content: '{value}', hidden: true, \
                 export: {{to: [{}], seal: [content], lifetime: permanent}}",
                hosts(self.databases)
            ),
        }
    }

    fn rule(&self, recipe: Recipe) -> String {
        let folder = self.folder;
        let name = recipe.name();
        let kind = recipe.kind();
        let own = if recipe == Recipe::Mesh { "exclude" } else { "include" };
        let content = serde_json::Value::from(recipe.template());
        format!(
            "- rule: {name}
  kind: {kind}
  where: {{name: {name}}}
  self: {own}
  notify: exec[reload-{name}]
  gather:
    kind: file
    name: gathered-{name}
    path: '{folder}/files/{name}'
    mode: '0600'
    content: {content}
"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gathered_file_gives_back_its_entries() {
        for recipe in Recipe::ALL {
            for entries in [Entries::new(), Entries::from([(1, 7), (3, 12)])] {
                assert_eq!(recipe.parse(&recipe.render(&entries)), Some(entries), "{recipe:?}");
            }
        }
    }

    #[test]
    fn partial_doubled_or_foreign_entry_is_unreadable() {
        for text in [
            "server h1:port-h1-7;\nserver h2:po",
            "server h1:port-h1-7;\nserver h1:port-h1-7;\n",
            "server h2:port-h1-7;\n",
            "server h1:key-h1-7;\n",
            "server h1:;\n",
        ] {
            assert_eq!(Recipe::Backends.parse(text), None, "{text}");
        }
    }
}
