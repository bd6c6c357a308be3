//! Runs `undocmd` for a command that has ever started.

use async_trait::async_trait;

use crate::ident::ResourceId;
use crate::kind::fields::text;
use crate::kind::undo::{Claim, Effect, Job, Part, Undo, digest};
use crate::spec::{Fields, Value};

#[derive(Debug)]
pub(super) struct Commands;

/// Appends the texts of a value, in a form that stays the same in all versions.
fn push(all: &mut Vec<String>, value: &Value) {
    match value {
        Value::Str(text) => all.push(text.clone()),
        Value::List(items) => items.iter().for_each(|item| push(all, item)),
        Value::Map(map) => map.iter().for_each(|(key, item)| {
            all.push(key.clone());
            push(all, item);
        }),
        Value::Bool(_) | Value::Int(_) => {}
    }
}

#[async_trait]
impl Undo for Commands {
    fn claims(&self, id: &ResourceId, fields: &Fields) -> Vec<Claim> {
        let program = text(fields, "cmd").or(text(fields, "script")).unwrap_or(id.name());
        let mut texts = vec![program.to_owned()];
        let values = ["args", "cwd", "env", "user"].into_iter().filter_map(|name| fields.get(name));
        values.for_each(|value| push(&mut texts, value));
        vec![Claim::new(format!("the command {}", digest(texts.join("\0"))), Part::Result)]
    }

    fn fields(&self) -> &'static [&'static str] {
        &["undocmd", "undoshell", "cwd", "env", "user", "group", "timeout", "sig"]
    }

    fn acts(&self, fields: &Fields) -> bool {
        text(fields, "undocmd").is_some()
    }

    async fn undo(&self, job: &Job) -> Result<Effect, String> {
        let owner = &job.entry.owner;
        let settings = super::fields::build(&owner.id(), &owner.fields()).ok();
        let Some((settings, line)) = settings.as_ref().and_then(|it| Some((it, it.undo.as_ref()?)))
        else {
            return Ok(Effect::kept("no `undocmd`"));
        };
        if job.cx.apply {
            let ended = settings.start(line, &job.cx).await?;
            match ended.code {
                Some(0) => {}
                // The agent may no longer know the secret, so it could not hide it.
                _ if owner.secret => {
                    return Err(format!(
                        "`{line}` has failed; its output is hidden, because of a secret"
                    ));
                }
                _ => return Err(ended.describe(line)),
            }
        }
        Ok(Effect::Undone(["run `undocmd`", "`undocmd` executed"]))
    }
}
