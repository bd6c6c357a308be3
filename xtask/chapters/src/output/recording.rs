//! A recording: what has happened in the cluster while some blocks ran.
//!
//! The record of the block holds observations, one in each line, and no sentences. So better
//! wording also reaches old recordings. Times and elections differ in each run. Two recordings are
//! therefore the same if they have the same commands, and end with the same state.

use std::ops::Range;

use lab::view::{Observation, Story, What};

use super::topology::escape;
use crate::chapter::block::{Action, Block, Place};
use crate::problem::Problem;

/// The size limit of a recording, in bytes. Its page gets all of it.
const SIZE_MAX: usize = 64 * 1024;
/// Only the figure of a recording has this attribute.
pub(crate) const MARK: &str = " data-steps=\"";

/// The attributes of a `recording` block.
#[derive(Clone, Debug)]
pub struct Clip {
    /// The ID of its first block. By default, that is the first block of the chapter.
    pub(crate) from: Option<String>,
    /// The ID of its last block. By default, that is the block before the recording.
    pub(crate) to: Option<String>,
    pub(crate) caption: String,
}

impl Clip {
    /// The positions of the blocks that the recording in the block `own` covers.
    pub(crate) fn blocks(&self, all: &[Block], own: &Block) -> Result<Range<usize>, Problem> {
        let earlier = &all[..all.partition_point(|block| block.span < own.span)];
        let place = |id: &String| {
            let ids = Vec::from_iter(earlier.iter().filter_map(|block| block.id.as_deref()));
            let place = earlier.iter().position(|block| block.id.as_ref() == Some(id));
            place.ok_or_else(|| Problem::unknown(own.at.clone(), "earlier block", id, &ids))
        };
        let start = self.from.as_ref().map_or(Ok(0), place)?;
        let end = self.to.as_ref().map_or(Ok(earlier.len()), |id| Ok(place(id)? + 1))?;
        let is_empty = earlier.get(start..end).is_none_or(|blocks| blocks.is_empty());
        let text = "the recording covers no block; put it after `to`, and `from` before `to`";
        if is_empty { Err(Problem::new(own.at.clone(), text)) } else { Ok(start..end) }
    }
}

/// What the reader types for a block, one command in each line. `None` if the block causes nothing:
/// a block that waits only looks at the cluster.
fn commands(block: &Block) -> Option<String> {
    let commands = match (&block.action, &block.place) {
        (Action::Console(console), _) if console.eventually.is_none() => {
            let firsts = console.steps.iter().filter_map(|step| step.command.lines().next());
            Vec::from_iter(firsts).join("\n")
        }
        (Action::File(shown), place) => {
            let nodes =
                if let Place::Nodes(nodes) = place { nodes.join(",") } else { "all".into() };
            format!("cargo xtask cluster cp {} {nodes}:{}", shown.path, shown.to.as_ref()?)
        }
        (Action::Event { words, .. }, _) => format!("cargo xtask cluster {words}"),
        _ => return None,
    };
    Some(if block.hide { String::new() } else { commands })
}

/// Makes the lines of a record. `times` has the start of each of `blocks`, and the end of the last.
pub(crate) fn lines(
    mut observations: Vec<Observation>,
    blocks: &[Block],
    times: &[u64],
) -> anyhow::Result<Vec<String>> {
    observations.extend(blocks.iter().zip(times).filter_map(|(block, t)| {
        Some(Observation { t: *t, host: String::new(), what: What::Command(commands(block)?) })
    }));
    let [from, to] = [times.first(), times.last()].map(|time| time.copied().unwrap_or_default());
    let kept = lab::view::recording(&observations, from, to);
    let lines: Vec<String> = kept.iter().map(serde_json::to_string).collect::<Result<_, _>>()?;
    let size = lines.iter().map(String::len).sum::<usize>();
    anyhow::ensure!(
        size <= SIZE_MAX,
        "the recording has {} KB, but the limit is 64 KB; cover fewer blocks with `from` and `to`",
        size.div_ceil(1024)
    );
    Ok(lines)
}

/// Reads the lines of a record. A later version may add kinds of lines, and those are left out.
fn observations(lines: &[String]) -> Vec<Observation> {
    lines.iter().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

fn recorded_commands(lines: &[String]) -> impl Iterator<Item = String> {
    observations(lines).into_iter().filter_map(|observation| match observation.what {
        What::Command(commands) => Some(commands),
        _ => None,
    })
}

/// Whether a recording was made with the commands that these blocks have now.
pub(crate) fn has_commands(lines: &[String], blocks: &[Block]) -> bool {
    recorded_commands(lines).eq(blocks.iter().filter_map(commands))
}

/// The commands of a recording, and the state at its end.
pub(crate) fn summary(lines: &[String]) -> Vec<String> {
    let commands = recorded_commands(lines).map(|commands| format!("$ {commands}"));
    commands.chain(Story::of_recording(observations(lines)).0.outcome()).collect()
}

/// Whether two runs have had the same commands and the same result.
pub(crate) fn same(then: &[String], now: &[String]) -> bool {
    summary(then) == summary(now)
}

/// The sentences as a list, and the steps as JSON. The script of the page makes a player of them.
pub(crate) fn html(id: Option<&str>, lines: &[String], caption: &str) -> String {
    let (_, steps) = Story::of_recording(observations(lines));
    let item = |step: &lab::view::Step| {
        let commands = step.run.iter().flat_map(|run| run.lines());
        let commands =
            commands.flat_map(|it| ["<code>$ ".into(), escape(it), "</code><br>".into()]);
        format!("<li>{}{}</li>", commands.collect::<String>(), escape(&step.say))
    };
    format!(
        "<figure class=\"view\"{}{MARK}{}\"><ol>{}</ol><figcaption>{}</figcaption></figure>\n\n",
        id.map(|id| format!(" id=\"{}\"", escape(id))).unwrap_or_default(),
        escape(&serde_json::to_string(&steps).unwrap_or_default()),
        steps.iter().filter(|step| !step.say.is_empty()).map(item).collect::<String>(),
        escape(caption),
    )
}

/// The styles and the script for a page with a recording. A book's own styles must not reach into
/// the player, so these are in no layer.
pub(crate) fn player() -> String {
    use lab::view::{DRAW, STYLE, TIME};
    format!("<style>\n{STYLE}</style>\n\n<script>\n(() => {{\n{DRAW}{TIME}}})();\n</script>\n\n")
}
