//! Decides whether a file belongs to a service, by its unit or by its package.
//!
//! A false alarm teaches users to ignore warnings, so a doubtful file belongs to no service.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use quorate_machine::systemd::UnitInputs;

const ETC: &str = "/etc";

/// The directories of `/etc` in which packages leave files for other programs. So do all
/// directories there that end in `.d`.
const FOR_OTHER_PROGRAMS: [&str; 24] = [
    "NetworkManager",
    "X11",
    "alternatives",
    "apache2",
    "apt",
    "avahi",
    "dbus-1",
    "fail2ban",
    "firewalld",
    "httpd",
    "init",
    "logcheck",
    "monit",
    "munin",
    "network",
    "nginx",
    "pki",
    "ppp",
    "resolvconf",
    "security",
    "ssl",
    "sv",
    "udev",
    "ufw",
];

/// The directories with one file for each service.
const VARIABLES: [&str; 2] = ["default", "sysconfig"];

/// The path of the unit that a change of `changed` may have touched. If `is_tree`, the change may
/// be anywhere below `changed`.
pub(super) fn named_by_unit<'a>(
    inputs: &'a UnitInputs,
    changed: &Path,
    is_tree: bool,
) -> impl Iterator<Item = &'a PathBuf> {
    inputs.read_at_start.iter().chain(&inputs.mentioned).filter(move |path| {
        // A directory elsewhere has data, such as the pages of a web server.
        let is_configuration = path.starts_with(ETC) && *path != Path::new(ETC);
        *path == changed
            || (is_tree && path.starts_with(changed))
            || (is_configuration && changed.starts_with(path))
    })
}

/// Whether only the packages can tell which service has this path.
pub(super) fn may_be_of_package(path: &Path) -> bool {
    path.starts_with(ETC)
}

/// Whether [`PackageFiles`] needs this path of a package.
pub(super) fn is_relevant(path: &str) -> bool {
    path.starts_with("/etc/") || path.contains("/systemd/system/")
}

/// The packages that list each path below `/etc`, and each unit file.
#[derive(Debug, Default)]
pub(super) struct PackageFiles(HashMap<PathBuf, Vec<String>>);

impl PackageFiles {
    /// Takes pairs of a path and its package.
    pub(super) fn new(files: Vec<(String, String)>) -> Self {
        let mut packages: HashMap<PathBuf, Vec<String>> = HashMap::new();
        for (path, package) in files {
            packages.entry(key_of(Path::new(&path)).to_owned()).or_default().push(package);
        }
        PackageFiles(packages)
    }

    /// Whether `changed` configures the service that has this unit file or init script.
    pub(super) fn configures(&self, changed: &Path, unit_file: &Path) -> bool {
        let Some(package) = self.0.get(key_of(unit_file)).and_then(|all| all.first()) else {
            return false;
        };
        let Ok(below) = changed.strip_prefix(ETC) else { return false };
        let mut parts = below.iter().map(|part| part.to_str().unwrap_or_default());
        let top = parts.next().unwrap_or_default();

        // One package has all services of systemd, and each has a file with its name.
        if top == "systemd" {
            let entry = parts.next().unwrap_or_default().trim_end_matches(".d");
            let unit = format!("systemd-{}.service", entry.trim_end_matches(".conf"));
            return unit_file.ends_with(unit);
        }
        if is_for_other_program(top, package) {
            return false;
        }

        // A file that no package lists belongs to the package of its directory.
        for path in changed.ancestors() {
            let is_shared = VARIABLES.iter().any(|name| path == Path::new(ETC).join(name));
            if path == Path::new(ETC) || is_shared {
                break;
            }
            if let Some(owners) = self.0.get(path) {
                return owners.iter().any(|owner| is_part_of(owner, package));
            }
            if path != changed && path.extension().is_none_or(|extension| extension != "d") {
                break;
            }
        }
        false
    }
}

