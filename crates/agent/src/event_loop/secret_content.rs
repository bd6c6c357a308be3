//! Keeps the old content of files with a secret out of the copies.

use std::path::PathBuf;

use super::Agent;
use crate::copies::{mark_of, set_mark};
use crate::executor::run::RunEnd;
use crate::secret_files::{may_hold_secret, sealing_hosts};
use quorate_base::ident::ResourceId;
use quorate_base::secrets;
use quorate_kinds::kind::{Origin, Outcome, private};
use quorate_machine::replaced::Replaced;

fn is_edit(id: &ResourceId) -> bool {
    matches!(id.kind(), "line" | "setting")
}

impl Agent {
    /// Whether messages may show the value of this output.
    pub(super) fn is_public_output(&self, id: &ResourceId) -> bool {
        let vertex = self.executor.running.graph.vertices.get(id);
        // The value may be older than the present mode of its file.
        !self.desired.inputs().private_outputs.contains(id)
            && vertex.is_some_and(|vertex| private::is_public_output(&vertex.fields))
    }

    /// Forgets the replaced content of the files that may hold a secret, so that it gets no copy.
    pub(super) fn forget_secret_content(&mut self, ended: &mut [RunEnd]) {
        // The edits of a group all name the same old content, which is searched only once.
        let mut searched: Option<(Replaced, bool)> = None;
        for run in ended {
            let has_written = matches!(run.result, Ok(Outcome::Changed(_)));
            // A later `file` must keep no copy of what Puppet has written.
            if run.vertex.resource.kind() == quorate_kinds::names::PUPPET
                && let Some(vertex) = self.executor.running.graph.vertices.get(&run.vertex.resource)
                && vertex.fields.contains_key(quorate_kinds::builtin::puppet::SENSITIVE)
                && let Some(path) = run.resource.hints().path.or(run.resource.second_path())
            {
                set_mark(&self.state_dir, &path, true);
            }
            // The line stays in its file after it has left the site.
            if let Some(path) = run.resource.partly_managed_file().filter(|_| has_written)
                && self.may_hold_secret(&run.vertex.resource)
            {
                set_mark(&self.state_dir, path, true);
            }
            if is_edit(&run.vertex.resource) {
                for file in &mut run.replaced {
                    searched.take_if(|(earlier, _)| *earlier != *file);
                    let (_, may_have_secret) = searched.get_or_insert_with(|| {
                        (file.clone(), self.may_share_file_with_secret(file))
                    });
                    if *may_have_secret || mark_of(&self.state_dir, &file.path).exists() {
                        file.content = Vec::new();
                    }
                }
                continue;
            }
            let is_file =
                matches!(run.vertex.resource.kind(), "file" | quorate_kinds::names::PUPPET);
            if (!has_written && run.replaced.is_empty()) || !is_file {
                continue;
            }
            let is_secret = self.may_hold_secret(&run.vertex.resource);
            let is_marked = |path: &PathBuf| mark_of(&self.state_dir, path).exists();
            // A run that only checks has no old content, and has left the file as it was.
            for file in run.replaced.iter_mut().filter(|it| has_written || !it.content.is_empty()) {
                let is_secret = is_secret || file.sources.iter().any(is_marked);
                if set_mark(&self.state_dir, &file.path, is_secret) || is_secret {
                    file.content = Vec::new();
                }
            }
            if let Some(path) = is_secret.then(|| run.resource.hints().path).flatten() {
                set_mark(&self.state_dir, &path, true);
            }
        }
    }

    /// Whether a file that a `line` or a `setting` has edited contains a secret, or may get one.
    fn may_share_file_with_secret(&mut self, file: &Replaced) -> bool {
        let graph = self.executor.running.graph.clone();
        let mut writers = graph
            .vertices
            .values()
            .filter(|vertex| vertex.resource.hints().path.is_some_and(|path| path == file.path));
        secrets::has_certain_secret(&String::from_utf8_lossy(&file.content))
            || writers.any(|vertex| self.may_hold_secret(&vertex.id))
    }

    fn may_hold_secret(&mut self, id: &ResourceId) -> bool {
        let running = &self.executor.running;
        let Some(vertex) = running.graph.vertices.get(id) else { return true };
        let (graph_number, sealing) = &mut self.executor.copies.sealing;
        if matches!(vertex.origin, Origin::Collected { .. })
            && std::mem::replace(graph_number, running.graph_number) != running.graph_number
        {
            *sealing = sealing_hosts(&self.exchange.tasks.exports.borrow().exports);
        }
        may_hold_secret(vertex, self.desired.source().secret_holders(), sealing)
    }
}
