//! The kind `output`: reads one text from a file, a command or another resource, and sends it.
//!
//! A run changes nothing, so it also happens in a dry run. No message contains the text.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use nix::fcntl::OFlag;
use nix::sys::signal::Signal;

use super::exec;
use crate::kind::fields::Reader;
use crate::kind::{
    Conduct, Context, Damage, FieldDef, FieldError, Kind, Outcome, Power, Relations, Resource,
    Watch, private,
};
use quorate_base::ident::ResourceId;
use quorate_base::secrets;
use quorate_base::spec::{Fields, Value};
use quorate_machine::blocking::blocking;
use quorate_machine::directory::led_to;
use quorate_machine::process::{self, Limits, Line, OUTPUT_MAX};

const FIELDS: &[FieldDef] = &[
    FieldDef::text("file", "the absolute path of a regular file to read and watch")
        .also_called("dest path target filename"),
    FieldDef::text(
        "cmd",
        "a command whose standard output is the value; it also runs in a dry run, so it must \
         change nothing",
    )
    .also_called("command job run exec"),
    FieldDef::text("shell", "a shell such as `/bin/sh`; without it, `cmd` is split at white space")
        .also_called("executable provider"),
    FieldDef::text("user", "run `cmd` as this user (name or ID); needs root")
        .also_called("become_user runas run_as owner"),
    FieldDef::seconds("timeout", "seconds after which `cmd` is killed; 0 means no limit"),
    FieldDef::list(
        "watchfiles",
        "absolute paths; `cmd` runs again when a path or one of its direct entries changes",
    ),
    FieldDef::text("value", "the value itself, usually received with `recv`")
        .also_called("content val"),
    FieldDef::flag(
        private::KEY,
        "whether the value must be kept from other users and hosts; by default, only that of a \
         `file` that other users cannot read",
    )
    .also_called("sensitive secret no_log"),
];

const CONDUCT: Conduct = Conduct {
    power: Power::Powerful,
    retries: |_| None,
    damage: Damage::NONE,
    runs_in_container: true,
};

/// The kind `output`.
pub(super) static KIND: Kind = Kind {
    sends: &[FieldDef::text("value", "the text, without its last line break")],
    warnings: |_, fields| exec::command_warnings(fields),
    ..Kind::new("output", CONDUCT, FIELDS, build)
};

fn build(_: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    reader.no_nul(&["cmd", "shell", "user"]);
    reader.need(&["shell", "user", "timeout", "watchfiles"], "cmd");
    let file = reader.absolute("file").map(|path| Source::File { path });
    let line = exec::command(["cmd", "shell"], &Line::default(), &mut reader);
    let command = line.map(|line| Source::Command {
        line: Box::new(Line { user: reader.owned("user"), ..line }),
        limits: Limits { time: exec::timeout(&mut reader), signal: Signal::SIGTERM },
        watch_files: reader.absolutes("watchfiles"),
    });
    let is_private = private::is_marked(fields);
    let text = reader.raw("value").map(|text| Source::Text { text, is_private });
    let sources = [("file", file), ("cmd", command), ("value", text)];
    let mut sources = sources.into_iter().filter_map(|(field, source)| Some((field, source?)));
    let help = "set exactly one of `file`, `cmd` and `value`";
    let (first, source) = sources.next().unwrap_or_else(|| {
        reader.refuse("value", "the output has no source".to_owned(), help);
        ("value", Source::Text { text: String::new(), is_private: false })
    });
    for (field, _) in sources {
        reader.refuse(field, format!("`{first}` and `{field}` cannot be used together"), help);
    }
    reader.done(
        Arc::new(Output { source, is_private: private::declared(fields) }) as Arc<dyn Resource>
    )
}

#[derive(Debug)]
struct Output {
    source: Source,
    /// What the site says.
    is_private: Option<bool>,
}

#[derive(Debug)]
enum Source {
    File { path: PathBuf },
    Command { line: Box<Line>, limits: Limits, watch_files: Vec<PathBuf> },
    Text { text: String, is_private: bool },
}

impl Output {
    fn is_private(&self) -> bool {
        self.is_private.unwrap_or_else(|| match &self.source {
            Source::File { path } => !private::can_all_read(path),
            Source::Command { .. } => false,
            Source::Text { is_private, .. } => *is_private,
        })
    }

    /// To hide each output everywhere would also hide names, addresses and versions.
    fn hide_if_sensitive(&self, id: &ResourceId, text: &str) {
        if secrets::is_public(text) {
            return;
        }
        let is_unknown = self.is_private.is_none() && !matches!(self.source, Source::File { .. });
        if self.is_private() {
            secrets::keep(&id.to_string(), text);
        } else if is_unknown && secrets::tokens(text).next().is_some() {
            secrets::keep_suspected(&id.to_string(), text);
        }
    }
}

