//! The paths and the text of a package source, for apt and for dnf.

use std::path::{Path, PathBuf};

use crate::builtin::pkg::apt::sources::MAIN_LIST;
use crate::builtin::pkg::database::entries;
use crate::kind::Watch;
use crate::kind::fields::Reader;
use quorate_machine::path::clean;

const HEADING: &str = "# quorate manages this file.\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Apt,
    Dnf,
}

impl Format {
    /// `None` if no package manager reads sources from this file.
    pub(crate) fn of_source(path: &Path) -> Option<Format> {
        let format = match path.extension()?.to_str()? {
            "list" | "sources" if is_name(path.file_name()?.to_str()?) => Format::Apt,
            "repo" => Format::Dnf,
            _ => return None,
        };
        (path.parent()? == format.directory() || path == Path::new(MAIN_LIST)).then_some(format)
    }

    pub(super) fn program(self) -> &'static str {
        match self {
            Format::Apt => "apt",
            Format::Dnf => "dnf",
        }
    }

    fn directory(self) -> &'static Path {
        Path::new(match self {
            Format::Apt => "/etc/apt/sources.list.d",
            Format::Dnf => "/etc/yum.repos.d",
        })
    }

    /// All files of the host that have sources in this format.
    pub(super) fn source_files(self) -> Vec<PathBuf> {
        let mut files = entries(self.directory());
        files.push(MAIN_LIST.into());
        files.retain(|file| Format::of_source(file) == Some(self) && file.is_file());
        files
    }

    pub(crate) fn watches_of_sources(self) -> Vec<Watch> {
        let mut watches = vec![Watch::Path { path: self.directory().into(), children: true }];
        if self == Format::Apt {
            watches.push(Watch::Path { path: Path::new(MAIN_LIST).into(), children: false });
        }
        watches
    }

    /// The paths that a source may need: proxies, passwords, trusted keys and a local mirror.
    pub(crate) fn inputs_of_trial(self, text: &str) -> Vec<PathBuf> {
        let settings: &[&str] = match self {
            Format::Apt => &[
                "/etc/apt/apt.conf",
                "/etc/apt/apt.conf.d",
                "/etc/apt/auth.conf",
                "/etc/apt/auth.conf.d",
                "/etc/apt/trusted.gpg.d",
            ],
            Format::Dnf => &["/etc/dnf"],
        };
        let urls =
            text.lines().find_map(|it| it.strip_prefix("URIs:").or(it.strip_prefix("baseurl=")));
        let urls = urls.unwrap_or_default().split_whitespace();
        let mirrors =
            urls.filter_map(|url| url.strip_prefix("file:").or(url.strip_prefix("copy:")));
        settings.iter().copied().chain(mirrors).map(|path| clean(path).into()).collect()
    }

    pub(crate) fn source_path(self, name: &str) -> String {
        let extension = if self == Format::Apt { "sources" } else { "repo" };
        format!("{}/{name}.{extension}", self.directory().display())
    }

    pub(crate) fn key_path(self, name: &str) -> String {
        match self {
            Format::Apt => format!("/etc/apt/keyrings/{name}.asc"),
            Format::Dnf => format!("/etc/pki/rpm-gpg/{name}.asc"),
        }
    }

    /// Reads the fields that become the text of the source.
    pub(crate) fn read_text(self, reader: &mut Reader<'_>, name: &str, has_key: bool) -> String {
        let mut entries = match self {
            Format::Apt => apt_entries(reader),
            Format::Dnf => {
                reader.need(&["components"], "suites");
                vec![
                    ("name", name.to_owned()),
                    ("baseurl", urls(reader)),
                    ("gpgcheck", "1".to_owned()),
                ]
            }
        };
        if has_key {
            entries.push(match self {
                Format::Apt => ("Signed-By", self.key_path(name)),
                Format::Dnf => ("gpgkey", format!("file://{}", self.key_path(name))),
            });
        }

        let options = reader.map("options");
        for (option, value) in &options {
            if !is_name(option) || value.trim().contains(char::is_control) {
                let message = format!("the option {option:?} is not a name with one line of text");
                reader.refuse("options", message, "write options such as `Architectures: amd64`");
            }
            entries.retain(|(own, _)| !own.eq_ignore_ascii_case(option));
            entries.push((option, value.trim().to_owned()));
        }
        entries.retain(|(_, value)| !value.is_empty());
        if !entries
            .iter()
            .any(|(key, _)| ["URIs", "baseurl", "metalink", "mirrorlist"].contains(key))
        {
            let message = "a `repository` resource needs `url`".to_owned();
            reader.refuse("url", message, "add the address of the packages");
        }

        let (start, separator) = match self {
            Format::Apt => (HEADING.to_owned(), ": "),
            Format::Dnf => (format!("{HEADING}[{name}]\n"), "="),
        };
        entries.iter().fold(start, |text, (key, value)| text + key + separator + value + "\n")
    }
}

/// apt ignores a file with other signs in its name.
pub(crate) fn is_name(text: &str) -> bool {
    text.starts_with(|sign: char| sign.is_ascii_alphanumeric())
        && text.chars().all(|sign| sign.is_ascii_alphanumeric() || "-_.".contains(sign))
}

/// One malformed source keeps apt from reading all others, so this checks what apt demands.
fn apt_entries(reader: &mut Reader<'_>) -> Vec<(&'static str, String)> {
    let suites = words(reader, "suites");
    let components = words(reader, "components");
    if suites.is_empty()
        || suites.split(' ').any(|suite| suite.ends_with('/') != components.is_empty())
    {
        let message = "a suite needs `components`, unless it is a path that ends in a slash";
        let help = "write `suites: stable` with `components: main`, or only `suites: ./`";
        reader.refuse("suites", message.to_owned(), help);
    }
    vec![
        ("Types", "deb".to_owned()),
        ("URIs", urls(reader)),
        ("Suites", suites),
        ("Components", components),
    ]
}

fn urls(reader: &mut Reader<'_>) -> String {
    let urls = words(reader, "url");
    if urls.split_whitespace().any(|url| !url.contains(":/")) {
        let help = "write only `https://HOST/PATH`; the rest of a `deb` line has its own fields";
        reader.refuse("url", "`url` has a word that is not a URL".to_owned(), help);
    }
    urls
}

/// The words of a field on one line, so that no value can add an entry of its own.
fn words(reader: &mut Reader<'_>, field: &'static str) -> String {
    reader.no_nul(&[field]);
    Vec::from_iter(reader.text(field).unwrap_or_default().split_whitespace()).join(" ")
}
