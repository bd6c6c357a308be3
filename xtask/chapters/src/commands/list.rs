//! Lists the blocks of a book.

use std::process::ExitCode;

use super::select;
use crate::document::markup::Skipped;
use crate::document::{Action, At, printable};
use crate::project::{Project, provenance};

/// Lists all blocks: chapter, name, place, action, and last duration. Each block also
/// shows its first command.
pub fn run(mut project: Project, json: bool) -> anyhow::Result<ExitCode> {
    project.allow_no_header();
    // The durations come from the last full run.
    let stamp = provenance::last(&project);
    for page in select::pages(&project, &[])? {
        let needs = page.chapter.header.needs.iter().map(|need| need.name());
        let needs: Vec<&str> = needs.collect();
        let chapter = &page.chapter.name;
        let print =
            |at: &At, label: &str, place: &str, what: &str, command: &str, why: Option<&str>| {
                let took = stamp.as_ref().and_then(|stamp| stamp.elapsed.get(label));
                if json {
                    let line = serde_json::json!({"chapter": chapter, "block": label, "node": place,
                    "what": what, "file": &*at.file, "line": at.line, "needs": needs,
                    "seconds": took, "why": why, "command": command});
                    return println!("{line}");
                }
                let took = took.map_or_else(|| "-".to_owned(), |took| format!("{took:.1} s"));
                let mut line =
                    format!("{chapter:<20} {label:<32} {place:<10} {what:<11} {took:>7}");
                if !label.contains(&at.to_string()) {
                    line += &format!("  {at}");
                }
                let why = why.filter(|why| !why.is_empty()).map(|why| format!("  ({why})"));
                println!("{}", printable(&format!("{line}  {command}{}", why.unwrap_or_default())));
            };
        for block in &page.chapter.blocks {
            let what = match &block.action {
                Action::NotRun(_) => "not run",
                _ if block.hide => "hidden",
                Action::Console(console) if console.eventually.is_some() => "eventually",
                Action::Console(_) => "console",
                Action::File(_) => "file",
                Action::Event { .. } => "event",
                Action::Topology { .. } | Action::Timeline { .. } | Action::Figure(_) => "picture",
                Action::Recording(_) | Action::Replay { .. } => "recording",
                Action::Made { .. } => "made",
                Action::Provenance => "provenance",
            };
            let why = match &block.action {
                Action::NotRun(why) => Some(why.as_str()),
                _ => None,
            };
            let (label, place) = (block.label(), block.place_name());
            print(&block.at, &label, &place, what, &block.first_command(), why);
        }
        for Skipped { at, command, why } in &page.chapter.skipped {
            print(at, &at.to_string(), "", "not run", command, Some(why));
        }
    }
    Ok(ExitCode::SUCCESS)
}