#[async_trait]
impl Resource for Output {
    fn recall_secrets(&self, id: &ResourceId, _: &Path) {
        if let Source::File { path } = &self.source
            && let Ok(Ok(text)) = read_start(path).as_deref().map(text_of)
        {
            self.hide_if_sensitive(id, &text);
        }
    }

    fn watches(&self) -> Vec<Watch> {
        let watch =
            |path: &PathBuf, children| Watch::Path { path: path.as_path().into(), children };
        match &self.source {
            Source::File { path } => {
                let links = targets(path);
                [path].into_iter().chain(&links).map(|one| watch(one, false)).collect()
            }
            Source::Command { watch_files, .. } => {
                watch_files.iter().map(|one| watch(one, true)).collect()
            }
            Source::Text { .. } => Vec::new(),
        }
    }

    fn watches_vary(&self) -> bool {
        matches!(self.source, Source::File { .. })
    }

    fn relations(&self) -> Option<Relations> {
        match &self.source {
            Source::File { path } => {
                Some(Relations { after: vec![path.clone()], ..Relations::default() })
            }
            Source::Command { line, .. } => Relations::of_accounts(line.user.as_deref(), None),
            Source::Text { .. } => None,
        }
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        // In a real run, another resource may create the file or install the program.
        let not_yet = |why| if cx.apply { Err(why) } else { Ok(Outcome::NotYet(why)) };
        let text = match &self.source {
            Source::File { path } => {
                let (shown, path) = (path.display(), path.clone());
                match blocking(move || Ok(read_start(&path))).await? {
                    Ok(bytes) => text_of(&bytes).map_err(|why| format!("{shown} {why}"))?,
                    Err(error) if error.kind() == ErrorKind::NotFound => {
                        return not_yet(format!("{shown} does not exist; create it first"));
                    }
                    Err(error) => return Err(format!("cannot read {shown}: {error}")),
                }
            }
            Source::Command { line, limits, .. } => {
                let ended = match process::run_private(line, *limits, &cx.cancel).await {
                    Ok(ended) if ended.code == Some(0) => ended,
                    Ok(ended) => return not_yet(ended.describe(line)),
                    Err(why) => return not_yet(why),
                };
                let text = ended.stdout.whole().ok_or(TOO_LONG).and_then(text_of);
                text.map_err(|why| format!("the output of `{line}` {why}"))?
            }
            Source::Text { text, .. } => {
                text_of(text.as_bytes()).map_err(|why| format!("`value` {why}"))?
            }
        };
        self.hide_if_sensitive(cx.in_graph.id(), &text);
        if self.is_private() {
            cx.outbox.put(private::MARK, Value::Bool(true));
        }
        cx.outbox.put("value", Value::Str(text));
        Ok(Outcome::Unchanged)
    }
}

fn targets(path: &Path) -> Vec<PathBuf> {
    if path.is_symlink() { led_to(path) } else { Vec::new() }
}

