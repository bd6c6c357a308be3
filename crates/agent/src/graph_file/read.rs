//! Reads and parses the graph file. A file with an error is rejected as a whole.
//!
//! Files beyond the size limit are rejected. FIFOs and devices are rejected too, since reading them
//! could block the agent for ever. However, a stream such as standard input is allowed if the user
//! passes it explicitly.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io::{ErrorKind, IsTerminal, Read};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::fcntl::OFlag;

use super::directory::{AskedPaths, read_mcl, read_site};
use super::site::{self, LoadedSite, Secrets};
use quorate_base::colour::Palette;
use quorate_base::diag::{self, Diagnostic, Severity, Sources};
use quorate_base::ident::HostName;
use quorate_base::secrets::age;
use quorate_base::text::decode;
use quorate_engine::graph::{PathOf, Program, ResourceSpec};
use quorate_exchange::deploys::{Directory, RunningDeploy};
use quorate_site::expand::{self, Reading, Roles};
use quorate_site::yaml::{self, TEXT_BYTES_MAX};
use quorate_template::CollectRule;

/// A parsed graph file.
#[derive(Clone, Debug)]
pub struct ParsedFile {
    /// The file's content, kept to detect changes.
    pub(crate) text: String,
    /// The parsed program.
    pub(crate) program: Arc<Program>,
    /// The deploy that the file comes from.
    pub deploy: Option<RunningDeploy>,
    /// What the host knew about its deploys when it took the file.
    pub(crate) history: Arc<quorate_kinds::ledger::history::History>,
    /// Set if the file is a site. The program is then the site's last expansion.
    pub(crate) site: Option<Box<LoadedSite>>,
    /// Set once the program has a place for a catalog of Puppet.
    pub(crate) puppet: Option<Box<crate::puppet::Spliced>>,
}

/// The other files that the agent reads together with its graph file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Extras {
    /// The file with additional collect rules.
    pub(crate) rules: Option<PathBuf>,
    /// The private key for the age files of a site.
    pub(crate) identity: Option<PathBuf>,
    /// The texts of age files that need no key, by path.
    pub(crate) secrets: BTreeMap<String, quorate_cluster::tls::Secret>,
    /// Gets the paths that a site reads.
    pub(crate) asked: AskedPaths,
}

/// Where the errors and warnings about a file go.
#[derive(Clone, Copy)]
pub(crate) enum Destination {
    /// Standard error, before the agent starts.
    Stderr,
    Log,
}

impl Destination {
    /// Formats findings. Only a terminal gets colours, and values that may be secret.
    pub(super) fn render(self, sources: &Sources, findings: &[Diagnostic]) -> String {
        match self {
            Destination::Stderr if std::io::stderr().is_terminal() => {
                sources.render(findings, Palette::stderr().has_colour())
            }
            Destination::Stderr | Destination::Log => sources.render_for_log(findings),
        }
    }
}

impl ParsedFile {
    /// Returns a graph without resources, for an agent that has no graph file.
    pub fn empty() -> Self {
        let program = Program { name: "empty".to_owned(), ..Program::default() };
        ParsedFile::new(String::new(), program)
    }

    fn new(text: String, program: Program) -> Self {
        ParsedFile {
            text,
            program: Arc::new(program),
            deploy: None,
            history: Arc::default(),
            site: None,
            puppet: None,
        }
    }

    /// Returns a site that is not expanded yet.
    pub fn of_site(site: LoadedSite) -> Self {
        ParsedFile { site: Some(Box::new(site)), ..ParsedFile::empty() }
    }

    /// Frees the text. The next reload then has to parse the file, even if it is unchanged. Call
    /// this if reloads are rare, for example because the agent does not watch the file.
    pub(crate) fn forget_text(&mut self) {
        self.text = String::new();
    }
}

/// The result of reading the graph file again.
pub enum FileChange {
    /// The content is the same.
    Same,
    /// The file was parsed again. The string holds the warnings about the file.
    Whole(ParsedFile, String),
}

