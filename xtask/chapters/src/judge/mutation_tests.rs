//! Makes forty changes to the book's real chapters and to their recorded output. The book's checks
//! must report each change with its file and line. No cluster is needed.

use std::collections::BTreeMap;

use super::real_chapter_tests::changed;
use super::{Drift, compare, stale};
use crate::document::redact::Memory;
use crate::document::{Action, Block, Chapter, Console, Match, Step};
use crate::project::{Page, Project, documents, inputs, records};
use crate::record::{BlockRecord, BlockResult, ChapterRecord, FileRecord, Files};

/// The number of changes that the test makes to the chapters and their recorded output.
const CHANGES: usize = 40;

/// A chapter that matches its recorded output.
struct Clean {
    page: Page,
    record: ChapterRecord,
    /// The record with placeholders instead of real values, as the runner would see it.
    replay: ChapterRecord,
    files: Files,
}

/// A place in a chapter that a test can change: either a command, or one line of its output.
struct Spot<'a> {
    clean: &'a Clean,
    block: usize,
    step: usize,
    line: usize,
}

/// Pseudo-random numbers that are the same in every run.
struct Dice(u64);

impl Dice {
    fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963);
        &from[usize::try_from(self.0 >> 33).unwrap() % from.len()]
    }
}

impl Clean {
    fn chapter(&self) -> &Chapter {
        &self.page.chapter
    }

    fn record(&self, block: &Block) -> Option<&BlockRecord> {
        self.replay.blocks.iter().find(|one| Some(&one.id) == block.key.as_ref())
    }

    fn seen(&self, block: &Block) -> Option<BlockResult> {
        Some(BlockResult { steps: self.record(block)?.steps.clone(), ..BlockResult::default() })
    }

    /// Whether the unchanged chapter matches its record.
    fn holds(&self) -> bool {
        stale::of_chapter(self.chapter(), &self.record, &self.files).is_empty()
    }

    /// The chapter with one line of its text changed.
    fn edited(&self, line: usize, text: String) -> Chapter {
        changed(&self.page, |lines| lines[line].clone_from(&text)).expect("still a chapter")
    }

    /// Every command of every block, with its recorded output.
    fn spots(&self) -> Vec<Spot<'_>> {
        let mut spots = Vec::new();
        for (index, block) in self.chapter().blocks.iter().enumerate() {
            let (Action::Console(console), Some(record)) = (&block.action, self.record(block))
            else {
                continue;
            };
            // A record omits unchecked lines, so not every block can be replayed.
            if self
                .seen(block)
                .is_none_or(|it| compare::find_drift(self.chapter(), block, &it).is_some())
            {
                continue;
            }
            for step in 0..console.steps.len().min(record.steps.len()) {
                spots.push(Spot { clean: self, block: index, step, line: 0 });
            }
        }
        spots
    }
}

impl<'a> Spot<'a> {
    fn block(&self) -> &'a Block {
        &self.clean.chapter().blocks[self.block]
    }

    fn console(&self) -> &'a Console {
        match &self.block().action {
            Action::Console(console) => console,
            other => panic!("no console: {other:?}"),
        }
    }

    fn step(&self) -> &'a Step {
        &self.console().steps[self.step]
    }

    fn got(&self) -> &'a [String] {
        let record = self.clean.record(self.block()).expect("recorded");
        &record.steps[self.step].lines
    }

    /// Returns a `Spot` for each non-blank line of this step's expected output. The list is empty
    /// if the output has wildcards, or if it is not compared line by line.
    fn literal(self) -> Vec<Spot<'a>> {
        let plain = |line: &String| line != "..." && !line.contains("[..]") && !line.contains("{{");
        let exact = self.console().match_mode == Match::Exact && self.step().expected == self.got();
        let fits = exact && self.step().expected.iter().all(plain);
        let Spot { clean, block, step, .. } = self;
        let count = if fits { self.got().len() } else { 0 };
        let full = |line: &usize| !self.got()[*line].trim().is_empty();
        (0..count).filter(full).map(|line| Spot { clean, block, step, line }).collect()
    }

    /// Finds the lines of this step's expected output that are the wildcard `...`.
    fn wild(self) -> Vec<Spot<'a>> {
        let Spot { clean, block, step, .. } = self;
        let open = |line: &String| line == "...";
        let exact = self.console().match_mode == Match::Exact;
        let lines = self.step().expected.iter().enumerate();
        let found = lines.filter(|(_, line)| exact && open(line)).map(|(line, _)| line);
        found.map(|line| Spot { clean, block, step, line }).collect()
    }

    /// Applies `change` to this step's recorded output, and compares the result with the chapter.
    /// Returns the difference, if there is one.
    fn judged(&self, change: impl Fn(&mut crate::record::StepRecord)) -> Option<Drift> {
        let mut seen = self.clean.seen(self.block())?;
        change(&mut seen.steps[self.step]);
        compare::find_drift(self.clean.chapter(), self.block(), &seen)
    }
}

