//! The names that a template reads, as the parser finds them.

/// The names that hold other names.
pub(crate) const ROOTS: [&str; 4] = ["vars", "params", "outputs", "me"];

/// The name of the map of facts. A variable with this name adds or replaces keys.
pub(crate) const FACTS_NAME: &str = "ansible_facts";

/// A name that a template reads, with the literal keys after it: `me.facts.ip` has two keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Read {
    pub root: String,
    pub keys: Vec<String>,
    /// Where the name starts in the texts of the template, in bytes.
    pub offset: usize,
    pub line: usize,
    /// Whether the template only asks if the name has a value, as in `vars.a is defined`.
    pub is_only_tested: bool,
    /// Whether the template tests or assigns the name somewhere, so that it may be undeclared.
    pub is_optional: bool,
    /// The bare name with its keys, if the template has that in place of `root`.
    pub bare: Option<String>,
}

impl Read {
    /// The name with its keys, as in `me.facts.ip`.
    pub fn path(&self) -> String {
        self.keys.iter().fold(self.root.clone(), |path, key| format!("{path}.{key}"))
    }

    /// The name with its keys, as the template has it.
    pub fn written(&self) -> String {
        self.bare.clone().unwrap_or_else(|| self.path())
    }

    /// The variable or the fact of Ansible that a bare name means.
    pub(super) fn subject(&self) -> String {
        let fact = self.keys.first().filter(|_| self.root == FACTS_NAME);
        fact.map_or_else(|| self.root.clone(), |fact| format!("ansible_{fact}"))
    }

    /// Says how to give a value to one of Ansible's facts. `None` for any other name.
    pub fn help_for_fact(&self) -> Option<String> {
        let name = self.written();
        let key = name.strip_prefix("ansible_facts.").or(name.strip_prefix("ansible_"))?;
        let key = key.split('.').next()?;
        Some(format!("declare it under `vars`: `{FACTS_NAME}: {{{key}: VALUE}}`"))
    }

    pub(super) fn resolved<'k>(&self, root: &str, keys: impl IntoIterator<Item = &'k str>) -> Read {
        let keys = keys.into_iter().map(str::to_owned).collect();
        Read { root: root.to_owned(), keys, bare: Some(self.path()), ..*self }
    }
}