/// Why a graph file was rejected.
#[derive(Clone, Debug)]
pub struct FileRefused {
    /// One line for `quorate status`: the first error and the number of further ones.
    pub(crate) summary: String,
    /// All errors, formatted for the user.
    pub(crate) report: String,
}

impl FileRefused {
    /// Creates an error that has no position in a file.
    pub fn new(summary: String) -> Self {
        FileRefused { report: format!("error: {summary}\n"), summary }
    }
}

/// Reads a host's graph from a deployed directory: `HOST.yaml`, or else `site.yaml`. If neither
/// exists, or there is no directory, the host manages nothing.
pub(crate) fn of_directory(
    directory: Option<&Directory>,
    host: &HostName,
    path_of: PathOf<'_>,
    rules: &[CollectRule],
) -> Result<(ParsedFile, String), FileRefused> {
    let found = directory.and_then(|one| {
        let name = one.graph_file(host)?;
        Some((Path::new(name), one.read(name)?))
    });
    let (mut source, warnings) = match found {
        Some((path, bytes)) => {
            let text = text(path, bytes).map_err(FileRefused::new)?;
            parse_with(path, text, path_of, Destination::Log)?
        }
        None => (ParsedFile::empty(), String::new()),
    };
    append_rules(&mut source, rules.to_vec(), "--collect")?;
    Ok((source, warnings))
}

/// Appends collect rules to the program. `name` is the file that they come from.
fn append_rules(
    source: &mut ParsedFile,
    rules: Vec<CollectRule>,
    name: &str,
) -> Result<(), FileRefused> {
    match rules.iter().find_map(|rule| duplicate_name(rule, &source.program)) {
        Some(twice) => Err(FileRefused::new(format!(
            "{name}: a collect rule named `{twice}` is also in the graph file; rename one of them"
        ))),
        None => {
            Arc::make_mut(&mut source.program).collect.extend(rules);
            Ok(())
        }
    }
}

/// Reads the graph file and the file of collect rules. Returns the parsed graph and the formatted
/// warnings.
pub(crate) fn load(path: &Path, extras: &Extras) -> Result<(ParsedFile, String), FileRefused> {
    let to = Destination::Stderr;
    let text = read_or_refuse(path)?;
    if expand::is_site(&text) {
        return first_site(read_site(path, text, Roles::Used, extras.asked.clone()), extras);
    }
    let (source, warnings) = parse(path, text, to)?;
    with_rules(source, warnings, extras.rules.as_deref(), to)
}

/// Like [`load`], for a program in mcl.
pub(crate) fn load_mcl(path: &Path, extras: &Extras) -> Result<(ParsedFile, String), FileRefused> {
    first_site(read_mcl(path, extras.asked.clone()).map_err(FileRefused::new)?, extras)
}

/// Like [`load_again`], for a program in mcl.
pub(crate) fn load_mcl_again(
    path: &Path,
    extras: &Extras,
    before: &ParsedFile,
) -> Result<FileChange, FileRefused> {
    next_site(read_mcl(path, extras.asked.clone()).map_err(FileRefused::new)?, extras, before)
}

impl Secrets {
    /// Decrypts all age files of a site. A failure matters only where the secret is read.
    fn decrypt(source: &expand::Source, extras: &Extras) -> Self {
        let given =
            extras.secrets.iter().map(|(path, text)| (path.clone(), Ok(text.expose().into())));
        let mut all = given.collect::<BTreeMap<_, _>>();
        for secret in source.secrets() {
            all.entry(secret.path.clone()).or_insert_with(|| match &extras.identity {
                Some(identity) => age::decrypt(&secret.encrypted, identity),
                None => Err("start the agent with `--age-identity FILE`".to_owned()),
            });
        }
        Secrets::Decrypted(Arc::new(all))
    }
}

