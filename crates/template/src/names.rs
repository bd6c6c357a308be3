//! Checks the names that the template of a site reads, and resolves the bare ones.
//!
//! An evaluation can reach a value of the site only through a name that has a [`Read`]. Secrets,
//! live updates and `quorate explain` rely on this.

use std::collections::BTreeSet;

use super::Dialect;
use super::built_in::{self, FACTS, NAMES};
use super::lint::EXPORT_NAMES;
use super::read::{FACTS_NAME, ROOTS, Read};
use quorate_base::diag::{Diagnostic, Span, nearest, suggest};

pub const RAW: &str = "to keep the braces, put them between {% raw %} and {% endraw %}";

/// The keys below `me`.
const ME: [&str; 4] = ["facts", "groups", "host", "labels"];

/// The names that the templates at one place of a site can read.
#[derive(Clone, Copy)]
pub struct Declared<'a> {
    pub dialect: Dialect,
    /// The key whose value the template is, for messages.
    pub key: &'a str,
    pub vars: &'a BTreeSet<String>,
    pub has_vars: bool,
    /// `None` outside of a role.
    pub params: Option<&'a BTreeSet<String>>,
    /// `None` where no outputs can be read.
    pub outputs: Option<&'a BTreeSet<String>>,
    pub has_item: bool,
    pub facts: &'a [&'a str],
    /// The names that a collect rule adds.
    pub exported: &'a [&'a str],
}

fn error(message: String, help: &str) -> Diagnostic {
    Diagnostic::error(Span::default(), message).with_help(help)
}

fn warning(message: String, help: &str) -> Diagnostic {
    Diagnostic::warning(Span::default(), message).with_help(help)
}

