//! Finds and builds the test programs of the workspace.
//!
//! A single cargo call builds all packages. If only some packages were selected, cargo would choose
//! other features for the shared dependencies and compile those dependencies again.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde::Deserialize;
use tokio::process::Command;

use super::marks::{self, Marks};
use lab::{cargo, paths, project};

/// A test program.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Program {
    /// The directory of the program's package. The program runs in this directory.
    pub(super) folder: PathBuf,
    /// The kind of cargo target: `lib` or `bin` for unit tests, `test` for a program under
    /// `tests/`.
    pub(super) kind: String,
    /// The name of the cargo target, such as `integration` for `tests/main.rs`.
    pub(super) name: String,
    /// The file of the root module.
    pub(super) source: PathBuf,
}

impl Program {
    /// Whether the program belongs to the agent or to one of its libraries.
    pub(super) fn is_of_agent(&self) -> bool {
        let is_library = self.folder.starts_with(paths::root().join("crates"));
        self.folder == paths::root() || is_library
    }
}

/// A test program that has been built.
pub(super) struct Built {
    pub(super) program: Program,
    pub(super) executable: PathBuf,
    /// The program's tests, by name.
    pub(super) tests: BTreeMap<String, Marks>,
}

/// The results of a build.
#[derive(Default)]
pub(super) struct Build {
    pub(super) programs: Vec<Built>,
    /// The debug agent, which cargo builds together with the tests.
    pub(super) agent: Option<PathBuf>,
}

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    manifest_path: PathBuf,
    targets: Vec<Target>,
}

#[derive(Deserialize)]
struct Target {
    kind: Vec<String>,
    name: String,
    src_path: PathBuf,
    test: bool,
}

/// The JSON message that cargo prints for each built file. Cargo's other messages lack some of
/// these fields, so they do not parse as this type.
#[derive(Deserialize)]
struct Artifact {
    manifest_path: PathBuf,
    target: Target,
    profile: Profile,
    executable: Option<PathBuf>,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

/// Returns all test programs of the workspace, built or not.
pub(super) fn list() -> anyhow::Result<Vec<Program>> {
    let mut cargo = paths::cargo();
    cargo.args(["metadata", "--no-deps", "--locked", "--format-version", "1"]);
    let output = cargo.current_dir(paths::root()).output().context("cannot start cargo")?;
    let why = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "cannot list the tests with cargo: {why}");
    listed(&output.stdout).context("cannot list the tests: unexpected output of cargo")
}

fn listed(metadata: &[u8]) -> serde_json::Result<Vec<Program>> {
    let metadata: Metadata = serde_json::from_slice(metadata)?;
    let packages = metadata.packages.into_iter();
    Ok(packages
        .flat_map(|package| {
            let targets = package.targets.into_iter().filter(|target| target.test);
            targets.filter_map(move |target| program(package.manifest_path.clone(), target))
        })
        .collect())
}

fn program(mut manifest: PathBuf, target: Target) -> Option<Program> {
    manifest.pop();
    Some(Program {
        folder: manifest,
        kind: target.kind.into_iter().next()?,
        name: target.name,
        source: target.src_path,
    })
}

/// Builds all test programs, shows cargo's messages, and asks each program for its tests.
pub(super) async fn build(programs: Vec<Program>) -> anyhow::Result<Build> {
    let cargo = cargo::reporting(&["test", "--locked", "--workspace", "--no-run"]);
    let child = Command::from(cargo).kill_on_drop(true).spawn().context("cannot start cargo")?;
    let output = child.wait_with_output().await.context("cannot wait for cargo")?;
    ensure!(output.status.success(), "the tests do not compile");
    let mut executables: HashMap<Program, PathBuf> =
        String::from_utf8_lossy(&output.stdout).lines().filter_map(of_message).collect();
    let mut built = Vec::new();
    for program in programs {
        let executable = executables.remove(&program);
        let executable = executable.with_context(|| format!("{program:?} was not built"))?;
        let tests = tests_of(&executable, &program.source).await?;
        built.push(Built { program, executable, tests });
    }
    Ok(Build { programs: built, agent: Some(cargo::built_program(project::AGENT, &output)?) })
}

/// Returns the tests of a program with their marks. `source` is the file of its root module.
async fn tests_of(executable: &Path, source: &Path) -> anyhow::Result<BTreeMap<String, Marks>> {
    // With `--bench`, the program runs no test, and prints each with the reason of its `#[ignore]`.
    // `--list` does not show the reasons.
    let mut command = Command::new(executable);
    let output = command.args(["--bench", "--format=pretty", "--color=never"]).output().await;
    let output = output.with_context(|| format!("cannot start {}", executable.display()))?;
    ensure!(output.status.success(), "{} does not list its tests", executable.display());

    let mut tiers = BTreeMap::new();
    read_tiers(&source.with_file_name(""), &[], &mut tiers)?;
    let mut tests = BTreeMap::new();
    for (name, reason) in String::from_utf8(output.stdout)?.lines().filter_map(ignored_test) {
        let marks = Marks::parse(reason, tiers.remove(name).as_deref());
        tests.insert(name.to_owned(), marks.with_context(|| format!("wrong mark on {name}"))?);
    }

    let list = Command::new(executable).args(["--list", "--format=terse"]).output().await?.stdout;
    for name in String::from_utf8(list)?.lines().filter_map(|line| line.strip_suffix(": test")) {
        ensure!(tests.contains_key(name), "cannot read the marks of {name} from its program");
    }
    // A program without tests may share its directory with a library.
    if let Some(name) = tiers.keys().next().filter(|_| !tests.is_empty()) {
        anyhow::bail!("{name} has a tier, but is not a test of {}", source.display());
    }
    Ok(tests)
}

