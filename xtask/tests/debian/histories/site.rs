//! The sites that a history passes through, and what each of their parts promises.

use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    AdminKey,
    Sudo,
    Guest,
    Sshd,
    /// An odd version has only the service.
    Nginx,
    Shop,
    Release,
    App,
    Database,
    /// A link to a checkout, or a directory at its path.
    Conf,
}

pub(super) const PARTS: [Part; 10] = [
    Part::AdminKey,
    Part::Sudo,
    Part::Guest,
    Part::Sshd,
    Part::Nginx,
    Part::Shop,
    Part::Release,
    Part::App,
    Part::Database,
    Part::Conf,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    SshdTypo,
    ShopTypo,
    Download,
    Package,
    Crash,
}

impl Fault {
    pub(super) const ALL: [Fault; 5] =
        [Fault::SshdTypo, Fault::ShopTypo, Fault::Download, Fault::Package, Fault::Crash];

    pub(super) fn part(self) -> Option<Part> {
        match self {
            Fault::SshdTypo => Some(Part::Sshd),
            Fault::ShopTypo => Some(Part::Shop),
            Fault::Download => Some(Part::Release),
            Fault::Package => None,
            Fault::Crash => Some(Part::App),
        }
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct Variant {
    pub(super) version: usize,
    /// Changes the names of the resources, and nothing on the host.
    pub(super) name: usize,
    /// The file that has the part: the site, or one of its two roles.
    pub(super) place: usize,
}

#[derive(Clone)]
pub(super) struct Site(pub(super) BTreeMap<Part, Variant>);

/// The SHA-256 of each release.
const RELEASE: &str = "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881";
const RULE: &str = "ann ALL=(ALL) NOPASSWD: ALL";

/// The resources of a part, each after its kind.
fn resources(part: Part, variant: Variant, fault: Option<Fault>) -> Vec<(&'static str, String)> {
    let Variant { version, name, .. } = variant;
    let name = format!("name: {part:?}{name}");
    let either =
        |right, wrong| if fault.and_then(Fault::part) == Some(part) { wrong } else { right };
    let key = |user: &str, file: String| {
        ("ssh:authorized_key", format!("{name}, user: {user}, content: '@{file}@'"))
    };
    match part {
        Part::AdminKey => vec![key("ann", format!("admin{}", version % 2))],
        Part::Guest => vec![key("guest", format!("guest{}", version % 3))],
        Part::Sudo => vec![match version % 3 {
            0 => (
                "file",
                format!("{name}, path: /etc/sudoers.d/ann, content: \"{RULE}\\n\", mode: '0440'"),
            ),
            1 => (
                "line",
                format!("{name}, file: /etc/sudoers, content: '{RULE}', validate: visudo -cf %s"),
            ),
            _ => ("user", "name: ann, groups: [ops]".to_owned()),
        }],
        Part::Sshd => {
            let path = format!("/etc/ssh/sshd_config.d/site{}.conf", version / 3);
            let content = format!("{} {}", either("MaxSessions", "MaxSesions"), version + 4);
            let validate = if version % 2 == 0 { "validate: sshd -t" } else { "" };
            vec![
                ("file", format!("{name}, path: {path}, content: {content}, {validate}")),
                ("svc", "name: ssh, state: running, refresh: restart".to_owned()),
            ]
        }
        Part::Nginx => {
            let service = ("svc", "name: nginx, state: running, startup: enabled".to_owned());
            let package = (version % 2 == 0).then(|| ("pkg", "name: nginx".to_owned()));
            package.into_iter().chain([service]).collect()
        }
        Part::Shop => {
            let included = format!("/etc/nginx/shop{version}.inc");
            let listen = either("listen", "lisen");
            let server = format!("server {{ {listen} 8080 default_server; include {included}; }}");
            let path = format!("/etc/nginx/conf.d/shop{}.conf", version / 2);
            let after = format!("after: 'file[{included}]'");
            vec![
                ("file", format!("name: {included}, content: 'return 200 shop{version};'")),
                (
                    "file",
                    format!(
                        "{name}, path: {path}, content: '{server}', validate: nginx -t, {after}"
                    ),
                ),
            ]
        }
        Part::Release => {
            let url =
                format!("url: 'http://127.0.0.1:{}/', sha256: {RELEASE}", either("8000", "1"));
            vec![(
                "file",
                format!("{name}, path: /srv/releases/app{version}, parents: true, {url}"),
            )]
        }
        Part::App => {
            let command =
                format!("{} 9000 app{version}", either("/usr/local/bin/serve", "/bin/false"));
            let path = format!("/etc/systemd/system/app{version}.service");
            vec![
                (
                    "file",
                    format!("{name}, path: {path}, content: \"[Service]\\nExecStart={command}\""),
                ),
                ("svc", format!("name: app{version}, state: running")),
            ]
        }
        Part::Database => {
            let commands = "cmd: mkdir /srv/db, creates: /srv/db, undocmd: rm -r /srv/db";
            vec![("exec", format!("{name}, hosts: {{labels: {{role: db}}}}, {commands}"))]
        }
        Part::Conf => vec![match version % 2 {
            0 => (
                "file",
                format!(
                    "{name}, path: /srv/conf, symlink: true, force: true, source: /root/checkout"
                ),
            ),
            _ => {
                ("file", format!("{name}, path: /srv/conf/app.conf, parents: true, content: site"))
            }
        }],
    }
}

impl Site {
    pub(super) fn whole() -> Site {
        let variant = |(at, part)| (part, Variant { place: at % 3, ..Variant::default() });
        Site(PARTS.into_iter().enumerate().map(variant).collect())
    }

    /// Drops the parts that lack another one.
    pub(super) fn drop_orphans(&mut self) {
        if !self.0.contains_key(&Part::Nginx) {
            self.0.remove(&Part::Shop);
        }
    }

    pub(super) fn validates_sshd(&self) -> bool {
        self.0.get(&Part::Sshd).is_none_or(|variant| variant.version % 2 == 0)
    }

    /// The probe of a part, and what it finds on a converged host.
    pub(super) fn promise(&self, part: Part) -> Option<(&'static str, String)> {
        let version = self.0.get(&part)?.version;
        Some(match part {
            Part::AdminKey | Part::Sudo | Part::Database => return None,
            Part::Guest => ("guest", format!("guest{}", version % 3)),
            Part::Sshd => ("sessions", (version + 4).to_string()),
            Part::Nginx => ("nginx", "200".to_owned()),
            Part::Shop => ("shop", format!("shop{version}")),
            Part::Release => ("release", format!("app{version}")),
            Part::App => ("app", format!("app{version}")),
            Part::Conf => ("conf", ["mine", "site"][version % 2].to_owned()),
        })
    }

    /// The path and the text of each file. `serial` makes them differ from all earlier ones.
    pub(super) fn files(&self, fault: Option<Fault>, serial: usize) -> Vec<(&'static str, String)> {
        let mut places: [BTreeMap<&str, Vec<String>>; 3] = Default::default();
        for (part, variant) in &self.0 {
            for (kind, fields) in resources(*part, *variant, fault) {
                places[variant.place].entry(kind).or_default().push(format!("{{{fields}}}"));
            }
        }
        if fault == Some(Fault::Package) {
            places[0].entry("pkg").or_default().push("{name: no-such-package}".to_owned());
        }

        // A role without resources leaves the site.
        let used = ["a", "b"].into_iter().zip(&places[1..]).filter(|(_, kinds)| !kinds.is_empty());
        let roles: Vec<&str> = used.map(|(role, _)| role).collect();
        let head = format!("language: 3\ngraph: g\ngone: remove\nroles: {roles:?} # {serial}\n");
        let paths = ["site.yaml", "roles/a/role.yaml", "roles/b/role.yaml"];
        let mut files = Vec::new();
        for ((path, head), kinds) in paths.into_iter().zip([&head, "", ""]).zip(places) {
            let mut text = format!("{head}resources:\n");
            for (kind, items) in kinds {
                text += &format!("  {kind}:\n  - {}\n", items.join("\n  - "));
            }
            files.push((path, text));
        }
        files
    }
}
