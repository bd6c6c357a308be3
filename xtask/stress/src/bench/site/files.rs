//! Applies the same files from four graph files. The one without `language` is the baseline for
//! YAML, and `for_each` is the baseline for mcl.
//!
//! Each run has a new folder, and nothing is deleted before the end, as in `bench engine`.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

use super::{Bench, Options};
use crate::bench::table::{Row, ms};
use crate::bench::timed::{Figure, median, timed};

/// How a graph file declares the files.
#[derive(Clone, Copy)]
pub(super) enum Spelling {
    /// One by one, without `language`.
    Plain,
    /// One by one, with `language`.
    Literal,
    /// With one `for_each`.
    Loop,
    /// With one `for`.
    Mcl,
}

pub(super) const SPELLINGS: [(&str, Spelling); 4] = [
    ("plain", Spelling::Plain),
    ("literal", Spelling::Literal),
    ("loop", Spelling::Loop),
    ("mcl", Spelling::Mcl),
];

/// The rows of the first and the second run, for each spelling after the baseline.
const SCENARIOS: [[&str; 2]; 3] =
    [["literal apply", "literal no-op"], ["loop apply", "loop no-op"], ["mcl apply", "mcl no-op"]];

/// The content of a file, without its line break.
fn line(number: &str) -> String {
    format!("{number} {}", "x".repeat(94))
}

/// Writes a graph file into `folder`, and returns its path. The graph fills `folder/target`.
pub(super) fn prepare(
    spelling: Spelling,
    options: &Options,
    folder: &Path,
) -> anyhow::Result<PathBuf> {
    let count = options.files;
    let first_line = format!("language: {}\n", options.language);
    let target = folder.join("target");
    fs::create_dir_all(&target)?;
    let resource = |number: &str| {
        let path = format!("{}/f{number}", target.display());
        format!("  - name: {path:?}\n    mode: '0644'\n    content: \"{}\\n\"\n", line(number))
    };
    let each = || (0..count).map(|number| resource(&number.to_string())).collect();
    let (language, resources): (_, String) = match spelling {
        Spelling::Mcl => return program(count, folder),
        Spelling::Plain => ("", each()),
        Spelling::Literal => (&*first_line, each()),
        Spelling::Loop => {
            (&*first_line, format!("{}    for_each: range({count})\n", resource("{{ item }}")))
        }
    };
    let file = folder.join("site.yaml");
    fs::write(&file, format!("{language}graph: bench\nresources:\n  file:\n{resources}"))?;
    Ok(file)
}

fn program(count: u32, folder: &Path) -> anyhow::Result<PathBuf> {
    let path = folder.join("target/f${n}");
    let content = line("${n}") + "\n";
    let text = format!(
        "import \"convert\"\nimport \"iter\"\nfor $i, $item in iter.range({count}) {{\n\
         $n = convert.int_to_str($item)\n\
         file {path:?} {{ mode => \"0644\", content => {content:?} }}\n}}\n"
    );
    let file = folder.join("site.mcl");
    fs::write(&file, text)?;
    Ok(file)
}

/// Checks the content of each file, and returns the times of their last changes.
fn inspect(count: usize, folder: &Path) -> anyhow::Result<Vec<(i64, i64)>> {
    let changed = |number: usize| {
        let path = folder.join(format!("target/f{number}"));
        let content = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        ensure!(content == line(&number.to_string()) + "\n", "{} is wrong", path.display());
        let metadata = fs::metadata(&path)?;
        Ok((metadata.ctime(), metadata.ctime_nsec()))
    };
    (0..count).map(changed).collect()
}

/// Measures a first run, and a run with nothing to do.
fn run_twice(bench: &Bench, spelling: Spelling, count: usize) -> anyhow::Result<[Figure; 2]> {
    let folder = bench.fresh()?;
    let mut command: Vec<OsString> = vec![bench.agent.clone().into(), "run".into()];
    command.extend(["--prefix".into(), folder.join("state").into()]);
    let front_end = if matches!(spelling, Spelling::Mcl) { "lang" } else { "yaml" };
    command.extend(["--no-watch", "--converged-timeout", "0", front_end].map(OsString::from));
    command.push(prepare(spelling, &bench.options, &folder)?.into());
    let first = timed(&command, &folder.join("log1"))?;
    let changed = inspect(count, &folder)?;
    let second = timed(&command, &folder.join("log2"))?;
    ensure!(inspect(count, &folder)? == changed, "the second run changed a file");
    Ok([first, second])
}

/// Measures all spellings in each round. Each round starts with another one.
pub(super) fn in_each_spelling(bench: &mut Bench) -> anyhow::Result<()> {
    let count = bench.options.files as usize;
    let mut runs = SPELLINGS.map(|_| Vec::new());
    for round in 0..bench.rounds as usize {
        for at in (0..SPELLINGS.len()).map(|turn| (round + turn) % SPELLINGS.len()) {
            runs[at].push(run_twice(bench, SPELLINGS[at].1, count)?);
        }
    }
    let middle = |rounds: &[[Figure; 2]], run: usize| {
        let figures: Vec<Figure> = rounds.iter().map(|round| round[run]).collect();
        median(&figures).context("there were no rounds")
    };
    let [plain, literal, each, mcl] = &runs;
    for ((rounds, baseline), scenarios) in
        [(literal, plain), (each, plain), (mcl, each)].into_iter().zip(SCENARIOS)
    {
        for (run, scenario) in scenarios.into_iter().enumerate() {
            let limit = Some(ms(middle(baseline, run)?.wall));
            bench.add(Row { limit, ..Row::of(scenario, count, &middle(rounds, run)?) });
        }
    }
    Ok(())
}
