//! Renders a recording as a list of sentences, which a script turns into a player.

use super::escape;
use crate::record::recording;
use lab::view::Story;

/// Only the figure of a recording has this attribute.
pub(crate) const MARK: &str = " data-steps=\"";

/// The sentences as a list, and the steps as JSON. The script of the page makes a player of them.
pub(crate) fn html(id: Option<&str>, lines: &[String], caption: &str) -> String {
    let (_, steps) = Story::of_recording(recording::observations(lines));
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
pub(crate) fn script() -> String {
    use lab::view::{DRAW, STYLE, TIME};
    format!("<style>\n{STYLE}</style>\n\n<script>\n(() => {{\n{DRAW}{TIME}}})();\n</script>\n\n")
}
