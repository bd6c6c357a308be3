//! A recording: what has happened in the cluster while some blocks ran.
//!
//! The record of the block holds observations, one in each line, and no sentences. So better
//! wording also reaches old recordings. Times and elections differ in each run. Two recordings are
//! therefore the same if they have the same commands, and end with the same state.

use crate::document::{Action, Block, Place};
use lab::view::{Observation, Story, What};

/// The size limit of a recording, in bytes. Its page gets all of it.
const SIZE_MAX: usize = 128 * 1024;

/// What the reader types for a block, one command in each line. `None` if the block causes nothing:
/// a block that waits only looks at the cluster.
pub(crate) fn commands(block: &Block) -> Option<String> {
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
        "the recording has {} KB, but the limit is 128 KB; cover fewer blocks with `from` and `to`",
        size.div_ceil(1024)
    );
    Ok(lines)
}

/// Reads the lines of a record. A later version may add kinds of lines, and those are left out.
pub(crate) fn observations(lines: &[String]) -> Vec<Observation> {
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