impl Declared<'_> {
    pub fn is_exported(self, read: &Read) -> bool {
        read.root != "me" && self.exported.contains(&&*read.root)
    }

    /// Adds the reads that a name stands for. The caller sets the place of an error or a warning.
    pub(super) fn resolve(self, read: &Read, all: &mut Vec<Read>) -> Result<(), Diagnostic> {
        let name = read.root.as_str();
        let is_new = self.dialect == Dialect::Site3;
        let is_root = ROOTS.contains(&name) || (name == "item" && self.has_item);
        if is_new && !is_root && !self.is_exported(read) {
            return self.resolve_bare(read, all);
        }
        all.push(read.clone());
        if !self.is_exported(read) {
            return self.check(read);
        }
        // Every role has the parameter `name`.
        let hidden = self.roots_of(name).find(|root| is_new && (*root, name) != ("params", "name"));
        hidden.map_or(Ok(()), |root| {
            let message =
                format!("in a rule, `{name}` belongs to the export, and hides {root}.{name}");
            Err(warning(message, &format!("write `{root}.{name}`, or rename that value")))
        })
    }

    /// The roots below which a name is declared.
    fn roots_of(self, name: &str) -> impl Iterator<Item = &'static str> {
        let param = self.params.is_some_and(|params| params.contains(name)).then_some("params");
        param.into_iter().chain(self.vars.contains(name).then_some("vars"))
    }

    fn resolve_bare(self, read: &Read, all: &mut Vec<Read>) -> Result<(), Diagnostic> {
        let name = read.root.as_str();
        let keys = || read.keys.iter().map(String::as_str);
        let before = all.len();
        all.extend(
            self.roots_of(name).map(|it| read.resolved(it, [name].into_iter().chain(keys()))),
        );
        if let Some(found) = all.get(before).filter(|_| name != FACTS_NAME && !self.has_vars) {
            return self.check(found);
        }
        let built_in = built_in::find(&NAMES, name);
        let fact = if name == FACTS_NAME { keys().next() } else { name.strip_prefix("ansible_") };
        if built_in.is_none() && fact.is_some() && name != FACTS_NAME {
            let reads = self.roots_of(FACTS_NAME);
            let reads = reads.map(|it| read.resolved(it, [FACTS_NAME].into_iter().chain(fact)));
            all.extend(reads.map(|read| Read { is_only_tested: false, ..read }));
        }
        let mut is_known = all.len() > before && self.has_vars;
        let facts =
            FACTS.iter().filter(|(key, ..)| fact.map_or(name == FACTS_NAME, |it| it == *key));
        for (_, paths, _) in built_in.into_iter().chain(facts) {
            is_known = true;
            all.extend(paths.iter().map(|path| read.resolved("me", path.split('.'))));
        }
        if is_known { Ok(()) } else { self.unknown(read) }
    }

    /// Reports a bare name that is neither declared nor built in.
    fn unknown(self, read: &Read) -> Result<(), Diagnostic> {
        let name = read.root.as_str();
        if let Some(help) = replacement(name) {
            return Err(error(format!("`{name}` is not supported"), help));
        }
        if let Some(help) = read.help_for_fact() {
            let report = if read.is_optional { warning } else { error };
            return Err(report(format!("quorate has no fact `{}`", read.path()), &help));
        }
        let declared = self.params.into_iter().flatten().chain(self.vars).map(String::as_str);
        let near = nearest(name, declared.chain(NAMES.iter().map(|(name, ..)| *name)));
        // The variables of a role share a long prefix, which makes any two of them look alike.
        let near = near.filter(|near| !read.is_optional || is_slip(name, near));
        let help = match near.map(|near| format!("did you mean `{near}`?")) {
            Some(help) if read.is_optional => {
                return Err(warning(format!("`{name}` is never defined"), &help));
            }
            None if read.is_optional => return Ok(()),
            _ if name == "item" => return self.check(read),
            near => self.elsewhere(name).or(near),
        };
        let help = help.unwrap_or_else(|| match self.key {
            "if" => format!("declare it under `vars`, or write '{name}' for the text"),
            _ => format!("declare it under `vars`; {RAW}"),
        });
        Err(self.unknown_variable(name, &help))
    }

    /// In a rule, the name may be meant for the export, so the help also lists what that has.
    fn unknown_variable(self, name: &str, help: &str) -> Diagnostic {
        let help = if self.exported.contains(&"exports") {
            format!("each item of `exports` has {EXPORT_NAMES}; otherwise, {help}")
        } else if self.exported.contains(&"fields") {
            format!("the export has {EXPORT_NAMES}; otherwise, {help}")
        } else {
            help.to_owned()
        };
        error(format!("unknown variable `{name}`"), &help)
    }

    /// Checks a name that starts with its root.
    fn check(self, read: &Read) -> Result<(), Diagnostic> {
        let root = read.root.as_str();
        let key = |at: usize| read.keys.get(at).map(String::as_str);
        let (what, declared) = match (root, self.params, self.outputs) {
            ("me", ..) => return self.check_me(key(0), key(1)),
            ("item", ..) if self.has_item => return Ok(()),
            ("item", ..) => {
                return Err(error("`item` is not set here".into(), "`for_each` sets `item`"));
            }
            ("vars", ..) if self.has_vars => ("variable", self.vars),
            ("params", Some(params), _) => ("parameter", params),
            ("outputs", _, Some(outputs)) => ("output", outputs),
            ("vars" | "params" | "outputs", ..) => {
                let help = match root {
                    "params" => "only a role has parameters",
                    "vars" => "the `if` of an override can read only `me`",
                    _ => "read the output in the field of a resource",
                };
                return Err(error(format!("`{}` cannot read `{root}` here", self.key), help));
            }
            _ => {
                let near = nearest(root, ["vars", "params", "outputs", "item", "me"]);
                let help = self.elsewhere(root).or(near.map(|it| format!("did you mean `{it}`?")));
                let help = help.as_deref().unwrap_or(RAW);
                return Err(self.unknown_variable(root, help));
            }
        };
        let Some(name) = key(0) else {
            let help = format!("write `{root}.NAME`; to choose by a value, make that {what} a map");
            return Err(error(format!("the name after `{root}` must be literal"), &help));
        };
        if declared.contains(name) {
            return Ok(());
        }
        known(what, name, declared.iter().map(String::as_str))
    }

    fn check_me(self, key: Option<&str>, below: Option<&str>) -> Result<(), Diagnostic> {
        match (key, below) {
            (Some(key), _) if !ME.contains(&key) => {
                let help = self.path_below_me(key).or_else(|| suggest(key, ME, "its keys are"));
                Err(error(format!("`me` has no key `{key}`"), &help.unwrap_or_default()))
            }
            (Some("facts"), Some(fact)) => {
                known("fact", fact, self.facts.iter().copied()).map_err(|found| Diagnostic {
                    help: self.path_below_me(fact).or(found.help),
                    ..found
                })
            }
            _ => Ok(()),
        }
    }

    /// The help for a property of the host that has another name or place.
    fn path_below_me(self, name: &str) -> Option<String> {
        let fact = match name {
            "hostname" | "fqdn" | "nodename" => return Some("write `me.host`".to_owned()),
            "ipaddress" | "ip_address" | "ipv4" => "ip",
            "distribution" | "operatingsystem" => "os",
            "os_family" | "osfamily" => "os_like",
            "processorcount" | "num_cpus" | "cores" => "cpus",
            _ if self.facts.contains(&name) => name,
            _ => return None,
        };
        Some(format!("write `me.facts.{fact}`"))
    }

    /// The help for a name that is valid with another spelling, or at another place.
    fn elsewhere(self, name: &str) -> Option<String> {
        Some(match name {
            _ if let Some(root) = self.roots_of(name).next() => format!("write `{root}.{name}`"),
            _ if self.outputs.is_some_and(|it| it.contains(name)) => {
                format!("write `outputs.{name}`")
            }
            _ if ME.contains(&name) => format!("write `me.{name}`"),
            "inventory_hostname" | "ansible_hostname" => "write `me.host`".to_owned(),
            "exports" => "only `gather` can read `exports`".to_owned(),
            _ if name.starts_with("ansible_") => "the facts are in `me.facts`".to_owned(),
            "grains" => "the facts are in `me.facts`, as in `me.facts.os`".to_owned(),
            "pillar" | "hiera" => "declare the value under `vars`, and read `vars.NAME`".to_owned(),
            _ => return self.path_below_me(name),
        })
    }
}