/// Reads a regular file, up to one byte more than the limit.
fn read_start(path: &Path) -> io::Result<Vec<u8>> {
    let regular = |about: Metadata| match about.is_file() {
        true => Ok(()),
        false => Err(io::Error::other("it is not a regular file; name one, or use `cmd`")),
    };
    // Check before opening, which can affect a device. Check again in case the file was replaced.
    regular(path.metadata()?)?;
    let flags = OFlag::O_NONBLOCK | OFlag::O_NOCTTY;
    let file = File::options().read(true).custom_flags(flags.bits()).open(path)?;
    regular(file.metadata()?)?;
    let mut bytes = Vec::new();
    file.take(OUTPUT_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

const TOO_LONG: &str = "is longer than 64 KiB; select a part of it with a command";

/// The value in these bytes. The error continues a sentence about their source.
fn text_of(bytes: &[u8]) -> Result<String, &'static str> {
    if bytes.len() > OUTPUT_MAX {
        return Err(TOO_LONG);
    }
    let text = str::from_utf8(bytes)
        .map_err(|_| "is not UTF-8 text; convert it with a command such as `base64`")?;
    Ok(text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(text).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::test_run::{Given, build_values, context, mistakes};

    fn text(text: impl AsRef<Path>) -> Value {
        Value::Str(text.as_ref().to_str().unwrap().to_owned())
    }

    fn shell(cmd: &str) -> Vec<(&'static str, Value)> {
        vec![("cmd", text(cmd)), ("shell", text("/bin/sh"))]
    }

    /// The sent value, or what went wrong.
    async fn run(fields: Given<'_>, apply: bool) -> Result<String, String> {
        let cx = Context { apply, refresh: true, ..context() };
        let outcome = build_values("output", "o", fields).unwrap().run(&cx).await;
        match (outcome, cx.outbox.take().remove("value")) {
            (Ok(Outcome::Unchanged), Some(Value::Str(text))) => Ok(text),
            (Ok(Outcome::NotYet(why)), None) => Err(format!("not yet: {why}")),
            (Err(why), None) => Err(why),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn output_has_exactly_one_source() {
        let (file, cmd) = (("file", text("/f")), ("cmd", text("id")));
        for (fields, wanted) in [
            (vec![], &["value"][..]),
            (vec![("value", text(""))], &[]),
            (vec![file.clone(), cmd, ("value", text("v"))], &["cmd", "value"]),
            (vec![("file", text("f"))], &["file"]),
            (vec![("cmd", text(" "))], &["cmd"]),
            (vec![file, ("user", text("u")), ("timeout", Value::Int(1))], &["user", "timeout"]),
        ] {
            assert_eq!(mistakes("output", "o", &fields), wanted, "{fields:?}");
        }
    }

    #[tokio::test]
    async fn each_source_is_read_also_in_a_dry_run() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "a\n\n").unwrap();
        let command = shell("echo a; echo; echo noise >&2");
        for fields in [vec![("file", text(&file))], command, vec![("value", text("a\n\r\n"))]] {
            for apply in [true, false] {
                assert_eq!(run(&fields, apply).await.as_deref(), Ok("a\n"), "{fields:?}");
            }
        }
    }

    #[tokio::test]
    async fn dry_run_waits_for_a_missing_file_or_program() {
        for fields in [[("file", text("/nonexistent/f"))], [("cmd", text("/nonexistent/f"))]] {
            let why = run(&fields, true).await.unwrap_err();
            assert_eq!(run(&fields, false).await, Err(format!("not yet: {why}")));
        }
    }

    #[tokio::test]
    async fn only_a_regular_file_with_short_text_is_read() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        nix::unistd::mkfifo(&at("fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        std::fs::write(at("binary"), b"\xff").unwrap();
        std::fs::write(at("full"), "x".repeat(OUTPUT_MAX)).unwrap();
        std::fs::write(at("long"), "x".repeat(OUTPUT_MAX + 1)).unwrap();
        assert_eq!(run(&[("file", text(at("full")))], true).await.unwrap().len(), OUTPUT_MAX);
        for (name, wanted) in [("fifo", "regular"), ("binary", "UTF-8"), ("long", "64 KiB")] {
            let why = run(&[("file", text(at(name)))], true).await.unwrap_err();
            assert!(why.contains(wanted), "{why}");
        }
    }

    #[tokio::test]
    async fn failure_never_shows_the_standard_output() {
        for (rest, wanted) in [
            ("echo broken >&2; exit 3", "broken"),
            ("sleep 60", "timeout"),
            ("head -c 70000 /dev/zero", "64 KiB"),
            ("printf '\\377'", "UTF-8"),
        ] {
            let mut fields = shell(&format!("echo hunter2; {rest}"));
            if wanted == "timeout" {
                fields.push(("timeout", Value::Int(1)));
            }
            let why = run(&fields, true).await.unwrap_err();
            assert!(why.contains(wanted) && !why.contains("hunter2"), "{why}");
        }
    }

    #[test]
    fn watch_follows_a_link_to_its_new_target() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().canonicalize().unwrap().join(name);
        let watch = |name| Watch::Path { path: at(name).into(), children: false };
        let output = build_values("output", "o", &[("file", text(at("link")))]).unwrap();
        assert_eq!(output.watches(), [watch("link")]);
        std::os::unix::fs::symlink(at("target"), at("link")).unwrap();
        assert!(output.watches_vary());
        assert_eq!(output.watches(), [watch("link"), watch("target")]);
    }

    #[test]
    fn public_key_is_no_secret_and_a_token_is_only_suspected() {
        let private = tempfile::NamedTempFile::new().unwrap();
        let source = Source::File { path: private.path().to_owned() };
        let file = Output { source, is_private: None };
        let [open, public, declared] = [None, Some(false), Some(true)].map(|is_private| Output {
            source: Source::Text { text: String::new(), is_private: false },
            is_private,
        });
        for (output, text, is_hidden, is_certain) in [
            (&open, "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5 root@h1", false, false),
            (&file, "ssh-rsa AAAAB3NzaC1yc2EAAAADAQAB root@h1", false, false),
            (&open, "xTIBA5rboUvnH4htodjb6e697QjLERt1NAB4mZqp8Dg=", true, false),
            (&file, "words of a private file", true, true),
            (&public, "Release2027build17", false, false),
            (&declared, "answer of a vault", true, true),
        ] {
            output.hide_if_sensitive(&ResourceId::new("output", "sensitive"), text);
            assert_eq!(secrets::hide(text) != text, is_hidden, "{text}");
            assert_eq!(secrets::has_certain_secret(text), is_certain, "{text}");
        }
    }
}
