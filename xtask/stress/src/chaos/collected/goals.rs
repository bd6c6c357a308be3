//! Decides whether the collected files have reached a goal. The test waits with this decision, and
//! the judge repeats it for the moment at which the wait ended.

use super::findings::Breach;
use super::timeline::{CollectedFile, Event, Goal, Layout, Moment};
use crate::chaos::recipes::{Entries, Recipe};

/// A file that has not reached a goal.
pub(super) struct Shortfall {
    pub(super) breach: Breach,
    pub(super) file: CollectedFile,
    pub(super) detail: String,
}

/// Lists the files that have not reached the goal at the end of `past`.
pub(super) fn shortfalls(layout: &Layout, past: &[Moment], goal: &Goal) -> Vec<Shortfall> {
    let check = |file: CollectedFile| {
        let (breach, detail) = match goal {
            Goal::Settled => (Breach::EndedWrong, not_settled(past, file)?),
            Goal::Departed(dead) => (Breach::KeptDeadHost, not_departed(past, file, dead)?),
            Goal::Repaired(deleted) if *deleted == file && content(past, file).is_none() => {
                (Breach::NotRepaired, "the file is missing".to_owned())
            }
            Goal::Repaired(_) => return None,
        };
        Some(Shortfall { breach, file, detail })
    };
    layout.files().into_iter().filter_map(check).collect()
}

fn not_settled(past: &[Moment], file: CollectedFile) -> Option<String> {
    let wanted = newest_exports(past, file);
    let is_right = |text: &str| file.recipe.parse(text).is_some_and(|entries| entries == wanted);
    let Some(text) = content(past, file) else { return Some("the file is missing".to_owned()) };
    if !is_right(text) {
        return Some(format!("it is {text:?} instead of {:?}", file.recipe.render(&wanted)));
    }

    let mut has_changed = false;
    // Whether the file has changed after a later start of the agent.
    let mut owes_reload = false;
    for moment in past.iter().rev() {
        match &moment.event {
            Event::Reloaded { file: reloaded, text } if *reloaded == file => {
                return (!is_right(text)).then(|| format!("its service still runs with {text:?}"));
            }
            Event::Changed { file: changed, .. } if *changed == file => has_changed = true,
            Event::Started(host) if *host == file.host => owes_reload = has_changed,
            // An agent does not repeat a reload that was interrupted.
            Event::Killed(host) | Event::Stopped(host) if *host == file.host && !owes_reload => {
                return None;
            }
            _ => {}
        }
    }
    Some("its service was never reloaded".to_owned())
}

fn not_departed(past: &[Moment], file: CollectedFile, dead: &[u8]) -> Option<String> {
    if file.recipe != Recipe::Backends || dead.contains(&file.host) {
        return None;
    }
    let entries = file.recipe.parse(content(past, file)?)?;
    let kept = dead.iter().filter(|host| entries.contains_key(host));
    let kept: Vec<String> = kept.map(|host| format!("h{host} is still listed")).collect();
    (!kept.is_empty()).then(|| kept.join(", "))
}

/// The last version of the file. `None` if the file is missing.
fn content(past: &[Moment], file: CollectedFile) -> Option<&str> {
    for moment in past.iter().rev() {
        match &moment.event {
            Event::Changed { file: changed, text } if *changed == file => return text.as_deref(),
            Event::Deleted(deleted) if *deleted == file => return None,
            _ => {}
        }
    }
    None
}

/// The entries that the graph files of all hosts ask for.
fn newest_exports(past: &[Moment], file: CollectedFile) -> Entries {
    let mut entries = Entries::new();
    for moment in past {
        let Event::Edited { host, recipe, edition } = moment.event else { continue };
        if recipe != file.recipe || !recipe.lists(file.host, host) {
            continue;
        }
        match edition {
            Some(edition) => entries.insert(host, edition),
            None => entries.remove(&host),
        };
    }
    entries
}
