//! `cargo xtask bench archive`: the life of a large release, beside tar. The rows show processor
//! time, because the agent waits for the disk and tar does not.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::ensure;
use dice::Dice;

use super::table::{self, Row, ms, number};
use super::timed::{Figure, timed};
use crate::processes::agent::Agent;
use crate::processes::usage::Usage;

/// The default size of the release.
pub(super) const PATHS: usize = 58_000;
/// With their directory, these are ten paths. The second release changes one of them.
const FILES_PER_DIRECTORY: usize = 9;
/// The application logs one line each second.
const LOG_LINES: u32 = 10;

pub(super) fn run(program: &Path, paths: usize, json: Option<&Path>) -> anyhow::Result<ExitCode> {
    let folder = super::folder()?;
    let agent = Agent::new(program, folder.path(), &[]);
    let rows = Bench { program, agent, paths }.measure()?;

    table::lines(&rows, &[]).iter().for_each(|line| println!("{line}"));
    if let Some(file) = json {
        table::append_json(&rows, file)?;
    }
    Ok(ExitCode::SUCCESS)
}

struct Bench<'a> {
    program: &'a Path,
    agent: Agent,
    paths: usize,
}

impl Bench<'_> {
    /// Deletions come last, because they slow down the creation of files on ext4.
    fn measure(mut self) -> anyhow::Result<Vec<Row>> {
        let first = self.pack(1, FILES_PER_DIRECTORY)?;
        let second = self.pack(2, 1)?;
        fs::create_dir(self.agent.path("by-tar"))?;
        let tar = self.tar("-xzf", &first, "by-tar")?;

        let unpack = self.install(&first, "app")?;
        let start = self.install(&first, "app")?;
        self.tar("-dzf", &first, "app")?;
        let logging = self.load_while_logging()?;

        let replace = self.install(&second, "app")?;
        self.tar("-dzf", &second, "app")?;
        let remove = self.apply("")?;
        ensure!(!self.agent.path("app").exists(), "the agent has not removed the release");

        let plain =
            |scenario, unit, ours| Row { scenario, n: self.paths, unit, ours, ..Row::default() };
        Ok(vec![
            self.row("archive unpack", &unpack, &tar),
            plain("archive unpack peak", "MB", unpack.peak_kib as f64 * 1024.0 / 1e6),
            self.row("archive start", &start, &tar),
            self.row("archive replace", &replace, &unpack),
            self.row("archive remove", &remove, &unpack),
            plain("archive logging", "%", logging),
        ])
    }

    fn row(&self, scenario: &'static str, ours: &Figure, baseline: &Figure) -> Row {
        let row = Row::of(scenario, self.paths, ours);
        let also = format!("elapsed {}, {}", number(row.ours), row.also);
        Row { ours: ms(ours.cpu), limit: Some(ms(baseline.cpu)), also, ..row }
    }

    /// Writes this many files in each directory anew, and packs all. Like source code, the files
    /// repeat a limited number of words, and most of them are small. Their mean size is 8 KB.
    fn pack(&self, release: u64, files: usize) -> anyhow::Result<PathBuf> {
        let mut dice = Dice::new(release);
        let words = Vec::from_iter((0..500).map(|_| format!("{:x} ", dice.index(1 << 24))));
        let text = String::from_iter((0..200_000).map(|_| words[dice.index(words.len())].as_str()));

        for number in 0..self.paths.div_ceil(FILES_PER_DIRECTORY + 1) {
            let name = format!("source/vendor/package-{}/module-{number}", number / 100);
            let directory = self.agent.path(&name);
            fs::create_dir_all(&directory)?;
            for file in 0..files {
                let size = 256_usize << dice.index(8);
                let start = dice.index(text.len() - size);
                fs::write(directory.join(format!("class-{file}.php")), &text[start..start + size])?;
            }
        }

        let archive = self.agent.path(&format!("{release}.tar.gz"));
        self.tar("-czf", &archive, "source")?;
        nix::unistd::sync();
        Ok(archive)
    }

    /// With `-d`, tar fails unless the directory has the contents, modes and times of the archive.
    fn tar(&self, flags: &str, archive: &Path, directory: &str) -> anyhow::Result<Figure> {
        let mut command = Vec::from(["tar", flags].map(OsString::from));
        command.extend([
            archive.into(),
            "-C".into(),
            self.agent.path(directory).into(),
            ".".into(),
        ]);
        timed(&command, &self.agent.path("tar.log"))
    }

    fn install(&self, archive: &Path, directory: &str) -> anyhow::Result<Figure> {
        let directory = self.agent.path(directory);
        self.apply(&format!("archive: [{{name: {directory:?}, source: {archive:?}}}]"))
    }

    fn apply(&self, resources: &str) -> anyhow::Result<Figure> {
        let site = format!("language: 3\ngraph: g\ngone: remove\nresources: {{{resources}}}\n");
        self.agent.graph(&site)?;
        // Otherwise, the agent's sync would also pay for the files of tar.
        nix::unistd::sync();

        let mut command = vec![OsString::from(self.program)];
        command.extend(["run", "--converged-timeout", "0", "--prefix"].map(OsString::from));
        command.push(self.agent.path("state").into());
        command.extend(["yaml".into(), self.agent.path("graph.yaml").into()]);
        timed(&command, &self.agent.path("run.log"))
    }

    /// The percentage of one processor that a running agent takes.
    fn load_while_logging(&mut self) -> anyhow::Result<f64> {
        self.agent.start()?;
        self.agent.until("converged", |status| status["converged"] == true)?;
        let process = self.agent.process()?.id();
        let log = self.agent.path("app/vendor/log");

        let before = Usage::of(process)?.cpu;
        let started = Instant::now();
        for line in 0..LOG_LINES {
            writeln!(File::options().create(true).append(true).open(&log)?, "{line}")?;
            std::thread::sleep(Duration::from_secs(1));
        }
        let used = Usage::of(process)?.cpu.saturating_sub(before);
        let percentage = 100.0 * used.div_duration_f64(started.elapsed());

        self.agent.stop()?;
        fs::remove_file(log)?;
        Ok(percentage)
    }
}