fn project() -> Vec<Clean> {
    let project = Project::own().unwrap();
    let pages = documents::all(&project).expect("the book is read");
    let clean = |page: Page| {
        let record = records::read(&project, &page.chapter.name).expect("a record or none");
        let files = inputs::files(&project, &page.chapter);
        let (mut replay, mut memory) = (record.clone(), Memory::default());
        for block in &mut replay.blocks {
            let rules = page.chapter.rules.within(&block.id);
            for line in block.steps.iter_mut().flat_map(|step| &mut step.lines) {
                *line = rules.line(line, &mut memory);
            }
        }
        Clean { page, record, replay, files }
    };
    pages.into_iter().map(clean).filter(|one| !one.record.blocks.is_empty()).collect()
}

/// Changes a line of the agent's output.
fn message(spots: &[Spot<'_>], dice: &mut Dice) -> String {
    let spot = dice.pick(spots);
    let drift = spot.judged(|step| {
        let line = &mut step.lines[spot.line];
        *line = format!("{line} indeed");
    });
    let wanted = spot.clean.chapter().source.at(spot.step().first + spot.line);
    let drift = drift.unwrap_or_else(|| panic!("{wanted}: a changed message is not reported"));
    assert_eq!(drift.at, wanted, "{}", drift.report());
    format!("message {wanted}")
}

/// Changes the exit code of a command.
fn exit(spots: &[Spot<'_>], dice: &mut Dice) -> String {
    let spot = dice.pick(spots);
    let drift = spot.judged(|step| step.exit += 1);
    let wanted = spot.clean.chapter().source.at(spot.step().line);
    let drift = drift.unwrap_or_else(|| panic!("{wanted}: another exit code is not reported"));
    assert_eq!(drift.at, wanted, "{}", drift.report());
    format!("exit code {wanted}")
}

/// Renames a flag in a command.
fn flag(spots: &[Spot<'_>], dice: &mut Dice) -> String {
    let spot = dice.pick(spots);
    let (clean, block) = (spot.clean, spot.block());
    let old = &clean.chapter().source.lines[spot.step().line];
    let chapter = clean.edited(spot.step().line, old.replacen(" --", " --un", 1));
    let drifts = stale::of_chapter(&chapter, &clean.record, &clean.files);
    let found = drifts.iter().find(|drift| drift.at == block.at);
    assert!(found.is_some(), "{}: a renamed flag is not reported", block.at);
    format!("flag {}", block.at)
}

/// Takes a file that is shown in a chapter, and changes one line. The book's checks must report the
/// change.
fn file(spots: &[(&Clean, String, usize)], dice: &mut Dice) -> String {
    let (clean, path, line) = dice.pick(spots);
    let mut files = clean.files.clone();
    let mut text = files[path].lines.clone();
    text[*line].push_str(" # changed");
    files.insert(path.clone(), FileRecord::of(&text.join("\n")));
    let drifts = stale::of_chapter(clean.chapter(), &clean.record, &files);
    let at = |drift: &&Drift| &*drift.at.file == path && drift.at.line == line + 1;
    assert!(
        drifts.iter().any(|drift| at(&drift)),
        "{path}:{}: a changed file is not reported",
        line + 1
    );
    format!("file {path}:{}", line + 1)
}

/// Renames a placeholder in a command's output, as if another redaction rule had matched.
fn rule(spots: &[Spot<'_>], dice: &mut Dice) -> String {
    let spot = dice.pick(spots);
    let drift = spot.judged(|step| {
        let line = &mut step.lines[spot.line];
        *line = line.replacen('[', "[OTHER", 1);
    });
    let wanted = spot.clean.chapter().source.at(spot.step().first + spot.line);
    let drift = drift.unwrap_or_else(|| panic!("{wanted}: another placeholder is not reported"));
    assert_eq!(drift.at, wanted, "{}", drift.report());
    format!("rule {wanted}")
}

/// Replaces a wildcard in a chapter's expected output with plain text. Two checks must report this
/// edit: the build of the book, and a run of the chapter.
fn wildcard(spots: &[Spot<'_>], dice: &mut Dice) -> String {
    let spot = dice.pick(spots);
    let (clean, at) = (spot.clean, spot.step().first + spot.line);
    let chapter = clean.edited(at, "and more".to_owned());
    let block = &chapter.blocks[spot.block];
    let drifts = stale::of_chapter(&chapter, &clean.record, &clean.files);
    assert!(
        drifts.iter().any(|drift| drift.at == block.at),
        "{}: not reported by a build",
        block.at
    );
    let drift = compare::find_drift(&chapter, block, &clean.seen(block).expect("recorded"));
    let drift = drift.unwrap_or_else(|| panic!("{}: a lost wildcard is not reported", block.at));
    let lines = block.span.0..=block.span.1;
    assert!(lines.map(|line| chapter.source.at(line)).any(|at| at == drift.at), "{:?}", drift.at);
    format!("wildcard {}", chapter.source.at(at))
}

#[test]
#[ignore = "slow"]
fn forty_changes_are_reported_with_file_and_line() {
    let all = project();
    let clean: Vec<&Clean> = all.iter().filter(|one| one.holds()).collect();
    assert!(clean.len() >= 5, "only {} chapters are as they were recorded", clean.len());
    let spots = || clean.iter().flat_map(|one| one.spots());
    let literal: Vec<Spot<'_>> = spots().flat_map(Spot::literal).collect();
    let exits: Vec<Spot<'_>> = spots().filter(|spot| spot.step().exit.is_some()).collect();
    let named =
        |spot: &Spot<'_>| spot.clean.chapter().source.lines[spot.step().line].contains(" --");
    let flags: Vec<Spot<'_>> = spots().filter(named).collect();
    let marked = regex::Regex::new(r"\[[A-Z]+[0-9]*\]").expect("an expression");
    let holds = |spot: &Spot<'_>| {
        marked.find(&spot.got()[spot.line]).is_some_and(|found| {
            // `rule()` inserts `OTHER` after the first `[` of a line, so that `[ID1]` becomes
            // `[OTHERID1]`. So use a line only if its first `[` starts a placeholder.
            spot.got()[spot.line].find('[') == Some(found.start())
        })
    };
    let rules: Vec<Spot<'_>> = spots().flat_map(Spot::literal).filter(holds).collect();
    let wildcards: Vec<Spot<'_>> = spots().flat_map(Spot::wild).collect();
    let files: Vec<(&Clean, String, usize)> = clean
        .iter()
        .flat_map(|one| one.files.iter().map(move |(path, file)| (*one, path, file)))
        .flat_map(|(one, path, file)| (0..file.lines.len()).map(move |n| (one, path.clone(), n)))
        .collect();
    let mut dice = Dice(31);
    let reported: Vec<String> = (0..CHANGES)
        .map(|change| match change % 6 {
            0 => message(&literal, &mut dice),
            1 => exit(&exits, &mut dice),
            2 => flag(&flags, &mut dice),
            3 => file(&files, &mut dice),
            4 => rule(&rules, &mut dice),
            _ => wildcard(&wildcards, &mut dice),
        })
        .collect();
    eprintln!("{} of {CHANGES} changes were reported:\n{}", reported.len(), reported.join("\n"));
    assert_eq!(reported.len(), CHANGES);
}

/// Mutations that the book's checks must detect. Each public function makes one change to a chapter
/// or its recorded output, and returns a description of the change. The function panics if the
/// checks do not report the change.
mod afterwards {
    use super::*;
    use crate::commands::build::links;

    /// Pretends that the step printed `lines`, and compares that output with the chapter. Returns
    /// the reported difference, or panics if there is none.
    fn difference(spot: &Spot<'_>, lines: Vec<String>) -> Drift {
        let found = spot.judged(|step| step.lines.clone_from(&lines));
        found.unwrap_or_else(|| panic!("{}: not reported", spot.block().at))
    }

    /// Returns the position (`file:line`) of one line of a step's expected output. The parameter
    /// `at` is the line's index within that output.
    fn line(spot: &Spot<'_>, at: usize) -> String {
        spot.clean.chapter().source.at(spot.step().first + at).to_string()
    }

    /// Finds the commands whose output is long enough and has no duplicate lines. The parameter
    /// `least` is the minimum number of lines. Returns the first output line of each of these
    /// commands.
    fn long<'a>(literal: &'a [Spot<'a>], least: usize) -> Vec<&'a Spot<'a>> {
        let many = |spot: &&Spot<'_>| {
            let distinct: std::collections::BTreeSet<&String> = spot.got().iter().collect();
            distinct.len() == spot.got().len() && spot.got().len() >= least && spot.line == 0
        };
        literal.iter().filter(many).collect()
    }

    /// Simulates a command that no longer prints one of its lines.
    pub(crate) fn dropped(literal: &[Spot<'_>], dice: &mut Dice) -> String {
        let spot = *dice.pick(&long(literal, 3));
        let mut lines = spot.got().to_vec();
        lines.remove(1);
        let drift = difference(spot, lines);
        assert_eq!(drift.at.to_string(), line(spot, 1), "{}", drift.report());
        format!("a line dropped {}", drift.at)
    }

    /// Simulates a command that prints an extra line at the end of its output.
    pub(crate) fn added(literal: &[Spot<'_>], dice: &mut Dice) -> String {
        let spot = *dice.pick(&long(literal, 2));
        let mut lines = spot.got().to_vec();
        lines.push("deprecated".to_owned());
        let drift = difference(spot, lines);
        assert!(drift.report().contains("+ deprecated"), "{}", drift.report());
        format!("a line added {}", drift.at)
    }

    /// Simulates a command that prints two of its lines in reverse order.
    pub(crate) fn swapped(literal: &[Spot<'_>], dice: &mut Dice) -> String {
        let spot = *dice.pick(&long(literal, 4));
        let mut lines = spot.got().to_vec();
        lines.swap(1, 2);
        let drift = difference(spot, lines);
        assert!([line(spot, 1), line(spot, 2)].contains(&drift.at.to_string()));
        format!("two lines swapped {}", drift.at)
    }

    /// Simulates a command that prints one letter in upper case instead of lower case.
    pub(crate) fn capital(literal: &[Spot<'_>], dice: &mut Dice) -> String {
        let small = |spot: &&Spot<'_>| spot.got()[spot.line].contains(char::is_lowercase);
        let spots: Vec<&Spot<'_>> = literal.iter().filter(small).collect();
        let spot = *dice.pick(&spots);
        let mut lines = spot.got().to_vec();
        let at = lines[spot.line].find(char::is_lowercase).expect("one");
        let letter = lines[spot.line][at..].chars().next().expect("one");
        let upper = letter.to_uppercase().to_string();
        lines[spot.line].replace_range(at..at + letter.len_utf8(), &upper);
        let drift = difference(spot, lines);
        assert_eq!(drift.at.to_string(), line(spot, spot.line));
        format!("a capital {}", drift.at)
    }

    /// Renumbers a placeholder, for example from `[ID1]` to `[ID2]`. In recorded output,
    /// placeholders replace real IDs, and the same ID always gets the same number. A new number
    /// therefore simulates a command that prints an unexpected ID.
    pub(crate) fn relation(literal: &[Spot<'_>], dice: &mut Dice) -> String {
        let numbered = regex::Regex::new(r"\[[A-Z]+1\]").expect("an expression");
        let has = |spot: &&Spot<'_>| numbered.is_match(&spot.got()[spot.line]);
        let spots: Vec<&Spot<'_>> = literal.iter().filter(has).collect();
        let spot = *dice.pick(&spots);
        let mut lines = spot.got().to_vec();
        lines[spot.line] = lines[spot.line].replacen("1]", "2]", 1);
        let drift = difference(spot, lines);
        assert_eq!(drift.at.to_string(), line(spot, spot.line));
        format!("another value of the same kind {}", drift.at)
    }

    /// Simulates someone editing a chapter's recorded output by hand.
    pub(crate) fn forged(literal: &[Spot<'_>], dice: &mut Dice) -> String {
        let spot = dice.pick(literal);
        let mut record = spot.clean.record.clone();
        let block = spot.block();
        let own = record.blocks.iter_mut().find(|one| Some(&one.id) == block.key.as_ref());
        own.expect("recorded").steps[spot.step].lines[spot.line].push('!');
        let drifts = stale::of_chapter(spot.clean.chapter(), &record, &spot.clean.files);
        let found =
            drifts.iter().find(|drift| drift.at == block.at && drift.what.contains("by hand"));
        format!("a record edited {}", found.expect("a reported difference").at)
    }

    /// Swaps the recorded outputs of two blocks.
    pub(crate) fn exchanged(clean: &[&Clean], dice: &mut Dice) -> String {
        let two: Vec<&&Clean> = clean.iter().filter(|one| one.record.blocks.len() > 1).collect();
        let one = *dice.pick(&two);
        let mut record = one.record.clone();
        let (first, second) = (record.blocks[0].id.clone(), record.blocks[1].id.clone());
        (record.blocks[0].id, record.blocks[1].id) = (second, first);
        let drifts = stale::of_chapter(one.chapter(), &record, &one.files);
        assert!(drifts.len() >= 2, "{}: not reported", one.chapter().name);
        format!("records exchanged {}", drifts[0].at)
    }

    /// Deletes a code block from a chapter.
    pub(crate) fn deleted(clean: &[&Clean], dice: &mut Dice) -> String {
        let alone = |one: &&&Clean| {
            // Skip chapters with background commands. Deleting one of their blocks could make the
            // chapter invalid.
            !one.chapter().source.text().contains(" bg=")
        };
        let some: Vec<&&Clean> = clean.iter().filter(alone).collect();
        let one = *dice.pick(&some);
        let block = one.chapter().blocks.iter().rfind(|block| block.id.is_some());
        let block = block.expect("a recorded block");
        let (first, last) = block.extent;
        let chapter = changed(&one.page, |lines| drop(lines.drain(first..=last)));
        let chapter = chapter.expect("still a chapter");
        let drifts = stale::of_chapter(&chapter, &one.record, &one.files);
        let label = format!("block {}", block.label());
        let found =
            drifts.iter().find(|drift| drift.label == label).expect("a reported difference");
        assert!(found.what.contains("no longer in the chapter"));
        format!("a fence deleted {}, {label}", found.at)
    }

    /// Breaks the redaction rule for timestamps, so that the output shows a real time instead of
    /// `[TIME]`.
    pub(crate) fn loosened(literal: &[Spot<'_>], dice: &mut Dice) -> String {
        let timed = |spot: &&Spot<'_>| spot.got()[spot.line].starts_with("[TIME]");
        let spots: Vec<&Spot<'_>> = literal.iter().filter(timed).collect();
        let spot = *dice.pick(&spots);
        let mut lines = spot.got().to_vec();
        lines[spot.line] = lines[spot.line].replacen("[TIME]", "2026-11-23T06:20:00Z", 1);
        let drift = difference(spot, lines);
        assert_eq!(drift.at.to_string(), line(spot, spot.line));
        format!("a rule that finds less {}", drift.at)
    }

    /// Renames a heading on one page, while another page still links to the old name.
    pub(crate) fn unlinked() -> String {
        let pages = |heading: &str| {
            BTreeMap::from([
                ("a.html".to_owned(), "<a href=\"b.html#how-many-vote\">x</a>".to_owned()),
                ("b.html".to_owned(), format!("<h2 id=\"{heading}\">x</h2>")),
            ])
        };
        let check = |heading: &str| {
            let pages = pages(heading);
            links::check(&pages, &pages.keys().cloned().collect())
        };
        assert_eq!(check("how-many-vote"), Vec::<String>::new());
        let problems = check("how-many-may-vote");
        assert!(problems[0].contains("a.html links to b.html#how-many-vote"), "{problems:?}");
        format!("a heading renamed: {}", problems[0])
    }
}

#[test]
fn ten_later_changes_are_reported_too() {
    let all = project();
    let clean: Vec<&Clean> = all.iter().filter(|one| one.holds()).collect();
    let literal: Vec<Spot<'_>> =
        clean.iter().flat_map(|one| one.spots()).flat_map(Spot::literal).collect();
    let mut dice = Dice(2_026);
    let reported = [
        afterwards::dropped(&literal, &mut dice),
        afterwards::added(&literal, &mut dice),
        afterwards::swapped(&literal, &mut dice),
        afterwards::capital(&literal, &mut dice),
        afterwards::relation(&literal, &mut dice),
        afterwards::forged(&literal, &mut dice),
        afterwards::exchanged(&clean, &mut dice),
        afterwards::deleted(&clean, &mut dice),
        afterwards::loosened(&literal, &mut dice),
        afterwards::unlinked(),
    ];
    eprintln!("{} of 10 changes were reported:\n{}", reported.len(), reported.join("\n"));
}