fn first_site(reading: Reading, extras: &Extras) -> Result<(ParsedFile, String), FileRefused> {
    let findings = reading.findings.clone();
    let (source, rules, warnings) = accept_site(reading, extras, Destination::Stderr)?;
    let secrets = Secrets::decrypt(&source, extras);
    let mut site = LoadedSite::new(source.into(), secrets, rules);
    site.findings = findings;
    Ok((ParsedFile::of_site(site), warnings))
}

fn next_site(
    reading: Reading,
    extras: &Extras,
    before: &ParsedFile,
) -> Result<FileChange, FileRefused> {
    let findings = reading.findings.clone();
    let (source, rules, warnings) = accept_site(reading, extras, Destination::Log)?;
    if before.site.as_ref().is_some_and(|site| site.is_same(&source, &rules)) {
        return Ok(FileChange::Same);
    }
    let secrets = Secrets::decrypt(&source, extras);
    let is_changed = before.site.as_ref().is_none_or(|site| !site.has_texts_of(&source));
    let mut site = LoadedSite::new(source.into(), secrets, rules);
    (site.findings, site.is_changed) = (findings, is_changed);
    Ok(FileChange::Whole(ParsedFile::of_site(site), warnings))
}

/// Returns a site without errors, the additional collect rules, and the formatted warnings.
fn accept_site(
    reading: Reading,
    extras: &Extras,
    to: Destination,
) -> Result<(expand::Source, Vec<CollectRule>, String), FileRefused> {
    let (source, warnings) = site::accept(reading, to)?;
    let (only_rules, warnings) =
        with_rules(ParsedFile::empty(), warnings, extras.rules.as_deref(), to)?;
    Ok((source, only_rules.program.collect.clone(), warnings))
}

/// Reads the collect rules from the file `rules`, and appends them to the graph file's own rules.
pub(crate) fn with_rules(
    mut source: ParsedFile,
    mut warnings: String,
    rules: Option<&Path>,
    to: Destination,
) -> Result<(ParsedFile, String), FileRefused> {
    let Some(path) = rules else { return Ok((source, warnings)) };
    let (name, text) = (path.display().to_string(), read_or_refuse(path)?);
    let (found, findings) = yaml::rules(&text);
    let report = report(&name, &text, &findings, to);
    let Some(found) = found else {
        return Err(FileRefused { summary: summary(&name, &findings), report });
    };
    append_rules(&mut source, found, &name)?;
    warnings.push_str(&report);
    Ok((source, warnings))
}

/// Returns an error if the graph file and the separate rules file both have a collect rule with the
/// same name. The parameters are the texts of the two files.
pub fn clash(graph: &str, rules: &str) -> Option<Diagnostic> {
    let (program, found) = (yaml::parse(graph).0?, yaml::rules(rules).0?);
    found.iter().find_map(|one| {
        let (CollectRule::Full(rule), twice) = (one, duplicate_name(one, &program)?) else {
            return None;
        };
        let text = format!("a collect rule named `{twice}` is also in the graph file");
        Some(Diagnostic::error(rule.span, text).with_help("rename one of them"))
    })
}

/// Checks whether the parsed graph file `program` already has a rule with the same name as `rule`.
/// If so, returns that name.
pub(super) fn duplicate_name(rule: &CollectRule, program: &Program) -> Option<String> {
    let name = |rule: &CollectRule| match rule {
        // An unnamed rule has an ID like `collect[0]`. The graph file and the separate rules file
        // can each have a rule with that ID, so ignore such IDs.
        CollectRule::Full(rule) if !rule.id.starts_with("collect[") => Some(rule.id.to_string()),
        _ => None,
    };
    let wanted = name(rule)?;
    program.collect.iter().any(|one| name(one).as_ref() == Some(&wanted)).then_some(wanted)
}

/// Formats all findings about one file.
fn report(name: &str, text: &str, findings: &[Diagnostic], to: Destination) -> String {
    // Do not copy a large text in vain.
    if findings.is_empty() {
        return String::new();
    }
    to.render(&Sources::of(name, text.to_owned()), findings)
}