/// Parses `test NAME ... ignored, REASON`.
fn ignored_test(line: &str) -> Option<(&str, Option<&str>)> {
    let (name, rest) = line.strip_prefix("test ")?.split_once(" ... ignored")?;
    Some((name.split(' ').next()?, rest.strip_prefix(", ")))
}

/// Collects the tier comments below `folder`, which has the files of `module`.
fn read_tiers(
    folder: &Path,
    module: &[&str],
    tiers: &mut BTreeMap<String, String>,
) -> anyhow::Result<()> {
    for entry in folder.read_dir().with_context(|| format!("cannot list {}", folder.display()))? {
        let path = entry?.path();
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        let mut module = module.to_vec();
        if !["lib", "main", "mod"].contains(&&*stem) {
            module.push(&stem);
        }

        if path.is_dir() && !path.join("Cargo.toml").exists() {
            read_tiers(&path, &module, tiers)?;
        } else if path.is_file() && path.extension().is_some_and(|extension| extension == "rs") {
            let source = std::fs::read_to_string(&path);
            let source = source.with_context(|| format!("cannot read {}", path.display()))?;
            tiers.extend(marks::tier_comments(&module, &source));
        }
    }
    Ok(())
}

fn of_message(message: &str) -> Option<(Program, PathBuf)> {
    let artifact: Artifact = serde_json::from_str(message).ok()?;
    let executable = artifact.executable.filter(|_| artifact.profile.test)?;
    Some((program(artifact.manifest_path, artifact.target)?, executable))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(folder: &str, kind: &str, name: &str, source: &str) -> Program {
        Program {
            folder: folder.into(),
            kind: kind.into(),
            name: name.into(),
            source: source.into(),
        }
    }

    #[test]
    fn test_directories_are_programs_but_benchmarks_are_not() {
        let metadata = br#"{"packages": [{"manifest_path": "/q/Cargo.toml", "targets": [
            {"kind": ["lib"], "name": "q", "test": true, "src_path": "/q/src/lib.rs"},
            {"kind": ["test"], "name": "life", "test": true, "src_path": "/q/tests/life/main.rs"},
            {"kind": ["bench"], "name": "core", "test": false, "src_path": "/q/benches/core.rs"}
        ]}], "version": 1}"#;
        let programs = listed(metadata).unwrap();
        assert_eq!(
            programs,
            [
                one("/q", "lib", "q", "/q/src/lib.rs"),
                one("/q", "test", "life", "/q/tests/life/main.rs")
            ]
        );
    }

    #[test]
    fn only_test_programs_are_read_from_cargo_messages() {
        let message = |test: bool, executable: &str| {
            format!(
                r#"{{"reason": "compiler-artifact", "manifest_path": "/q/Cargo.toml",
                "target": {{"kind": ["bin"], "name": "q", "test": true, "src_path": "/q/q.rs"}},
                "profile": {{"test": {test}}}, "executable": {executable}}}"#
            )
        };
        let built = of_message(&message(true, "\"/q/target/q-1\""));
        assert_eq!(built, Some((one("/q", "bin", "q", "/q/q.rs"), "/q/target/q-1".into())));
        assert_eq!(of_message(&message(false, "\"/q/target/q\"")), None);
        assert_eq!(of_message(&message(true, "null")), None);
        assert_eq!(of_message(r#"{"reason": "build-finished", "success": true}"#), None);
    }

    #[tokio::test]
    async fn marks_are_read_without_running_a_test() {
        let folder = tempfile::tempdir().unwrap();
        let [source, program] = ["main.rs", "program"].map(|name| folder.path().join(name));
        let tests = "// tier: quick\n#[test]\n#[ignore = \"needs etcd\"]\nfn joins() { panic!() }
            #[test] #[should_panic] fn plain() {}";
        std::fs::write(folder.path().join("life.rs"), tests).unwrap();
        std::fs::write(&source, "mod life;").unwrap();
        let mut rustc = Command::new("rustc");
        rustc.arg("--test").arg(&source).arg("-o").arg(&program);
        assert!(rustc.status().await.unwrap().success());

        let tests = tests_of(&program, &source).await.unwrap();
        assert_eq!(tests["life::joins"], Marks::parse(Some("needs etcd"), Some("quick")).unwrap());
        assert_eq!(tests["life::plain"], Marks::default());

        std::fs::write(&source, "// tier: quick\nfn helper() {}").unwrap();
        let failure = tests_of(&program, &source).await.unwrap_err().to_string();
        assert!(failure.starts_with("helper has a tier, but is not a test"), "{failure}");
    }

    #[test]
    fn test_programs_of_agent_and_toolkit_are_listed() {
        let programs = list().unwrap();
        for name in ["integration", "toolkit"] {
            assert!(programs.iter().any(|it| it.kind == "test" && it.name == name), "{name}");
        }
    }
}