fn is_slip(typed: &str, meant: &str) -> bool {
    strsim::osa_distance(&typed.to_lowercase(), &meant.to_lowercase()) <= 2.min(typed.len() / 3)
}

/// What to use in place of a name, a function or a filter of Ansible that quorate leaves out.
pub(crate) fn replacement(name: &str) -> Option<&'static str> {
    Some(match name {
        "hostvars"
        | "groups"
        | "play_hosts"
        | "ansible_play_hosts"
        | "ansible_play_hosts_all"
        | "ansible_play_batch" => {
            "let each host export a `value`, and render the file in a collect rule with `gather`"
        }
        "lookup" | "query" | "q" => {
            "use an `output` resource for a command or a file of the host, `include` for a file \
             of the site, or a secret"
        }
        "now" | "strftime" | "to_datetime" | "ansible_date_time" | "template_run_date" => {
            "the time would change the result at each run; remove it, or use an `output` resource"
        }
        "random" | "shuffle" | "random_mac" => {
            "use a `password` or an `output` resource, or compute a fixed value with `hash`"
        }
        "password_hash" => "store the hash as a secret, or compute it in an `output` resource",
        "from_yaml" | "from_yaml_all" => "declare the data as a variable, or use `from_json`",
        _ => return None,
    })
}

/// Checks that `name` is among the declared names. The caller sets the place of the error.
pub fn known<'n>(
    what: &str,
    name: &str,
    declared: impl IntoIterator<Item = &'n str> + Clone,
) -> Result<(), Diagnostic> {
    if declared.clone().into_iter().any(|other| other == name) {
        return Ok(());
    }
    let found = Diagnostic::error(Span::default(), format!("unknown {what} `{name}`"));
    let is_misspelt = nearest(name, declared.clone()).is_some();
    let step = match what {
        _ if is_misspelt => None,
        "variable" => Some("declare it under `vars`".to_owned()),
        "parameter" => Some("declare it under `params` in the role's file".to_owned()),
        "group" => Some("declare it under `groups`".to_owned()),
        "output" => Some("declare an `output` resource with this name".to_owned()),
        "role" => Some(format!("create roles/{name}/role.yaml")),
        _ => None,
    };
    let parts = step.into_iter().chain(suggest(name, declared, "known names"));
    Err(Diagnostic { help: parts.reduce(|step, names| format!("{step}; {names}")), ..found })
}
