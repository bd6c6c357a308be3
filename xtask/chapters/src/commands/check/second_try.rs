//! Gives each failed chapter a second try. A chapter can fail just because a busy machine slows its
//! cluster down. The second tries therefore run one at a time. The summary names every chapter that
//! needed a second try.

use std::path::Path;

use crate::commands::parallel;
use crate::commands::report::note;
use crate::commands::select::Options;
use crate::commands::trial::Trial;
use crate::judge::Drift;
use crate::project::Page;

/// Handles a chapter that could not run. With `--keep-going` or `--again`, converts the error to an
/// ordinary failed result, so that the other chapters still run. `logs` is the folder for the logs
/// of the chapter's nodes.
pub(crate) fn error_as_failed_trial(
    page: &Page,
    logs: &Path,
    options: &Options,
    trial: anyhow::Result<Trial>,
) -> anyhow::Result<Trial> {
    match trial {
        Err(failure) if options.keep_going || options.again => {
            let next = format!("the logs of its nodes, if any, are in {}", logs.display());
            let diff = format!("{failure:#}").lines().map(|line| format!("  {line}")).collect();
            let drift =
                Drift { diff, ..Drift::of_chapter(&page.chapter, "could not be run", next) };
            Ok(Trial { drifts: vec![drift], ..Trial::not_run(page) })
        }
        trial => trial,
    }
}

/// Runs the chapters in `pages` as many times as `--repeat` specifies. Returns their results, and
/// the names of the chapters that passed only on a second try.
pub(super) fn run_rounds(
    pages: &[Page],
    options: &Options,
    one: &(dyn Fn(&Page) -> anyhow::Result<Trial> + Sync),
) -> anyhow::Result<(Vec<Trial>, Vec<String>)> {
    let alone = |page: &Page| {
        note(options, &format!("chapter {}  running again, alone", page.chapter.name));
        one(page)
    };
    let (mut all, mut second) = (Vec::new(), Vec::new());
    for _round in 0..options.repeat {
        let mut round = parallel::each(pages, options.jobs, one)?;
        if options.again {
            second.extend(once_more(&mut round, &alone)?);
        }
        all.extend(round);
        if !options.keep_going && all.iter().any(|trial: &Trial| !trial.drifts.is_empty()) {
            break;
        }
    }
    Ok((all, second))
}

/// Runs the failed chapters again, one at a time. The new results replace the old ones. Returns the
/// names of the chapters that passed this time.
pub(crate) fn once_more(
    round: &mut [Trial],
    play: &dyn Fn(&Page) -> anyhow::Result<Trial>,
) -> anyhow::Result<Vec<String>> {
    let mut fine = Vec::new();
    for trial in round.iter_mut().filter(|trial| !trial.drifts.is_empty()) {
        *trial = play(&trial.page)?;
        if trial.drifts.is_empty() {
            fine.push(trial.page.chapter.name.clone());
        }
    }
    Ok(fine)
}

/// Lists the chapters that needed a second try. `None` if there are none.
pub(crate) fn describe(second: &[String]) -> Option<String> {
    let chapters = match second.len() {
        0 => return None,
        1 => "1 chapter".to_owned(),
        many => format!("{many} chapters"),
    };
    Some(format!("{chapters} needed a second try: {}", second.join(", ")))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use crate::document::tests::chapter;

    fn page(name: &str) -> Page {
        let text = "@run id=a\n```console\n$ one\n1\n```\n";
        let mut chapter = chapter(text).expect("a chapter");
        chapter.name = name.to_owned();
        Page { path: format!("{name}.md"), chapter }
    }

    fn no_cluster() -> anyhow::Result<Trial> {
        Err(anyhow::anyhow!("h2 is not well\nh2 | a line").context("not ready after 30 s"))
    }

    fn lost(page: &Page) -> Trial {
        let options = Options { again: true, ..Options::default() };
        error_as_failed_trial(page, Path::new("/logs"), &options, no_cluster())
            .expect("others go on")
    }

    #[test]
    fn chapter_without_a_cluster_does_not_stop_others() {
        let (page, logs) = (page("one"), Path::new("/logs/one"));
        let going = Options { keep_going: true, ..Options::default() };
        let again = Options { again: true, ..Options::default() };
        for options in [going, again] {
            let trial =
                error_as_failed_trial(&page, logs, &options, no_cluster()).expect("others go on");
            let [drift] = trial.drifts.as_slice() else { panic!("{:?}", trial.drifts) };
            assert_eq!(
                drift.report(),
                "drift  c.md:1  chapter one  could not be run\n  not ready after 30 s: h2 is \
                 not well\n  h2 | a line\n  the logs of its nodes, if any, are in /logs/one\n"
            );
        }
        let ends = error_as_failed_trial(&page, logs, &Options::default(), no_cluster());
        assert!(ends.is_err(), "by default, an error ends the run");
    }

    #[test]
    fn only_failed_chapters_run_again_one_at_a_time() {
        let mut round = vec![
            lost(&page("lost")),
            Trial::not_run(&page("fine")),
            lost(&page("shaky")),
            Trial { is_cached: true, ..Trial::not_run(&page("known")) },
        ];
        let tried = RefCell::new(Vec::new());
        let play = |page: &Page| {
            tried.borrow_mut().push(page.chapter.name.clone());
            Ok(if page.chapter.name == "shaky" { Trial::not_run(page) } else { lost(page) })
        };
        let fine = once_more(&mut round, &play).expect("others go on");
        assert_eq!(tried.into_inner(), ["lost", "shaky"]);
        assert_eq!(fine, ["shaky"]);
        let drifted: Vec<usize> = round.iter().map(|trial| trial.drifts.len()).collect();
        assert_eq!(drifted, [1, 0, 0, 0]);
    }

    #[test]
    fn chapters_with_a_second_try_are_listed() {
        let names = ["a", "b"].map(String::from);
        assert_eq!(describe(&names[..1]).as_deref(), Some("1 chapter needed a second try: a"));
        assert_eq!(describe(&names).as_deref(), Some("2 chapters needed a second try: a, b"));
        assert_eq!(describe(&[]), None);
    }
}
