//! Lists the blocks of a book.

use std::process::ExitCode;

use super::select;
use crate::document::block::Skipped;
use crate::document::{Action, printable};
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
        for block in &page.chapter.blocks {
            let what = match &block.action {
                Action::NotRun(_) => "not run",
                _ if block.hide => "hidden",
                Action::Console(console) if console.eventually.is_some() => "eventually",
                Action::Console(console) if console.wait.is_some() => "wait",
                Action::Console(_) => "console",
                Action::File(_) => "file",
                Action::Event { .. } => "event",
                Action::Topology { .. } | Action::Timeline { .. } | Action::Picture(_) => "picture",
                Action::Recording(_) | Action::Replay { .. } => "recording",
                Action::Made { .. } => "made",
                Action::Provenance => "provenance",
            };
            let (chapter, label, place) = (&page.chapter.name, block.label(), block.place_name());
            let took = stamp.as_ref().and_then(|stamp| stamp.elapsed.get(&label));
            let why = match &block.action {
                Action::NotRun(why) => Some(why.as_str()),
                _ => None,
            };
            if json {
                let line = serde_json::json!({"chapter": chapter, "block": label, "node": place,
                    "what": what, "file": &*block.at.file, "line": block.at.line, "needs": needs,
                    "seconds": took, "why": why, "command": block.first_command()});
                println!("{line}");
            } else {
                let took = took.map_or_else(|| "-".to_owned(), |took| format!("{took:.1} s"));
                let line = format!("{label:<32} {place:<10} {what:<11} {took:>7}  {}", block.at);
                let rest = told(&block.first_command(), why.filter(|why| !why.is_empty()));
                println!("{}", printable(&format!("{chapter:<20} {line} {rest}")));
            }
        }
        for skipped in &page.chapter.skipped {
            print_skipped(skipped, json);
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// A command, and why it does not run.
fn told(command: &str, why: Option<&str>) -> String {
    why.map_or_else(|| format!(" {command}"), |why| format!(" {command}  ({why})"))
}

fn print_skipped(Skipped { at, command, why }: &Skipped, json: bool) {
    let (file, label) = (&*at.file, format!("at line {}", at.line));
    if json {
        let line = serde_json::json!({"chapter": file, "block": label, "node": "",
            "what": "not run", "file": file, "line": at.line, "needs": [], "seconds": null,
            "why": why, "command": command});
        println!("{line}");
    } else {
        let why = told(command, Some(why));
        let line = format!("{file:<20} {label:<43} not run {:>11}  {at} {why}", "-");
        println!("{}", printable(&line));
    }
}
