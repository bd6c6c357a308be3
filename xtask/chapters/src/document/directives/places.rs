//! Divides a block among the nodes that its prompts or its comments name.

use std::sync::LazyLock;

use regex::Regex;

use crate::document::markup::{NamedPrompt, Part};
use crate::document::{Header, MaskedFailure, Role, Step};

/// Some commands of a block that follow each other, and run in the same shells.
#[derive(Debug, Default)]
pub(super) struct Share {
    pub(super) steps: Vec<Step>,
    /// Empty if the text names none.
    pub(super) nodes: Vec<String>,
    pub(super) user: Option<String>,
}

/// What can divide a block.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Divider {
    Nothing,
    Prompts,
    /// Those like `# on db`.
    Comments,
    /// Also those like `# Start Redis on db`, for the retired word `split`.
    Sentences,
}

/// Divides the steps of a block. An error has the index of its line.
pub(super) fn divide(
    code: &Part,
    steps: Vec<Step>,
    header: &Header,
    divider: Divider,
) -> Result<Vec<Share>, (usize, String)> {
    let mut shares: Vec<Share> = Vec::new();
    let mut comments =
        comments(code, &steps, header, divider == Divider::Sentences).into_iter().peekable();
    let (mut nodes, mut user) = (Vec::new(), None);
    for step in steps {
        while let Some((_, named)) = comments.next_if(|(line, _)| *line < step.line) {
            if matches!(divider, Divider::Comments | Divider::Sentences) {
                nodes = named;
            }
        }
        let prompt = NamedPrompt::of(&code.frame.body[step.line - code.span.0 - 1]);
        let is_command = matches!(step.role, Role::Command | Role::Dialogue);
        if let Some(prompt) = prompt.filter(|_| divider == Divider::Prompts && is_command) {
            // `localhost` names no machine, so it is like a prompt without a name.
            let is_unnamed = header.names.len() == 1 || prompt.host == "localhost";
            let only = header.names.first().filter(|_| is_unnamed);
            let Some(node) = header.node_called(prompt.host).or(only) else {
                let text = format!(
                    "the prompt names `{}`; add that name to `nodes` or `hosts`, or mark the \
                     block with `run node=NAME`",
                    prompt.host
                );
                return Err((step.line, text));
            };
            nodes = vec![node.clone()];
            user = prompt.user.filter(|user| *user != "root").map(str::to_owned);
        }
        match shares.last_mut().filter(|last| last.nodes == nodes && last.user == user) {
            Some(last) => last.steps.push(step),
            None => {
                shares.push(Share { steps: vec![step], nodes: nodes.clone(), user: user.clone() })
            }
        }
    }
    Ok(shares)
}

/// Reports the first comment that names other nodes than those on which the block runs.
pub(super) fn ignored_comment(
    code: &Part,
    steps: &[Step],
    header: &Header,
    nodes: &[String],
) -> Option<MaskedFailure> {
    let is_other = |named: &Vec<String>| named.iter().any(|it| !nodes.contains(it));
    let (line, named) =
        comments(code, steps, header, false).into_iter().find(|it| is_other(&it.1))?;
    let (named, nodes) = (named.join(", "), nodes.join(", "));
    let text = format!("the comment names {named}, but the commands run on {nodes}");
    Some(MaskedFailure::new(line, text, "to divide the block at such comments, remove its `node=`"))
}

/// The comments between commands that name nodes, each with the index of its line. A sentence such
/// as `Start Redis on db` may also be about another node's server, so it counts only if asked for.
pub(super) fn comments(
    code: &Part,
    steps: &[Step],
    header: &Header,
    with_sentences: bool,
) -> Vec<(usize, Vec<String>)> {
    let nodes_in = |text: &str| {
        nodes_in_comment(text, &header.names, &|host| header.node_called(host).cloned())
    };
    let mut found = Vec::new();
    let mut free = code.span.0 + 1;
    for step in steps {
        for line in free..step.line {
            let text = code.frame.body[line - code.span.0 - 1].trim().strip_prefix('#');
            let end =
                text.and_then(|text| text.get(text.rfind(" on ")?..)).filter(|_| with_sentences);
            let nodes = text.and_then(nodes_in).or_else(|| nodes_in(end?));
            found.extend(nodes.map(|nodes| (line, nodes)));
        }
        free = step.first + step.expected.len();
    }
    found
}

/// The nodes in a comment like `on web and db:`. `called` gives the node for a name.
pub(crate) fn nodes_in_comment(
    text: &str,
    all: &[String],
    called: &dyn Fn(&str) -> Option<String>,
) -> Option<Vec<String>> {
    const FILLERS: &str = "run do execute this these then now on for at from in the and only node \
        nodes host hosts server servers machine machines";
    static WORD: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"[\w.-]*\w|[:(]|\s-\s").expect("a constant"));
    let text = text.to_lowercase();
    let words = Vec::from_iter(WORD.find_iter(&text).map(|it| it.as_str().trim_start_matches('-')));
    let (mut nodes, mut rest) = (Vec::new(), words.as_slice());
    while let [word, more @ ..] = rest {
        rest = more;
        // `machine 1` may be called `machine1` or `machine-1`.
        let joined = |sign| called(&format!("{word}{sign}{}", more.first()?));
        if let Some(node) = joined("").or_else(|| joined("-")) {
            nodes.push(node);
            rest = &more[1..];
        } else if let Some(node) = called(word) {
            nodes.push(node);
        } else if ["all", "each", "every", "both"].contains(word) {
            nodes.extend_from_slice(all);
        } else if FILLERS.split(' ').all(|filler| filler != *word) {
            // After `on web`, anything may follow. `web needs a user` names no place.
            let is_place = !word.contains(char::is_alphanumeric) || words[0] == "on";
            return Some(in_order(&nodes, all)).filter(|nodes| is_place && !nodes.is_empty());
        }
    }
    Some(in_order(&nodes, all)).filter(|nodes| !nodes.is_empty())
}

fn in_order(nodes: &[String], all: &[String]) -> Vec<String> {
    all.iter().filter(|node| nodes.contains(node)).cloned().collect()
}
