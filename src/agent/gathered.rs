//! Lists the files that this host's rules gather, for `quorate graph --json` and the live picture.

use serde::{Deserialize, Serialize};

use quorate_base::secrets;
use quorate_resources::graph::{Graph, Program};
use quorate_resources::kind::{lets_all_read, str_field};
use quorate_resources::picture::Picture;
use quorate_template::CollectRule;

/// A longer content is left out.
const CONTENT_BYTES_MAX: usize = 64 << 10;

/// The graph of a running agent.
#[derive(Serialize, Deserialize)]
pub(crate) struct RunningPicture {
    #[serde(flatten)]
    pub(crate) picture: Picture,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) gathered: Vec<GatheredFile>,
}

/// A file that a rule makes from several exports.
#[derive(Serialize, Deserialize)]
pub(crate) struct GatheredFile {
    id: String,
    path: String,
    /// `None` if the file is large, has a secret, or is not for all users to read.
    content: Option<String>,
}

pub(super) fn files(program: &Program, graph: &Graph) -> Vec<GatheredFile> {
    let mut files = Vec::new();
    for rule in &program.collect {
        let CollectRule::Full(rule) = rule else { continue };
        let vertex = rule.gather.as_ref().and_then(|gather| graph.vertices.get(&gather.id));
        let Some(vertex) = vertex.filter(|vertex| vertex.id.kind() == "file") else { continue };

        let is_public = str_field(&vertex.fields, "mode").is_none_or(lets_all_read);
        let content = str_field(&vertex.fields, "content").filter(|content| {
            is_public && content.len() <= CONTENT_BYTES_MAX && secrets::hide(content) == *content
        });
        files.push(GatheredFile {
            id: vertex.id.to_string(),
            path: str_field(&vertex.fields, "path").unwrap_or(vertex.id.name()).to_owned(),
            content: content.map(str::to_owned),
        });
    }
    files
}
