//! Reads the output of a container's main process, with the container engine's time stamps.

use std::pin::Pin;

use bollard::query_parameters as query;
use futures_util::{Stream, StreamExt, stream};

use super::{Answer, Backend, Engine, OUTPUT_LIMIT};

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
        self.last_logs(id, follow, since, None)
    }

    /// Like [`Engine::logs`]. With `tail`, the stream starts that many lines before the end.
    pub(crate) fn last_logs(
        &self,
        id: &str,
        follow: bool,
        since: i32,
        tail: Option<usize>,
    ) -> Pin<Box<dyn Stream<Item = Answer<LogLine>> + Send>> {
        let docker = match &self.backend {
            Backend::Docker(docker) => docker.clone(),
            Backend::Local(local) => return local.logs(id, follow, since, tail),
        };
        let options = query::LogsOptionsBuilder::new()
            .stdout(true)
            .stderr(true)
            .timestamps(true)
            .follow(follow)
            .since(since)
            .tail(&tail.map_or("all".to_owned(), |count| count.to_string()))
            .build();
        let id = id.to_owned();
        let pieces = stream::once(async move { docker.logs(&id, Some(options)).boxed() });
        let pieces = pieces.flatten().map(|piece| Ok(piece?.into_bytes().to_vec()));
        Box::pin(whole_lines(pieces.boxed()))
    }
}

/// Joins the pieces of each line. Podman sends each write of a program by itself, and Docker splits
/// long lines. Every piece has a time stamp.
fn whole_lines(
    pieces: impl Stream<Item = Answer<Vec<u8>>> + Unpin,
) -> impl Stream<Item = Answer<LogLine>> {
    stream::unfold(pieces.fuse(), |mut pieces| async move {
        let mut bytes = Vec::new();
        while !bytes.ends_with(b"\n") && bytes.len() < OUTPUT_LIMIT {
            match pieces.next().await {
                Some(Ok(piece)) if bytes.is_empty() => bytes = piece,
                Some(Ok(piece)) => {
                    bytes.extend(piece.splitn(2, |byte| *byte == b' ').nth(1).unwrap_or_default());
                }
                Some(Err(failure)) => return Some((Err(failure), pieces)),
                None if bytes.is_empty() => return None,
                None => break,
            }
        }
        Some((Ok(line(&bytes)), pieces))
    })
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
    use super::*;

    #[tokio::test]
    async fn pieces_of_a_line_are_joined() {
        let pieces = ["T1 nft: ", "T2 no such file", "T3 \n", "T4 whole\n", "T5 unfinished"];
        let lines = whole_lines(stream::iter(pieces.map(|piece| Ok(piece.into()))));
        let lines: Vec<LogLine> = lines.map(Result::unwrap).collect().await;
        assert_eq!(
            lines,
            [line(b"T1 nft: no such file"), line(b"T4 whole"), line(b"T5 unfinished")]
        );
    }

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