/// Reads the graph file again and compares it with `before`.
pub(crate) fn load_again(
    path: &Path,
    extras: &Extras,
    before: &ParsedFile,
) -> Result<FileChange, FileRefused> {
    let to = Destination::Log;
    let text = read_or_refuse(path)?;
    if extras.rules.is_none() && before.site.as_ref().is_some_and(|site| site.is_current(&text)) {
        return Ok(FileChange::Same);
    }
    if expand::is_site(&text) {
        return next_site(
            read_site(path, text, Roles::Reviewed, extras.asked.clone()),
            extras,
            before,
        );
    }
    if extras.rules.is_some() || before.site.is_some() {
        let (source, warnings) = parse(path, text, to)?;
        let (source, warnings) = with_rules(source, warnings, extras.rules.as_deref(), to)?;
        let is_same = before.site.is_none() && source.program == before.program;
        return Ok(if is_same { FileChange::Same } else { FileChange::Whole(source, warnings) });
    }
    change_to(path, text, before)
}

/// Compares the new text of a graph file without `language` with `before`.
pub fn change_to(
    path: &Path,
    text: String,
    before: &ParsedFile,
) -> Result<FileChange, FileRefused> {
    if text == before.text {
        return Ok(FileChange::Same);
    }
    let (source, warnings) = parse(path, text, Destination::Log)?;
    // If the previous text was not kept, compare the parsed programs instead.
    let is_same = before.text.is_empty() && source.program == before.program;
    Ok(if is_same { FileChange::Same } else { FileChange::Whole(source, warnings) })
}

fn read_or_refuse(path: &Path) -> Result<String, FileRefused> {
    read(path).map_err(FileRefused::new)
}

fn parse(path: &Path, text: String, to: Destination) -> Result<(ParsedFile, String), FileRefused> {
    parse_with(path, text, &|relative| beside(path, relative), to)
}

/// Parses the text of a graph file. Relative paths in the text are resolved with `path_of`.
fn parse_with(
    path: &Path,
    text: String,
    path_of: PathOf<'_>,
    to: Destination,
) -> Result<(ParsedFile, String), FileRefused> {
    let name = path.display().to_string();
    let (mut program, mut findings) = yaml::parse(&text);
    let mistakes = program.as_mut().map(|one| finish(&mut one.resources, path_of));
    let is_located = !mistakes.iter().flatten().any(Diagnostic::is_error);
    findings.extend(mistakes.unwrap_or_default());
    let report = report(&name, &text, &findings, to);
    match program.filter(|_| is_located) {
        Some(mut program) => {
            program.resources.shrink_to_fit();
            Ok((ParsedFile::new(text, program), report))
        }
        None => Err(FileRefused { summary: summary(&name, &findings), report }),
    }
}

/// Resolves the relative paths of input files, and returns any errors. Also drops the source
/// positions of fields, which only error messages need.
fn finish(resources: &mut [ResourceSpec], path_of: PathOf<'_>) -> Vec<Diagnostic> {
    let mut mistakes = Vec::new();
    for resource in resources {
        mistakes.extend(resource.locate(path_of));
        resource.field_spans = Vec::new();
    }
    mistakes
}

/// Whether relative paths cannot start at the graph file at `path`.
pub(super) fn has_no_directory(path: &Path) -> bool {
    // The name of a descriptor says nothing about the directory of its file.
    let is_descriptor = path.parent().is_some_and(|folder| {
        let is_of_kernel = folder.starts_with("/proc") && folder.ends_with("fd");
        is_of_kernel || folder == Path::new("/dev") || folder == Path::new("/dev/fd")
    });
    is_stream(path) || is_descriptor
}

/// Resolves a relative path against the directory of the graph file at `path`.
pub(super) fn beside(path: &Path, relative: &str) -> Result<String, String> {
    if has_no_directory(path) {
        return Err(format!(
            "{relative} is a relative path. Use an absolute path if the graph comes from \
             standard input or a file descriptor"
        ));
    }
    let place = std::path::absolute(path).map_err(|why| why.to_string())?;
    let folder = place.parent().unwrap_or(Path::new("/")).to_str();
    let folder = folder.ok_or(
        "cannot use a relative path, because the name of the graph file's directory is not valid \
         UTF-8",
    )?;
    Ok(format!("{}/{relative}", folder.trim_end_matches('/')))
}

