//! Lists the blocks of a book.

use std::process::ExitCode;

use crate::chapter::block::Action;
use crate::chapter::header::Making;
use crate::library::Library;
use crate::problem::{At, printable};
use crate::provenance;

/// Lists all blocks: chapter, name, place, action, last duration and requirements.
pub fn run(library: &Library, json: bool) -> anyhow::Result<ExitCode> {
    // The durations come from the last full run.
    let stamp = provenance::last(library);
    for page in library.pages()? {
        let needs = page.chapter.header.needs.iter().map(|need| need.name());
        let needs: Vec<&str> = needs.collect();
        for block in &page.chapter.blocks {
            let what = match &block.action {
                Action::NotRun(_) => "not run",
                _ if block.hide => "hidden",
                Action::Console(console) if console.eventually.is_some() => "eventually",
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
                    "seconds": took, "why": why});
                println!("{line}");
            } else {
                let took = took.map_or_else(|| "-".to_owned(), |took| format!("{took:.1} s"));
                let needs = needs.join(",");
                let line = format!("{label:<32} {place:<10} {what:<11} {took:>7}  {}", block.at);
                let why = why.filter(|_| !library.is_book()).unwrap_or_default();
                println!("{}", printable(&format!("{chapter:<20} {line} {needs}{why}")));
            }
        }
        let has_header = page.chapter.header.making != Making::Nothing;
        let why = if has_header { "it is no fenced shell block" } else { "the page has no header" };
        for at in page.chapter.skipped.iter().filter(|_| !library.is_book()) {
            print_skipped(at, why, json);
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn print_skipped(at: &At, why: &str, json: bool) {
    let (file, label) = (&*at.file, format!("at line {}", at.line));
    if json {
        let line = serde_json::json!({"chapter": file, "block": label, "node": "",
            "what": "not run", "file": file, "line": at.line, "needs": [], "seconds": null,
            "why": why});
        println!("{line}");
    } else {
        println!(
            "{}",
            printable(&format!("{file:<20} {label:<43} not run {:>11}  {at} {why}", "-"))
        );
    }
}
