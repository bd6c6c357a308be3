//! Finds the resources of quorate that correspond to those of a catalog.
//!
//! A simple `File` is managed without Puppet, appears as `file[PATH]`, and is not written through a
//! link that another user owns; other resources have names such as `puppet[Service[web]]`.

use std::sync::Arc;

use async_trait::async_trait;

use super::catalog::{Declared, PlainFile};
use super::{Applied, texts};
use crate::kind::{Context, Hints, Outcome, Resource, Watch};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_base::task;

/// A resource that manages the same package, unit, account or mount. It never runs.
pub fn like(declared: &Declared) -> Option<(ResourceId, Fields)> {
    let (kind, name) = declared.like.as_ref()?;
    let fields: &[_] = match kind.as_str() {
        "svc" => &[("state", "running"), ("startup", "enabled")],
        "user" => &[("password", "!")],
        "mount" => &[("state", "absent")],
        _ => &[],
    };
    Some((ResourceId::new(kind.as_str(), name.as_str()), texts(fields.iter().copied())))
}

/// The `file` that gives the same result as Puppet, if there is one.
pub fn file(declared: &Declared) -> Option<(ResourceId, Fields)> {
    let PlainFile { ensure, content, source, target, owner, group, mode } =
        declared.plain.as_ref()?;
    let mut path = declared.path.clone()?;
    let has_text = content.is_some() || source.is_some();
    let ensure = ensure.as_deref().or(has_text.then_some("file"))?;
    let mut mode = mode.as_ref().map(|mode| u32::from_str_radix(mode, 8)).transpose().ok()?;
    let source_or_target = source.clone().or(target.clone());
    let given =
        [("content", content), ("source", &source_or_target), ("owner", owner), ("group", group)];
    let given = given.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?)));
    let mut fields = texts(given.chain([("state", "exists")]));
    match (ensure, target) {
        // Puppet ignores the mode of a source.
        ("file", None) if source.is_none() || mode.is_some() => {}
        ("directory", None) if !has_text && path != "/" => {
            path.push('/');
            mode = mode.map(|mode| mode | (mode & 0o444) >> 2);
            fields.insert("force", Value::Bool(true));
        }
        ("link", Some(_)) if !has_text => {
            mode = None;
            fields.insert("symlink", Value::Bool(true));
        }
        _ => return None,
    }
    if let Some(mode) = mode {
        fields.insert("mode", Value::Str(format!("{mode:04o}")));
    }
    Some((ResourceId::new("file", path), fields))
}

/// A plain file. Puppet has its own rules for a thing of another type that is in the way, so it
/// handles that case.
#[derive(Debug)]
pub struct File {
    pub native: Arc<dyn Resource>,
    pub is_link: bool,
    pub fallback: Applied,
}

#[async_trait]
impl Resource for File {
    fn watches(&self) -> Vec<Watch> {
        self.native.watches()
    }

    fn hints(&self) -> Hints {
        self.native.hints()
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let (native, is_link, own) = (self.native.clone(), self.is_link, cx.clone());
        let run = task::spawn_blocking(move || {
            let Hints { path, directory } = native.hints();
            let found = path?.symlink_metadata().ok();
            let fits =
                found.is_none_or(|it| it.is_dir() == directory && it.is_symlink() == is_link);
            fits.then(|| tokio::runtime::Handle::current().block_on(native.run(&own)))
        });
        match run.await.map_err(|why| why.to_string())? {
            Some(result) => result,
            None => self.fallback.run(cx).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kind::str_field;

    fn of(plain: serde_json::Value) -> Option<String> {
        let (id, fields) =
            file(&serde_json::from_value(json!({"path": "/a", "plain": plain})).unwrap())?;
        crate::builtin::file::KIND.build(&id, &fields).unwrap();
        Some(format!("{id} {}", str_field(&fields, "mode").unwrap_or("-")))
    }

    #[test]
    fn only_files_with_the_same_result_are_native() {
        for (plain, wanted) in [
            (json!({"content": "x", "mode": "600"}), Some("file[/a] 0600")),
            (json!({"ensure": "directory", "mode": "2640"}), Some("file[/a/] 2750")),
            (json!({"ensure": "link", "target": "/b", "mode": "0644"}), Some("file[/a] -")),
            (json!({"source": "/m/a", "mode": "0644"}), Some("file[/a] 0644")),
            (json!({"source": "/m/a"}), None),
            (json!({"mode": "0644"}), None),
            (json!({"content": "x", "mode": "u+x"}), None),
            (json!({"ensure": "absent"}), None),
            (json!({"ensure": "present"}), None),
        ] {
            assert_eq!(of(plain.clone()).as_deref(), wanted, "{plain}");
        }
    }
}