/// Parses the text of a graph file, and returns all errors and warnings. CLI commands use this to
/// validate a file. If a resource names an input file by a relative path, that file must exist.
pub fn check(path: &Path, text: &str) -> (Option<Program>, Vec<Diagnostic>) {
    let (program, findings) = locate_beside(path, yaml::parse(text));
    (program.filter(|_| !findings.iter().any(Diagnostic::is_error)), findings)
}

/// Resolves the relative paths of a parsed graph file against the file's directory.
pub fn locate_beside(path: &Path, parsed: Parsed) -> Parsed {
    locate(parsed, &|relative: &str| {
        let place = beside(path, relative)?;
        match Path::new(&place).exists() {
            true => Ok(place),
            false => Err(format!("{relative} does not exist in the graph file's directory")),
        }
    })
}

/// A program, and all findings about its file.
pub(crate) type Parsed = (Option<Program>, Vec<Diagnostic>);

/// Resolves the relative paths of a parsed graph file with `path_of`. Returns the `Program` even if
/// some of its input files are missing, so that the caller can check it further.
pub fn locate((mut program, mut findings): Parsed, path_of: PathOf<'_>) -> Parsed {
    let resources = program.iter_mut().flat_map(|one| &mut one.resources);
    findings.extend(resources.flat_map(|one| one.locate(path_of)));
    diag::sort(&mut findings);
    (program, findings)
}

/// Whether a path is a stream that can be read only once: `-`, or the path that a shell creates for
/// `<(command)`.
pub fn is_stream(path: &Path) -> bool {
    let given = ["/dev/fd", "/proc/self/fd"].iter().any(|folder| path.starts_with(folder));
    let regular = || std::fs::metadata(path).is_ok_and(|about| about.is_file());
    path == Path::new(STDIN) || ((given || path == Path::new("/dev/stdin")) && !regular())
}

/// The name for standard input.
const STDIN: &str = "-";

/// Reads a stream until its writer closes it.
fn read_stream(path: &Path) -> Result<String, String> {
    let (name, limit) = (path.display(), u64::try_from(TEXT_BYTES_MAX).unwrap_or(u64::MAX));
    let mut bytes = Vec::new();
    let read = match path == Path::new(STDIN) {
        true => std::io::stdin().lock().take(limit.saturating_add(1)).read_to_end(&mut bytes),
        false => File::open(path)
            .and_then(|file| file.take(limit.saturating_add(1)).read_to_end(&mut bytes)),
    };
    read.map_err(|failure| format!("cannot read {name}: {failure}"))?;
    text(path, &bytes)
}

/// Reads a graph file, up to the size limit. The error is a sentence that begins with the file's
/// name.
///
/// A stream such as standard input (see [`is_stream`]) is read to its end, which can block. Any
/// other pipe is rejected without blocking.
pub fn read(path: &Path) -> Result<String, String> {
    if is_stream(path) {
        return read_stream(path);
    }
    text(path, &read_file(path)?)
}

