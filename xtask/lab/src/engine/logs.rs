//! Reads the output of a container's main process, with the container engine's time stamps.

use std::pin::Pin;

use bollard::query_parameters as query;
use futures_util::{Stream, StreamExt, stream};

use super::{Answer, Backend, Engine, EngineError};

/// A line of a container's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    /// The time when the container engine read the line, in RFC 3339 and UTC with nanoseconds.
    /// These strings sort chronologically.
    pub stamp: String,
    /// The text without the newline.
    pub text: String,
}

impl Engine {
    /// The log lines of both output streams. With `follow`, the stream continues until the
    /// container ends. `since` is Unix time in seconds, or 0 for all lines.
    pub fn logs(
        &self,
        id: &str,
        follow: bool,
        since: i32,
    ) -> Pin<Box<dyn Stream<Item = Answer<LogLine>> + Send>> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker.clone(),
            Backend::Local(local) => return local.logs(id, follow, since),
        };
        let options = query::LogsOptionsBuilder::new()
            .stdout(true)
            .stderr(true)
            .timestamps(true)
            .follow(follow)
            .since(since)
            .build();
        let id = id.to_owned();
        let pieces = stream::once(async move { docker.logs(&id, Some(options)).boxed() });
        Box::pin(
            pieces.flatten().map(|piece| {
                piece.map(|bytes| line(&bytes.into_bytes())).map_err(EngineError::from)
            }),
        )
    }
}

pub(super) fn line(bytes: &[u8]) -> LogLine {
    let text = String::from_utf8_lossy(bytes);
    let text = text.trim_end_matches(['\n', '\r']);
    match text.split_once(' ') {
        Some((stamp, rest)) => LogLine { stamp: stamp.to_owned(), text: rest.to_owned() },
        None => LogLine { stamp: text.to_owned(), text: String::new() },
    }
}

#[cfg(test)]
mod tests {
    use super::line;

    #[test]
    fn a_log_line_is_split_from_its_time_stamp() {
        for (raw, stamp, text) in [
            ("2026-11-22T13:00:00.1Z agent started\n", "2026-11-22T13:00:00.1Z", "agent started"),
            ("2026-11-22T13:00:00.1Z \n", "2026-11-22T13:00:00.1Z", ""),
            ("2026-11-22T13:00:00.1Z   indented\r\n", "2026-11-22T13:00:00.1Z", "  indented"),
        ] {
            let seen = line(raw.as_bytes());
            assert_eq!((seen.stamp.as_str(), seen.text.as_str()), (stamp, text));
        }
    }
}
