//! Rewrites the words of version 0.10 in a page, for `convert`. [`super::retired`] lists them.

use std::ops::Range;

use toml::de::{DeTable, DeValue};

use super::attributes::{self, STRING_KEYS};
use super::directives::{comments, patterns, places};
use super::markup::Part;
use super::retired::{OPTIONS, Successor};
use super::{Block, Chapter, Edit, Place, Source, header, notation};

/// Rewrites the keys of a header or of shared settings. `strict = true` is the default, so it just
/// goes, unless other settings are lenient.
pub(crate) fn rewrite_keys(text: &str, has_lenient_defaults: bool) -> String {
    let as_toml = header::as_toml(text);
    let Ok(table) = DeTable::parse(&as_toml) else { return text.to_owned() };
    let table = table.get_ref();
    let has_both_limits = table.keys().any(|key| key.get_ref() == "command_timeout");

    let mut changes = Vec::new();
    for (key, value) in table {
        let whole = key.span().start..value.span().end;
        changes.push(match (key.get_ref().as_ref(), value.get_ref()) {
            ("command_timeout", _) => (key.span(), "timeout"),
            ("strict", DeValue::Boolean(false)) => (whole, "lenient = true"),
            ("strict", _) if has_lenient_defaults => (whole, "lenient = false"),
            ("strict" | "title", _) => (whole, ""),
            ("timeout", _) if has_both_limits => (whole, ""),
            _ => continue,
        });
    }

    // From the end, so that the earlier places stay right.
    changes.sort_by_key(|(place, _)| std::cmp::Reverse(place.start));
    let mut text = text.to_owned();
    for (place, new) in changes {
        let place = if new.is_empty() { with_separator(&text, place) } else { place };
        text.replace_range(place, new);
    }
    text
}

/// Extends the place of a key over one comma or line break beside it.
fn with_separator(text: &str, key: Range<usize>) -> Range<usize> {
    let before = text[..key.start].trim_end_matches(' ');
    let after = text[key.end..].trim_start_matches([' ', '\r']);
    if let Some(rest) = after.strip_prefix(',') {
        key.start..text.len() - rest.trim_start_matches(' ').len()
    } else if let Some(start) = before.strip_suffix(',') {
        start.len()..key.end
    } else if let Some(rest) = after.strip_prefix('\n').filter(|_| before.ends_with('\n')) {
        before.len()..text.len() - rest.len()
    } else {
        before.len()..key.end
    }
}

/// Rewrites the words of a directive, which follow its name.
fn rewrite_words(directive: &str, text: &str) -> String {
    let words = Vec::from_iter(attributes::as_written(text));
    let has = |key: &str| words.iter().any(|word| attributes::pair(word.as_str()).0 == key);
    let is_isolate = directive == "event" && has("isolate");

    let mut new_text = text.to_owned();
    for word in words.iter().rev() {
        let (key, value) = attributes::pair(word.as_str());
        let value = value.unwrap_or_default();
        let successor = OPTIONS.iter().find(|(old, ..)| *old == key).map(|(.., new)| *new);
        let new = match successor {
            _ if directive == "event" => match key {
                "isolate" => "partition".to_owned(),
                "unpause" => "start".to_owned(),
                _ if is_isolate => word.as_str().replace(',', " "),
                _ => continue,
            },
            // The name of a background command may be any word.
            _ if directive == "stop" => continue,
            Some(Successor::Option(new)) => format!("{new}={value}"),
            Some(Successor::Flag(new)) if !has(new) => new.to_owned(),
            Some(_) => String::new(),
            // `wait` takes the place of the one, and comments in the block that of the other.
            None if (key == "eventually" && has("wait")) || (key == "node" && has("split")) => {
                String::new()
            }
            None if STRING_KEYS.contains(&key) && value.starts_with(['"', '\'']) => {
                value.to_owned()
            }
            None if STRING_KEYS.contains(&key) => format!("\"{value}\""),
            None => continue,
        };
        let start =
            if new.is_empty() { text[..word.start()].trim_end().len() } else { word.start() };
        new_text.replace_range(start..word.end(), &new);
    }
    new_text
}

/// The edits that give the comments of a page today's words.
pub(crate) fn comment_edits(source: &Source, has_lenient_defaults: bool) -> Vec<Edit> {
    let mut edits = Vec::new();
    for (comment, text) in comments::own_comments(source) {
        let written = source.lines[comment.span.0..=comment.span.1].join("\n");
        let Some(start) = written.find("quorate:").map(|at| at + "quorate:".len()) else {
            continue;
        };
        let Some(end) = written.rfind(comments::signs(&source.at(0).file)[1]) else {
            continue;
        };

        let mut new = written.clone();
        if notation::is_directive(&text) {
            let (name, _) = notation::name_and_words(text.trim_start());
            // The further lines of the other directives are no words.
            let is_all_words = ["run", "output", "file", "skip"].contains(&name);
            let end = written.find('\n').filter(|_| !is_all_words).unwrap_or(end).max(start);
            new.replace_range(start..end, &rewrite_words(name, &written[start..end]));
        } else {
            new.replace_range(
                start..end,
                &rewrite_keys(&written[start..end], has_lenient_defaults),
            );
        }
        if new != written {
            let lines = new.lines().map(str::to_owned).collect();
            edits.push(Edit {
                at: source.at(comment.span.0),
                remove: written.lines().count(),
                lines,
            });
        }
    }
    edits
}