/// Reads a regular file, up to the size limit of a graph file.
pub(super) fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    let name = path.display();
    let cannot = |why: &dyn std::fmt::Display| format!("cannot read {name}: {why}");
    // Without `O_NONBLOCK`, opening a pipe waits for a writer.
    let flags = (OFlag::O_NONBLOCK | OFlag::O_NOCTTY).bits();
    let open = || File::options().read(true).custom_flags(flags).open(path);
    // Check the type before opening, since opening a device can have side effects. Check it again
    // afterwards, since the file may have been replaced.
    let regular = |about: &Metadata| irregular(about.file_type()).map_or(Ok(()), Err);
    let refused = |what| cannot(&format!("it is {what}; pass a regular YAML file"));
    let about = std::fs::metadata(path).map_err(|failure| match failure.kind() {
        ErrorKind::NotFound => cannot(&format!("{failure}; check the path, or create the file")),
        _ => cannot(&failure),
    })?;
    regular(&about).map_err(refused)?;
    let file = open().map_err(|failure| cannot(&failure))?;
    let about = file.metadata().map_err(|failure| cannot(&failure))?;
    regular(&about).map_err(refused)?;
    let limit = u64::try_from(TEXT_BYTES_MAX).unwrap_or(u64::MAX);
    let mut bytes = Vec::with_capacity(usize::try_from(about.len().min(limit)).unwrap_or(0));
    if about.len() <= limit {
        // Limit the read too, since the file may have grown after the size check.
        let read = file.take(limit.saturating_add(1)).read_to_end(&mut bytes);
        read.map_err(|failure| cannot(&failure))?;
    }
    if about.len() > limit { Err(too_large(path)) } else { Ok(bytes) }
}

fn too_large(path: &Path) -> String {
    let most = TEXT_BYTES_MAX >> 20;
    format!(
        "cannot read {}: it is larger than {most} MiB; give each host its own file, or move \
         large contents to `source` files",
        path.display()
    )
}

/// Converts the content of a graph file to text. Rejects oversized files and invalid bytes.
pub fn text(path: &Path, bytes: &[u8]) -> Result<String, String> {
    if bytes.len() > TEXT_BYTES_MAX {
        return Err(too_large(path));
    }
    let text = decode(bytes).map_err(|why| format!("cannot read {}: {why}", path.display()))?;
    Ok(text.into_owned())
}

/// Names the file type for an error message. Returns `None` for a regular file.
fn irregular(kind: std::fs::FileType) -> Option<&'static str> {
    match kind {
        _ if kind.is_file() => None,
        _ if kind.is_dir() => Some("a directory"),
        _ if kind.is_fifo() => Some("a pipe"),
        _ if kind.is_socket() => Some("a socket"),
        _ => Some("a device"),
    }
}

fn summary(name: &str, findings: &[Diagnostic]) -> String {
    let errors: Vec<_> = findings.iter().filter(|one| one.severity == Severity::Error).collect();
    let Some(first) = errors.first() else {
        return format!("{name} is invalid");
    };
    let at = format!("{name}:{}:{}: {}", first.span.line, first.span.column, first.message);
    match errors.len() {
        1 => at,
        n => format!("{at} (first of {n} errors)"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_descriptor_has_no_directory() {
        for path in ["-", "/dev/stdin", "/dev/fd/63", "/proc/self/fd/3", "/proc/7/fd/3"] {
            assert!(has_no_directory(Path::new(path)), "{path}");
        }
        for path in ["/dev/shm/site/site.yaml", "/dev/shm/fd/site.yaml", "/proc/7/root/site.yaml"] {
            assert!(!has_no_directory(Path::new(path)), "{path}");
        }
    }

    #[test]
    fn error_for_a_missing_file_names_the_next_step() {
        let why = read(Path::new("/nonexistent/site.yaml")).unwrap_err();
        assert!(why.starts_with("cannot read /nonexistent/site.yaml: No such file"), "{why}");
        assert!(why.ends_with("; check the path, or create the file"), "{why}");
    }

    #[test]
    fn unchanged_file_is_recognized_without_its_text() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("site.yaml");
        let one = |name| format!("graph: g\nresources:\n  noop:\n  - name: {name}\n");
        std::fs::write(&file, one("a")).expect("a file");
        let (mut source, _) = load(&file, &Extras::default()).expect("it is good");
        source.forget_text();
        assert!(
            source.text.is_empty()
                && matches!(load_again(&file, &Extras::default(), &source), Ok(FileChange::Same))
        );
        std::fs::write(&file, one("b")).expect("a file");
        let Ok(FileChange::Whole(new, _)) = load_again(&file, &Extras::default(), &source) else {
            panic!("the change was not detected")
        };
        assert_eq!(new.text, one("b"));
    }
}
