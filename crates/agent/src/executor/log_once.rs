//! Remembers the last logged result of each resource, so that the same error or pending change is
//! logged only once.

use std::collections::BTreeMap;

use quorate_base::ident::ResourceId;
use quorate_engine::scheduler::VertexId;
use quorate_kinds::kind::Outcome;

/// The last result of each resource. A result is kept only if the run failed or skipped a needed
/// change (as with `--noop`). The `u64` is the resource's graph number, a number that changes when
/// the resource is edited.
#[derive(Debug, Default)]
pub(crate) struct LoggedResults(BTreeMap<ResourceId, (u64, Result<Outcome, String>)>);

/// How the result of a run differs from the previous result of the same resource.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ResultChange {
    /// Whether the result has to be logged.
    pub(crate) new: bool,
    /// Whether the previous run failed and this one succeeded.
    pub(crate) works_again: bool,
}

impl LoggedResults {
    /// Records the result of a run, and returns whether to log it.
    ///
    /// `refreshed` is true if another resource triggered the run through `notify`. With `--noop`,
    /// such a run always logs what it would change, even if the message is the same as before.
    pub(crate) fn record(
        &mut self,
        vertex: &VertexId,
        result: &Result<Outcome, String>,
        refreshed: bool,
    ) -> ResultChange {
        let before = match result {
            Ok(Outcome::Unchanged | Outcome::Changed(_)) => self.0.remove(&vertex.resource),
            wrong => self.0.insert(vertex.resource.clone(), (vertex.graph_number, wrong.clone())),
        };
        let Some((graph_number, before)) = before else {
            return ResultChange { new: true, works_again: false };
        };
        // If the previous run had the same error, do not log the error again. The same goes for a
        // "would change" message, unless the resource has since been edited or refreshed.
        let same = result.is_err() || (graph_number == vertex.graph_number && !refreshed);
        ResultChange {
            new: !(same && before == *result),
            works_again: before.is_err() && result.is_ok(),
        }
    }

    /// Forgets the last result of a resource that is no longer in the graph.
    pub(crate) fn forget(&mut self, resource: &ResourceId) {
        self.0.remove(resource);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(
        logged: &mut LoggedResults,
        graph_number: u64,
        refreshed: bool,
        result: &str,
    ) -> (bool, bool) {
        let vertex = VertexId { resource: ResourceId::new("file", "f"), graph_number };
        let result = match result.split_once(' ') {
            None => Ok(Outcome::Unchanged),
            Some(("did", what)) => Ok(Outcome::Changed(what.to_owned())),
            Some(("would", what)) => Ok(Outcome::WouldChange(what.to_owned())),
            Some((_, why)) => Err(why.to_owned()),
        };
        let change = logged.record(&vertex, &result, refreshed);
        (change.new, change.works_again)
    }

    #[test]
    fn same_result_is_logged_once() {
        let mut logged = LoggedResults::default();
        for (graph_number, refreshed, result, wanted) in [
            (1, false, "would be created", (true, false)),
            (1, false, "would be created", (false, false)),
            (1, false, "would get content", (true, false)),
            (1, false, "right", (true, false)),
            (1, false, "would get content", (true, false)),
            // After an edit or a refresh, the change is logged again, even with the same text.
            (2, false, "would get content", (true, false)),
            (2, true, "would get content", (true, false)),
            (2, false, "would get content", (false, false)),
            (2, false, "failed by this", (true, false)),
            (2, true, "failed by this", (false, false)),
            (3, false, "failed by this", (false, false)),
            (3, false, "failed by that", (true, false)),
            (3, false, "did it", (true, true)),
            (3, false, "did it", (true, false)),
        ] {
            let change = run(&mut logged, graph_number, refreshed, result);
            assert_eq!(change, wanted, "{graph_number} {refreshed} {result}");
        }
    }
}