/// The edits inside the blocks of a page, without which they would lose the effect of `vary` and
/// `split`.
pub(crate) fn block_edits(chapter: &Chapter) -> Vec<Edit> {
    let mut edits = Vec::new();
    for block in chapter.own_blocks() {
        let Some(console) = block.console() else { continue };
        if console.page.is_split {
            edits.extend(place_comment(chapter, block));
        }
        if !console.page.vary.is_empty() {
            edits.extend(patterns::edits_for_own_patterns(chapter, block));
        }
    }
    edits
}

/// Adds a comment like `# on db` above a part of a divided block, unless it has one.
fn place_comment(chapter: &Chapter, block: &Block) -> Option<Edit> {
    let Place::Nodes(nodes) = &block.place else { return None };
    let first = block.console()?.steps.first()?.line;
    let header = &chapter.header;

    let above = &chapter.source.lines[first - 1];
    let called = |host: &str| header.node_called(host).cloned();
    let named = above
        .split_once('#')
        .and_then(|(_, text)| places::nodes_in_comment(text, &header.names, &called));
    let starts_block = Part::fence(&chapter.source.lines, first - 1).is_some();
    if named.as_ref() == Some(nodes) || (starts_block && nodes[..] == header.names[..1]) {
        return None;
    }
    let comment = block.frame.indented(&format!("# on {}", nodes.join(" and ")));
    Some(Edit { at: chapter.source.at(first), remove: 0, lines: vec![comment] })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::edit;
    use crate::document::tests::page;

    fn converted(text: &str) -> String {
        let old = page(text).unwrap();
        let edits = [comment_edits(&old.source, false), block_edits(&old)].concat();
        let new = edit::apply(&old.source.text(), &Vec::from_iter(&edits));

        let again = page(&new).unwrap();
        assert_eq!(comment_edits(&again.source, false), [], "{new}");
        assert_eq!(again.header, old.header, "{new}");
        let meaning = |block: &Block| {
            let steps = block.console().into_iter().flat_map(|console| &console.steps);
            (block.place.clone(), Vec::from_iter(steps.map(|step| step.expected.clone())))
        };
        assert!(again.blocks.iter().map(meaning).eq(old.blocks.iter().map(meaning)), "{new}");
        new.replace("<!-- quorate: ", "@").replace(" -->", "").trim_end().replace('\n', "|")
    }

    #[test]
    fn header_keeps_its_meaning_in_fewer_keys() {
        for (old, new) in [
            ("@title = 'a, b', nodes = 2, strict = true", "@nodes = 2"),
            (
                "@timeout = 300, command_timeout = '2m', strict = false",
                "@timeout = '2m', lenient = true",
            ),
            ("@values = { title = 'a' }, timeout = 5", "@values = { title = 'a' }, timeout = 5"),
            ("<!-- quorate:\ntitle = 'a'\nnodes = 2\n-->", "<!-- quorate:|nodes = 2|-->"),
        ] {
            assert_eq!(converted(old), new);
        }
    }

    #[test]
    fn marks_keep_their_meaning_in_fewer_words() {
        for (old, new) in [
            (
                "@run wait=9s every=1s http=404|```sh|a|```",
                "@run eventually=9s lenient|```sh|a|```",
            ),
            ("@skip reason=slow|```sh|a|```", "@skip \"slow\"|```sh|a|```"),
            ("@picture caption='A b' id=c", "@picture 'A b' id=c"),
            ("@file to=/a owner=ann|```|a|```", "@file to=/a user=ann|```|a|```"),
            ("@event isolate h1,h2 --mode reject", "@event partition h1 h2 --mode reject"),
            ("@event pause h1|@event unpause h1", "@event pause h1|@event start h1"),
            (
                "@run split|```sh|a|# Start it on h2|b|# on h1|c|```",
                "@run|```sh|a|# Start it on h2|# on h2|b|# on h1|c|```",
            ),
            (
                "@run vary='pid \\d+'|```console|$ a|up, pid 7|```",
                "@run|```console|$ a|up, pid 7|```|@expect|up, [..]|-->",
            ),
        ] {
            let text = format!("@nodes = 3|{old}").replace('|', "\n");
            assert_eq!(converted(&text), format!("@nodes = 3|{new}"));
        }
    }
}
