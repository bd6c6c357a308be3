//! Gives each failed chapter a second try. A chapter can fail just because a busy machine slows its
//! cluster down. The second tries therefore run one at a time. The summary names every chapter that
//! needed a second try.

use std::path::Path;

use super::{Options, Played};
use crate::library::Page;
use crate::records::compare::Drift;

/// Handles a chapter that could not run. With `--keep-going` or `--again`, converts the error to an
/// ordinary failed result, so that the other chapters still run. `logs` is the folder for the logs
/// of the chapter's nodes.
pub(crate) fn playable(
    page: &Page,
    logs: &Path,
    options: &Options,
    played: anyhow::Result<Played>,
) -> anyhow::Result<Played> {
    match played {
        Err(failure) if options.keep_going || options.again => {
            let drift = Drift {
                at: page.chapter.source.at(0),
                label: format!("chapter {}", page.chapter.name),
                what: "could not be run".to_owned(),
                diff: format!("{failure:#}").lines().map(|line| format!("  {line}")).collect(),
                next: format!("the logs of its nodes, if any, are in {}", logs.display()),
            };
            Ok(Played { drifts: vec![drift], ..Played::idle(page) })
        }
        played => played,
    }
}

/// Runs the failed chapters again, one at a time. The new results replace the old ones. Returns the
/// names of the chapters that passed this time.
pub(crate) fn once_more(
    round: &mut [Played],
    play: &dyn Fn(&Page) -> anyhow::Result<Played>,
) -> anyhow::Result<Vec<String>> {
    let mut fine = Vec::new();
    for played in round.iter_mut().filter(|played| !played.drifts.is_empty()) {
        *played = play(&played.page)?;
        if played.drifts.is_empty() {
            fine.push(played.page.chapter.name.clone());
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
    use crate::chapter::tests::chapter;

    fn page(name: &str) -> Page {
        let text = "```console {node=h1 id=a}\n$ one\n1\n```\n";
        let mut chapter = chapter(text).expect("a chapter");
        chapter.name = name.to_owned();
        Page { path: format!("{name}.md"), chapter }
    }

    fn no_cluster() -> anyhow::Result<Played> {
        Err(anyhow::anyhow!("h2 is not well\nh2 | a line").context("not ready after 30 s"))
    }

    fn lost(page: &Page) -> Played {
        let options = Options { again: true, ..Options::default() };
        playable(page, Path::new("/logs"), &options, no_cluster()).expect("others go on")
    }

    #[test]
    fn chapter_without_a_cluster_does_not_stop_others() {
        let (page, logs) = (page("one"), Path::new("/logs/one"));
        let keep_going = Options { keep_going: true, ..Options::default() };
        let again = Options { again: true, ..Options::default() };
        for options in [keep_going, again] {
            let played = playable(&page, logs, &options, no_cluster()).expect("others go on");
            let [drift] = played.drifts.as_slice() else { panic!("{:?}", played.drifts) };
            assert_eq!(
                drift.report(),
                "drift  c.md:1  chapter one  could not be run\n  not ready after 30 s: h2 is \
                 not well\n  h2 | a line\n  the logs of its nodes, if any, are in /logs/one\n"
            );
        }
        let ends = playable(&page, logs, &Options::default(), no_cluster());
        assert!(ends.is_err(), "by default, an error ends the run");
    }

    #[test]
    fn only_failed_chapters_run_again_one_at_a_time() {
        let mut round = vec![
            lost(&page("lost")),
            Played::idle(&page("fine")),
            lost(&page("shaky")),
            Played { known: true, ..Played::idle(&page("known")) },
        ];
        let tried = RefCell::new(Vec::new());
        let play = |page: &Page| {
            tried.borrow_mut().push(page.chapter.name.clone());
            Ok(if page.chapter.name == "shaky" { Played::idle(page) } else { lost(page) })
        };
        let fine = once_more(&mut round, &play).expect("others go on");
        assert_eq!(tried.into_inner(), ["lost", "shaky"]);
        assert_eq!(fine, ["shaky"]);
        let drifted: Vec<usize> = round.iter().map(|played| played.drifts.len()).collect();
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
