//! The name of a unit, and the paths and commands that follow from it.

use std::fmt;
use std::path::PathBuf;

use super::Scope;

/// The longest name that systemd accepts, in bytes.
const BYTES_MAX: usize = 255;

const SUFFIXES: [&str; 11] = [
    "service",
    "socket",
    "timer",
    "target",
    "path",
    "mount",
    "automount",
    "swap",
    "slice",
    "scope",
    "device",
];

/// A valid name of a unit, with its suffix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitName {
    stem: String,
    suffix: &'static str,
    scope: Scope,
}

impl UnitName {
    /// Checks a name, and adds the suffix `default` if it has none. The error is the problem and
    /// the next step.
    pub fn parse(
        name: &str,
        default: &'static str,
        scope: Scope,
    ) -> Result<Self, (String, &'static str)> {
        let split = |suffix| Some((name.strip_suffix(suffix)?.strip_suffix('.')?, suffix));
        let (stem, suffix) = SUFFIXES.into_iter().find_map(split).unwrap_or((name, default));
        let is_allowed = |sign: char| sign.is_ascii_alphanumeric() || ":-_.\\@".contains(sign);
        let shown = name.escape_debug();
        if stem.is_empty() || stem.starts_with(['-', '.', '@']) || !stem.chars().all(is_allowed) {
            let help = "start with a letter or digit, and add only these signs: - _ . : @ \\";
            return Err((format!("`{shown}` is not a valid name of a systemd unit"), help));
        }
        if stem.ends_with('@') {
            return Err((format!("`{shown}` is a template"), "add an instance after the `@`"));
        }
        if stem.len() + 1 + suffix.len() > BYTES_MAX {
            let problem = format!("the name of the unit has more than {BYTES_MAX} bytes");
            return Err((problem, "choose a shorter name"));
        }
        Ok(UnitName { stem: stem.to_owned(), suffix, scope })
    }

    /// Another unit in the same scope.
    pub fn other(&self, name: &str) -> Option<UnitName> {
        UnitName::parse(name, "service", self.scope).ok()
    }

    /// The type of the unit, such as `service`.
    pub fn suffix(&self) -> &'static str {
        self.suffix
    }

    pub fn scope(&self) -> Scope {
        self.scope
    }

    /// The service with the same name as this unit.
    pub fn service(&self) -> UnitName {
        UnitName { suffix: "service", ..self.clone() }
    }

    /// The name without its suffix and instance. Packages and configuration often have this name.
    pub fn program(&self) -> &str {
        self.stem.split_once('@').map_or(&self.stem, |(program, _)| program)
    }

    /// The place of the administrator's unit file.
    pub fn file(&self) -> PathBuf {
        self.scope.directory().join(self.to_string())
    }

    /// The administrator's unit file and its directory of drop-ins, also those of the template.
    pub fn files(&self) -> Vec<PathBuf> {
        let template =
            self.stem.contains('@').then(|| format!("{}@.{}", self.program(), self.suffix));
        let directory = self.scope.directory();
        let names = [self.to_string()].into_iter().chain(template);
        names.flat_map(|name| [directory.join(&name), directory.join(name + ".d")]).collect()
    }

    /// Every place for the unit's file and drop-ins. The drop-ins of `a-b.service` include those
    /// of `a-.service` and of all services.
    pub fn possible_files(&self) -> Vec<PathBuf> {
        let suffix = self.suffix;
        let mut names =
            Vec::from_iter(self.files().iter().flat_map(|it| it.file_name()).map(PathBuf::from));
        for (dash, _) in self.program().match_indices('-') {
            names.push(format!("{}.{suffix}.d", &self.stem[..=dash]).into());
        }
        names.push(format!("{suffix}.d").into());

        let directories = self.scope.search_path();
        directories
            .iter()
            .flat_map(|directory| names.iter().map(|name| directory.join(name)))
            .collect()
    }

    /// A `systemctl` command for this unit, quoted for a message.
    pub fn systemctl(&self, verb: &str) -> String {
        format!("`systemctl{} {verb} {self}`", self.scope.option())
    }

    /// The command that shows the log of this unit, quoted for a message.
    pub fn journalctl(&self) -> String {
        format!("`journalctl{} -u {self}`", self.scope.option())
    }

    /// Names the unit in a message about two resources that manage it.
    pub fn as_managed_object(&self) -> String {
        match self.scope {
            Scope::System => format!("the unit `{self}`"),
            Scope::Session => format!("the user's unit `{self}`"),
        }
    }
}

impl fmt::Display for UnitName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}", self.stem, self.suffix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(name: &str) -> Option<UnitName> {
        UnitName::parse(name, "service", Scope::System).ok()
    }

    #[test]
    fn name_gets_a_suffix_or_is_rejected() {
        for (name, wanted) in [
            ("nginx", Some("nginx.service")),
            ("nginx.service", Some("nginx.service")),
            ("php8.4-fpm", Some("php8.4-fpm.service")),
            ("ssh.socket", Some("ssh.socket")),
            ("timer", Some("timer.service")),
            ("postgresql@17-main", Some("postgresql@17-main.service")),
            ("", None),
            (".service", None),
            ("..", None),
            ("-x", None),
            ("getty@", None),
            ("getty@.service", None),
            ("../etc/passwd", None),
            ("a b", None),
            ("a\nb", None),
            ("nginx*", None),
            (&"a".repeat(248), None),
        ] {
            assert_eq!(parse(name).map(|unit| unit.to_string()).as_deref(), wanted, "{name:?}");
        }
    }

    #[test]
    fn instance_also_has_the_files_of_its_template() {
        let names = ["a@b.service", "a@b.service.d", "a@.service", "a@.service.d"];
        let files = names.map(|name| Scope::System.directory().join(name));
        assert_eq!(parse("a@b").unwrap().files(), files);
    }
}
