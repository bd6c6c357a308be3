//! The kind `gzip`: a compressed copy of a file or of some content.
//!
//! The resource watches the input file and the compressed file. The same input always gives the
//! same bytes, so the copy is written only when it differs.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use flate2::{Compression, GzBuilder};

use crate::kind::fields::Reader;
use crate::kind::{self, Context, FieldDef, FieldError, Hints, Kind, Outcome, Resource, Watch};
use crate::shared::paths::generated::{self, converge};
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::blocking::blocking;
use quorate_machine::directory;
use quorate_machine::os_error::reason;

const FIELDS: &[FieldDef] = &[
    FieldDef::text("path", "absolute path of the compressed file; default: the resource's name")
        .also_called("dest destination"),
    FieldDef::text(
        "input",
        "the file to compress; if another resource creates it, order `gzip` after that resource",
    ),
    FieldDef::text("content", "text to compress, instead of a file")
        .also_called("line block text body data"),
    FieldDef::int(
        "level",
        "the compression level, from 0 (none) to 9 (best); default: -1, the default level of \
              gzip",
    ),
];

/// The kind `gzip`.
pub(super) static KIND: Kind = Kind {
    inputs: |_| &["input"],
    aspects: |_, fields| generated::aspects("gzip", fields),
    ..generated::kind("gzip", FIELDS, build)
};

