//! Shells that stay open in containers between commands. The engine starts its runtime anew for
//! each `exec`, which costs ten times as much as a command in an open shell.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::StreamExt as _;
use tokio::io::AsyncWriteExt as _;

use super::{Answer, Attachment, Engine, ExecRequest, OUTPUT_LIMIT, Terminal};

/// The exit code of a command whose shell or container has ended first.
const KILLED: i64 = 137;
/// The output ends within this many bytes after the start of its last mark.
const MARK_BYTES_MAX: usize = 64;

/// The idle shell of each container. Dropping a shell closes its input, and so ends it.
#[derive(Clone, Default)]
pub(super) struct Shells(Arc<Mutex<HashMap<String, Terminal>>>);

impl Shells {
    fn idle(&self) -> MutexGuard<'_, HashMap<String, Terminal>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for Shells {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.idle().keys()).finish()
    }
}

/// What a shell has made of a command.
#[derive(Debug, PartialEq, Eq)]
enum Reply {
    /// The command has ended with this exit code and output.
    Done(i64, Vec<u8>),
    /// The shell has ended during the command, after this output.
    Cut(Vec<u8>),
    /// The shell had ended before, so the command has not run.
    NotStarted,
}

impl Engine {
    /// Like [`Engine::exec`], for one of many commands in a container. The command runs in a shell
    /// that stays open for the next one.
    pub(crate) async fn exec_in_open_shell(
        &self,
        id: &str,
        request: ExecRequest,
    ) -> Answer<(i64, Vec<u8>)> {
        if self.is_local() {
            return self.exec(id, request).await;
        }
        let idle = self.shells.idle().remove(id);
        let mut shell = match idle {
            // A paused shell would keep the command waiting. The engine refuses a new one.
            Some(shell) if self.is_awake(id).await? => shell,
            _ => {
                let sh = ExecRequest { argv: vec!["sh".to_owned()], env: Vec::new() };
                self.attach(id, sh, Attachment { has_input: true, ..Attachment::default() }).await?
            }
        };
        match ask(&mut shell, &request).await {
            Reply::Done(code, output) => {
                self.shells.idle().insert(id.to_owned(), shell);
                Ok((code, output))
            }
            Reply::Cut(output) => Ok((KILLED, output)),
            Reply::NotStarted => self.exec(id, request).await,
        }
    }
}

async fn ask(shell: &mut Terminal, request: &ExecRequest) -> Reply {
    let mark = format!("quorate-{:016x}", RandomState::new().hash_one(0));
    let line = script(request, &mark);
    if shell.typed.write_all(line.as_bytes()).await.is_err() || shell.typed.flush().await.is_err() {
        return Reply::NotStarted;
    }
    let mut received = Received::new(&mark);
    while let Some(Ok(piece)) = shell.shown.next().await {
        if let Some(reply) = received.add(&piece) {
            return reply;
        }
    }
    received.cut()
}

/// The text that runs a command between two marks. The second mark has the exit code.
///
/// `sed` closes the command's pipe at that mark. So a process that stays in the background cannot
/// write into the output of a later command. Without `sed`, the shell ends.
fn script(request: &ExecRequest, mark: &str) -> String {
    // `export` is part of the shell, so the values appear in the arguments of no process.
    let exports = request.env.iter().map(|variable| format!("export {}; ", quoted(variable)));
    let exports = String::from_iter(exports);
    let command = Vec::from_iter(request.argv.iter().map(|word| quoted(word))).join(" ");
    // The shell's own standard error would report a killed command.
    format!(
        "command -v sed >/dev/null || exit; exec 2>/dev/null; echo {mark}; \
         {{ ({exports}exec {command} 2>&1 </dev/null); printf '\\n{mark} %s\\n' $?; }} | \
         sed '/^{mark} /q'\n"
    )
}

/// Quotes a text, so that a shell reads it as one word.
pub fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "'\\''"))
}

/// The output of a [`script`] so far.
struct Received {
    first_mark: String,
    last_mark: String,
    bytes: Vec<u8>,
}

impl Received {
    fn new(mark: &str) -> Received {
        Received {
            first_mark: format!("{mark}\n"),
            last_mark: format!("\n{mark} "),
            bytes: Vec::new(),
        }
    }

    /// Returns the reply as soon as it is complete.
    fn add(&mut self, piece: &[u8]) -> Option<Reply> {
        self.bytes.extend_from_slice(piece);
        let tail_start = self.bytes.len().saturating_sub(MARK_BYTES_MAX);
        let tail = &self.bytes[tail_start..];
        let is_mark = |window: &[u8]| window == self.last_mark.as_bytes();
        let Some(at) = tail.windows(self.last_mark.len()).position(is_mark) else {
            let limit = self.first_mark.len() + OUTPUT_LIMIT;
            if tail_start > limit {
                self.bytes.drain(limit..tail_start);
            }
            return None;
        };
        let code = str::from_utf8(&tail[at + self.last_mark.len()..]).ok()?;
        let code = code.strip_suffix('\n')?.parse().ok()?;
        self.bytes.truncate(tail_start + at);
        Some(Reply::Done(code, self.output()?))
    }

    fn output(&self) -> Option<Vec<u8>> {
        let output = self.bytes.strip_prefix(self.first_mark.as_bytes())?;
        Some(output[..output.len().min(OUTPUT_LIMIT)].to_vec())
    }

    /// The reply of a shell that has ended.
    fn cut(&self) -> Reply {
        self.output().map_or(Reply::NotStarted, Reply::Cut)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a command as in a node, and reads its output in pieces of this size.
    fn reply(command: &str, piece_bytes: usize) -> Reply {
        let argv = ["sh", "-c", command].map(str::to_owned).to_vec();
        let request = ExecRequest { argv, env: vec!["WORD=it's".to_owned()] };
        let mut shell = std::process::Command::new("sh");
        let output = shell.args(["-c", &script(&request, "mark")]).output().unwrap();
        let mut received = Received::new("mark");
        let reply = output.stdout.chunks(piece_bytes).find_map(|piece| received.add(piece));
        reply.unwrap_or_else(|| received.cut())
    }

    #[test]
    fn output_and_exit_code_arrive_unchanged() {
        for (command, code, output) in [
            ("true", 0, ""),
            ("printf %s \"$WORD\"; exit 12", 12, "it's"),
            ("echo a; echo b >&2; cat; echo", 0, "a\nb\n\n"),
            ("kill -KILL $$", 137, ""),
            ("(sleep 1; echo late) & echo now", 0, "now\n"),
        ] {
            for piece_bytes in [1, 4096] {
                assert_eq!(
                    reply(command, piece_bytes),
                    Reply::Done(code, output.into()),
                    "{command}"
                );
            }
        }
    }

    #[test]
    fn long_output_is_cut_but_keeps_its_exit_code() {
        let Reply::Done(code, output) = reply("yes 1234567 | head -c 9000000; exit 3", 65_536)
        else {
            panic!("the command has not ended");
        };
        assert_eq!((code, output.len()), (3, OUTPUT_LIMIT));
    }

    #[test]
    fn command_has_started_only_after_the_first_mark() {
        let mut received = Received::new("mark");
        assert_eq!(received.cut(), Reply::NotStarted);
        assert_eq!(received.add(b"mark\nhalf"), None);
        assert_eq!(received.cut(), Reply::Cut(b"half".into()));
    }
}