/// A unit file goes by its name, because a copy in `/etc` replaces that of the package.
fn key_of(path: &Path) -> &Path {
    match path.file_name() {
        Some(name) if path.parent().is_some_and(|parent| parent.ends_with("systemd/system")) => {
            Path::new(name)
        }
        Some(_) | None => path,
    }
}

fn is_for_other_program(directory: &str, package: &str) -> bool {
    // cron notices changes by itself.
    if directory.starts_with("cron") {
        return true;
    }
    let is_shared = directory.ends_with(".d") || FOR_OTHER_PROGRAMS.contains(&directory);
    let program = directory.trim_end_matches(".d");
    is_shared && package.split('-').next() != Some(program)
}

/// Distributions often move the files of `samba` into `samba-common`.
fn is_part_of(owner: &str, package: &str) -> bool {
    let family = owner.strip_suffix("-common");
    owner == package || family.is_some_and(|family| package.split('-').next() == Some(family))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_belongs_to_the_service_of_its_package() {
        let mut files = Vec::new();
        for (package, paths) in [
            (
                "redis-server",
                "/usr/lib/systemd/system/redis-server.service /etc/redis /etc/redis/redis.conf \
                 /etc/default /etc/default/redis /etc/logrotate.d /etc/logrotate.d/redis-server \
                 /etc/ufw/applications.d /etc/ufw/applications.d/redis",
            ),
            ("redis-sentinel", "/etc/redis /etc/redis/sentinel.conf"),
            ("samba", "/etc/init.d/smbd"),
            ("samba-common", "/etc/samba"),
            ("consul", "/lib/systemd/system/consul.service /etc/consul.d"),
            ("cron", "/lib/systemd/system/cron.service /etc/cron.d"),
            ("systemd", "/lib/systemd/system/systemd-journald.service /etc/systemd/system"),
        ] {
            files.extend(paths.split(' ').map(|path| (path.to_owned(), package.to_owned())));
        }
        let packages = PackageFiles::new(files);

        let redis = "/etc/systemd/system/redis-server.service";
        let journald = "/usr/lib/systemd/system/systemd-journald.service";
        for (unit, changed, wanted) in [
            (redis, "/etc/redis/redis.conf", true),
            (redis, "/etc/redis/users.acl", true),
            (redis, "/etc/redis/conf.d/memory.conf", true),
            (redis, "/etc/default/redis", true),
            (redis, "/etc/redis/sentinel.conf", false),
            (redis, "/etc/redis/scripts/backup", false),
            (redis, "/etc/default/locale", false),
            (redis, "/etc/logrotate.d/redis-server", false),
            (redis, "/etc/ufw/applications.d/redis", false),
            (redis, "/etc/motd", false),
            ("/etc/init.d/smbd", "/etc/samba/smb.conf", true),
            ("/lib/systemd/system/consul.service", "/etc/consul.d/web.hcl", true),
            ("/lib/systemd/system/cron.service", "/etc/cron.d/backup", false),
            (journald, "/etc/systemd/journald.conf.d/size.conf", true),
            (journald, "/etc/systemd/logind.conf", false),
            (journald, "/etc/systemd/system/shop.service", false),
            ("/etc/systemd/system/shop.service", "/etc/redis/redis.conf", false),
        ] {
            let found = packages.configures(Path::new(changed), Path::new(unit));
            assert_eq!(found, wanted, "{unit} {changed}");
        }
    }

    #[test]
    fn unit_has_its_files_but_not_its_data() {
        let inputs = UnitInputs {
            read_at_start: vec!["/opt/shop/bin/shop".into()],
            mentioned: ["/srv/shop.ini", "/srv/www", "/etc/acme.d", "/etc"].map(Into::into).into(),
        };
        for (changed, is_tree, wanted) in [
            ("/srv/shop.ini", false, true),
            ("/etc/acme.d/a.conf", false, true),
            ("/opt/shop", true, true),
            ("/srv/www/index.html", false, false),
            ("/etc/motd", false, false),
        ] {
            let found = named_by_unit(&inputs, Path::new(changed), is_tree).next();
            assert_eq!(found.is_some(), wanted, "{changed}");
        }
    }
}
