//! `cargo xtask tidy`: checks tracked files and packages for problems that the compiler does not
//! find. Each check takes text and returns a list of problems.

mod documents;
mod features;
mod file_names;
mod finding;
mod layers;
mod permissions;
mod promises;
mod pure;
mod source;
mod stages;
mod test_filters;
mod words;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::{Context, bail};

use self::documents::Paths;
use self::finding::Finding;
use self::permissions::{PERMISSIONS, Permissions};
use self::source::Source;
use lab::paths;

/// Options of `tidy`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Print the findings as JSON
    #[arg(long)]
    json: bool,
}

/// Runs all checks and prints their findings. The exit code is 1 if there are any.
pub(crate) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let root = paths::root();
    let files = tracked(root)?;
    let permissions = read_permissions(root)?;
    let mut found = check_texts(&read_texts(root, &files)?, &files, &permissions);
    found.extend(file_names::check(&files));
    found.extend(check_features(root, &permissions)?);
    for book in ["book", "book/authors"] {
        let project = chapters::project::Project::at(&root.join(book))?;
        for problem in chapters::render::plain::missing(&project)? {
            let file = project.root().join(&*problem.at.file);
            let path = file.strip_prefix(root).unwrap_or(&file).to_string_lossy();
            found.push(Finding::new(&path, problem.at.line, problem.message));
        }
    }
    found.sort();
    found.dedup();
    if args.json {
        println!("{}", serde_json::to_string_pretty(&found)?);
    } else {
        found.iter().for_each(|finding| println!("{finding}"));
        match found.len() {
            0 => println!("{} files are tidy", files.len()),
            1 => println!("\n1 finding"),
            n => println!("\n{n} findings"),
        }
    }
    Ok(if found.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// A file of the repository.
struct Text {
    path: String,
    text: String,
}

/// Tracked files, and new ones that git does not ignore.
fn tracked(root: &Path) -> anyhow::Result<Vec<String>> {
    let mut git = Command::new("git");
    // Set `safe.directory`, because the clone may belong to another user on CI.
    git.arg("-c").arg(format!("safe.directory={}", root.display()));
    git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]);
    let output = git.current_dir(root).output();
    let output = output.context("cannot list the repository's files: cannot run git")?;
    if !output.status.success() {
        bail!(
            "cannot list the repository's files: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    let listed = String::from_utf8(output.stdout).context("a file name is not UTF-8")?;
    // Skip deleted files, which git lists until the deletion is staged.
    let paths = listed.split_terminator('\0');
    Ok(paths.filter(|path| root.join(path).exists()).map(Into::into).collect())
}

/// The content of all text files.
fn read_texts(root: &Path, files: &[String]) -> anyhow::Result<Vec<Text>> {
    let mut texts = Vec::new();
    for path in files {
        let bytes =
            std::fs::read(root.join(path)).with_context(|| format!("cannot read {path}"))?;
        texts.extend(String::from_utf8(bytes).ok().map(|text| Text { path: path.clone(), text }));
    }
    Ok(texts)
}

fn check_texts(texts: &[Text], files: &[String], permissions: &Permissions) -> Vec<Finding> {
    let pure = &permissions.pure;
    let text_of = |path: &str| {
        texts.iter().find(|text| text.path == path).map_or("", |found| found.text.as_str())
    };
    let mut found = Vec::new();
    let sources = parse(texts, &mut found);
    let tests = Vec::from_iter(sources.iter().flat_map(test_filters::test_names));
    let known = Paths::of(files);
    let here = [paths::root().display().to_string()];
    for Text { path, text } in texts {
        found.extend(words::check_machine_paths(path, text, &here));
        // Skip the changelog, because it mentions files that no longer exist.
        if path.ends_with(".md") && path != "CHANGELOG.md" {
            found.extend(documents::check_paths(path, text, &known));
            found.extend(test_filters::check(path, text, &tests));
            found.extend(promises::check(path, text, &tests));
        }
    }
    found.extend(documents::check_rust_version(text_of("Cargo.toml"), text_of("README.md")));
    found.extend(pure.check_paths(files));
    for source in sources {
        found.extend(words::check(&source));
        if let Some(order) = source.module.first().and_then(|it| permissions.stages.get(it)) {
            found.extend(stages::check(&source, order));
        }
        found.extend(permissions.layers.check(&source));
        if pure.has(&source.path) {
            found.extend(pure::check(&source));
        }
    }
    found
}

/// Parses the Rust files. A file is treated as test code if its `mod` declaration has
/// `#[cfg(test)]`.
fn parse(texts: &[Text], found: &mut Vec<Finding>) -> Vec<Source> {
    let mut sources = Vec::new();
    // Skips generated files.
    let written = |text: &&Text| !text.text.starts_with("// @generated");
    let rust = texts.iter().filter(|text| text.path.ends_with(".rs"));
    for Text { path, text } in rust.filter(written) {
        match Source::parse(path, text) {
            Ok(source) => sources.push(source),
            Err(message) => found.push(Finding::new(path, 0, message)),
        }
    }
    let of_tests: BTreeSet<Vec<String>> = sources.iter().flat_map(Source::test_modules).collect();
    for source in &mut sources {
        let module = &source.module;
        source.is_test |= (1..=module.len()).any(|length| of_tests.contains(&module[..length]));
    }
    sources
}

fn read_permissions(root: &Path) -> anyhow::Result<Permissions> {
    let path = root.join(PERMISSIONS);
    let text = std::fs::read_to_string(&path)
        .with_context(|| format!("cannot read {}", path.display()))?;
    toml::from_str(&text).with_context(|| format!("cannot read {PERMISSIONS}"))
}

/// Runs a command of cargo that reads the manifests, and returns its output.
fn ask_cargo(root: &Path, arguments: &[&str]) -> anyhow::Result<String> {
    let output = paths::cargo().args(arguments).arg("--locked").current_dir(root).output();
    let output = output.context("cannot list the packages with cargo")?;
    if !output.status.success() {
        bail!(
            "cannot list the packages with cargo: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    String::from_utf8(output.stdout).context("the output of cargo is not UTF-8")
}

/// Reports the features of libraries that only the tested agent has.
fn check_features(root: &Path, permissions: &Permissions) -> anyhow::Result<Vec<Finding>> {
    let tree = |selection: &[&str]| ask_cargo(root, &[&features::TREE, selection].concat());
    let installed = tree(&["--package=quorate", "--edges=normal,no-proc-macro"])?;
    let tested = tree(&["--workspace", "--edges=normal,dev,no-proc-macro"])?;
    Ok(features::check(&installed, &tested, &permissions.harmless_features))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_declared_for_tests_is_test_code() {
        let text = |path: &str, text: &str| Text { path: path.into(), text: text.into() };
        let texts = [
            text("src/a.rs", "//! For a.\n#[cfg(test)]\nmod cases;"),
            text("src/a/cases.rs", "//! Cases.\nfn f() { g().unwrap(); }"),
            text("src/a/cases/more.rs", "//! Cases.\nfn f() { g().unwrap(); }"),
            text("xtask/src/a/cases.rs", "//! Not of tests.\nfn f() { g().unwrap(); }"),
        ];
        let mut found = Vec::new();
        let sources = parse(&texts, &mut found);
        let of_tests: Vec<bool> = sources.iter().map(|source| source.is_test).collect();
        assert_eq!(of_tests, [false, true, true, false]);
        assert!(found.is_empty());
    }
}