fn build(id: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    let path = reader.path_or_name("path", id.name());
    let level = match reader.number("level", -1..=9, "") {
        None | Some(-1) => Compression::default(),
        Some(level) => Compression::new(u32::try_from(level).unwrap_or_default()),
    };
    let from = match (reader.absolute("input"), reader.raw("content")) {
        (Some(input), None) => Source::File(input),
        (None, content) => Source::Content(content.unwrap_or_default()),
        (Some(_), Some(content)) => {
            let message = "`content` and `input` cannot be used together".to_owned();
            reader.refuse("content", message, "remove one of them");
            Source::Content(content)
        }
    };
    if matches!(&from, Source::File(input) if *input == path) {
        let message = "`input` and `path` are the same file".to_owned();
        reader.refuse("input", message, "choose another `path`, such as one that ends in `.gz`");
    }
    if !reader.has("content") && reader.text("input").is_none() {
        let message = "a `gzip` resource needs `input` or `content`".to_owned();
        reader.refuse("content", message, "add the file or text to compress");
    }
    reader.done(Arc::new(Gzip { path, from, level }) as Arc<dyn Resource>)
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Source {
    File(PathBuf),
    Content(String),
}

#[derive(Clone, Debug)]
struct Gzip {
    path: PathBuf,
    from: Source,
    level: Compression,
}

impl Gzip {
    /// Writes the compressed data. The output contains neither a file name nor a time, so it
    /// depends only on the content.
    fn fill(&self, to: &mut dyn Write) -> io::Result<()> {
        let mut encoder = GzBuilder::new().mtime(0).write(to, self.level);
        match &self.from {
            Source::File(input) => {
                let opened =
                    directory::file(input).and_then(|file| match file.metadata()?.is_file() {
                        true => Ok(file),
                        false => Err(io::Error::other("not a regular file")),
                    });
                let mut file = opened.map_err(|error| {
                    io::Error::other(format!(
                        "the input {} is unusable ({})",
                        input.display(),
                        reason(&error)
                    ))
                })?;
                io::copy(&mut file, &mut encoder)?;
            }
            Source::Content(content) => encoder.write_all(content.as_bytes())?,
        }
        encoder.finish().map(drop)
    }

    /// The reason why the input cannot be compressed, if there is one.
    fn input_error(&self) -> Option<String> {
        let Source::File(input) = &self.from else { return None };
        let shown = input.display();
        match std::fs::metadata(input) {
            Ok(found) if found.is_file() => None,
            Ok(_) => Some(format!("the input {shown} is not a regular file; change `input`")),
            Err(error) => {
                let why = reason(&error);
                Some(format!("cannot read the input {shown}: {why}; create it, or change `input`"))
            }
        }
    }
}

#[async_trait]
impl Resource for Gzip {
    fn watches(&self) -> Vec<Watch> {
        let path = |path: &PathBuf| Watch::Path { path: path.as_path().into(), children: false };
        match &self.from {
            Source::File(input) => vec![path(&self.path), path(input)],
            Source::Content(_) => vec![path(&self.path)],
        }
    }

    fn hints(&self) -> Hints {
        Hints { path: Some(self.path.clone()), directory: false }
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        kind::record_lasting(cx).await?;
        let (gzip, cx) = (self.clone(), cx.clone());
        blocking(move || match gzip.input_error() {
            // In a dry run, a missing input is not an error: another resource may create it in a
            // real run.
            Some(why) if !cx.apply => Ok(Outcome::NotYet(why)),
            Some(why) => Err(why),
            None => converge(&gzip.path, &cx, |to| gzip.fill(to)),
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::Read;
    use std::os::unix::fs::MetadataExt;

    use flate2::read::GzDecoder;

    use super::*;
    use crate::kind::test_run::{
        Given, build, build_values, changed, context, mistakes, would_change,
    };
    use quorate_base::spec::Value;

    fn unpacked(path: &std::path::Path) -> Vec<u8> {
        let mut bytes = Vec::new();
        GzDecoder::new(File::open(path).unwrap()).read_to_end(&mut bytes).unwrap();
        bytes
    }

    #[tokio::test]
    async fn output_is_repaired_and_follows_its_input() {
        let dir = tempfile::tempdir().unwrap();
        let (input, path) = (dir.path().join("in"), dir.path().join("out.gz"));
        let name = path.to_str().unwrap();
        let gzip = build("gzip", name, &[("input", input.to_str().unwrap())]).unwrap();
        let cx = context();
        let error = gzip.run(&cx).await.unwrap_err();
        assert!(error.ends_with("create it, or change `input`"), "{error}");
        would_change(gzip.run(&Context { apply: false, ..cx.clone() }).await);
        let long = vec![b'x'; 300_000];
        fs::write(&input, &long).unwrap();
        assert_eq!(changed(gzip.run(&cx).await), "created");
        let inode = fs::metadata(&path).unwrap().ino();
        assert_eq!(gzip.run(&cx).await, Ok(Outcome::Unchanged));
        assert_eq!(fs::metadata(&path).unwrap().ino(), inode, "a correct file is not rewritten");
        assert_eq!(unpacked(&path), long);
        fs::write(&path, "damaged").unwrap();
        assert_eq!(
            would_change(gzip.run(&Context { apply: false, ..cx.clone() }).await),
            "written"
        );
        assert_eq!(changed(gzip.run(&cx).await), "written");
        fs::write(&input, "short").unwrap();
        changed(gzip.run(&cx).await);
        assert_eq!(unpacked(&path), b"short");
        let path = |path: &PathBuf| Watch::Path { path: path.as_path().into(), children: false };
        assert_eq!(gzip.watches(), [path(&dir.path().join("out.gz")), path(&input)]);
    }

    /// Simulates a race: the input file passes its check and is then replaced by a named pipe.
    #[test]
    fn pipe_delays_nobody_and_the_output_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let (input, path) = (dir.path().join("in"), dir.path().join("out.gz"));
        nix::unistd::mkfifo(&input, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let level = Compression::default();
        let gzip = Gzip { path: path.clone(), from: Source::File(input.clone()), level };
        let error = gzip.fill(&mut io::sink()).unwrap_err().to_string();
        assert!(error.ends_with("is unusable (not a regular file)"), "{error}");
        fs::remove_file(&input).unwrap();
        fs::write(&input, "secret").unwrap();
        converge(&path, &context(), |to| gzip.fill(to)).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o7777, 0o600);
    }

    #[tokio::test]
    async fn content_is_compressed_at_any_level() {
        let dir = tempfile::tempdir().unwrap();
        for level in [-1, 0, 9] {
            let path = dir.path().join(format!("{level}.gz"));
            let content = ("content", Value::Str("hello".to_owned()));
            let fields = [content, ("level", Value::Int(level))];
            let gzip = build_values("gzip", path.to_str().unwrap(), &fields).unwrap();
            changed(gzip.run(&context()).await);
            assert_eq!(unpacked(&path), b"hello");
        }
    }

    #[tokio::test]
    async fn cancelled_run_keeps_the_old_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("out.gz");
        fs::write(&path, "old").unwrap();
        let gzip = build("gzip", path.to_str().unwrap(), &[("content", "new")]).unwrap();
        let cx = context();
        cx.cancel.cancel();
        assert!(gzip.run(&cx).await.unwrap_err().ends_with("cancelled"));
        assert_eq!(fs::read(&path).unwrap(), b"old");
    }

    #[test]
    fn every_mistake_is_reported() {
        let text = |text: &str| Value::Str(text.to_owned());
        let cases: [(&str, Given, &[&str]); 4] = [
            ("/out", &[], &["content"]),
            ("rel", &[("content", text("")), ("level", Value::Int(10))], &["path", "level"]),
            ("/out", &[("input", text("/out"))], &["input"]),
            ("/out", &[("input", text("in")), ("content", text(""))], &["input", "content"]),
        ];
        for (name, fields, wrong) in cases {
            assert_eq!(mistakes("gzip", name, fields), wrong, "{fields:?}");
        }
    }
}
