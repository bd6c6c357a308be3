//! Records the runs of a command, and runs `undocmd` for the last one that has succeeded.

use std::collections::BTreeMap;
use std::path::Path;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::kind::fields::{flag, text};
use crate::kind::{self, Context, Patience, Profile, Room, Stage, Undo, UndoEffect, UndoJob};
use crate::ledger::{self, Claim, Entry, Hold, Part, Recorder, digest};
use quorate_base::ident::ResourceId;
use quorate_base::spec::{Fields, Value};
use quorate_machine::blocking::blocking;

/// The fields that say where and as whom a command runs.
const SETTING: [&str; 4] = ["cwd", "env", "user", "group"];
/// With [`SETTING`], the fields that repeat a refresh.
const REFRESH: [&str; 6] = ["cmd", "args", "shell", "timeout", "sig", "refreshonly"];

/// The old state in an entry. An entry of version 0.4 has null instead.
#[derive(Serialize, Deserialize)]
struct Run {
    succeeded: bool,
    /// The fields of [`SETTING`], and for `refreshonly` those of [`REFRESH`]. `None` if they may
    /// have a secret that no undo needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fields: Option<BTreeMap<String, Json>>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    secret: bool,
}

impl Run {
    fn of(recorder: &Recorder, succeeded: bool) -> Run {
        let declared = &recorder.fields;
        let secret = (recorder.owner)(&Part::Result).secret;
        let mut fields = ledger::stored(declared, &SETTING);
        // A script goes with its deploy.
        if flag(declared, "refreshonly") && !secret && !declared.contains_key("script") {
            fields.extend(ledger::stored(declared, &REFRESH));
        }
        Run { succeeded, fields: (!secret || Commands.acts(declared)).then_some(fields), secret }
    }

    fn of_entry(entry: &Entry) -> Option<Run> {
        entry.before().ok()
    }
}

/// Notes that the command starts, and returns its entry.
pub(super) async fn record_start(cx: &Context) -> Result<Option<Entry>, String> {
    let Some(recorder) = &cx.recorder else { return Ok(None) };
    kind::record(cx, |_| Some(json!(Run::of(recorder, false)))).await?;
    let claims = Commands.claims(cx.in_graph.id(), &recorder.fields);
    Ok(claims.iter().find_map(|claim| recorder.entry(claim)))
}

/// Ends the new entry of a command that could not start, and so has left nothing behind.
pub(super) async fn retract_start(cx: &Context) -> Result<(), String> {
    let Some(recorder) = cx.recorder.clone() else { return Ok(()) };
    blocking(move || {
        recorder.remove_new_entries();
        Ok(())
    })
    .await
}

/// Notes that the command has succeeded.
pub(super) async fn record_success(entry: Option<Entry>, cx: &Context) -> Result<(), String> {
    let Some((entry, recorder)) = entry.zip(cx.recorder.clone()) else { return Ok(()) };
    let run = json!(Run::of(&recorder, true));
    if run == entry.before {
        return Ok(());
    }
    blocking(move || {
        if Commands.acts(&recorder.fields) {
            quorate_base::disk::sync_after_command();
        }
        recorder.replace_original(entry.n, run)
    })
    .await
}

/// The fields for `undocmd`: its last declaration, in the setting of the run that it undoes.
fn fields_for_undo(entry: &Entry) -> Fields {
    let mut fields = entry.owner.fields.clone();
    if let Some(mut of_run) = Run::of_entry(entry).and_then(|run| run.fields) {
        fields.retain(|name, _| !SETTING.contains(&name.as_str()));
        of_run.retain(|name, _| SETTING.contains(&name.as_str()));
        fields.extend(of_run);
    }
    ledger::fields_of(&fields)
}

/// The arguments in a line of commands, without the programs, the options and the logs.
fn arguments(line: &str) -> Vec<&str> {
    let mut all = Vec::new();
    for command in line.split([';', '&', '|', '\n']) {
        let before_log = command.split(">>").next().unwrap_or_default();
        let words = before_log.split([' ', '\t', '=', '\'', '"', '<', '>', '(', ')']);
        let words = words.map(|word| word.trim_end_matches('/')).filter(|word| !word.is_empty());
        all.extend(words.skip(1).filter(|word| !word.starts_with('-')));
    }
    all
}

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
        &["undocmd", "undoshell", "cwd", "env", "user", "group", "timeout", "sig", "creates"]
    }

    fn acts(&self, fields: &Fields) -> bool {
        text(fields, "undocmd").is_some()
    }

    fn profile(&self, entry: &Entry) -> Profile {
        let fields = fields_for_undo(entry);
        let Some(line) = text(&fields, "undocmd") else { return Profile::default() };
        let words = arguments(line).into_iter().chain([line]);
        let named = line.split([' ', '=', '\'', '"', ';']).chain(text(&fields, "cwd"));
        Profile {
            stage: Stage::Command,
            occupies: words.map(|word| Room::Word(word.to_owned())).collect(),
            reads: named.filter(|word| word.starts_with('/')).map(Into::into).collect(),
            ..Profile::waiting_for(Patience::Role)
        }
    }

    /// The command may have failed because its result was there already.
    fn hold(&self, entry: &Entry) -> Option<Hold> {
        let has_failed = Run::of_entry(entry).is_some_and(|run| !run.succeeded);
        (has_failed && self.acts(&entry.owner.fields())).then_some(Hold::NeverSucceeded)
    }

    /// An old `undocmd` that names the same thing would destroy the result of this command.
    fn wants(&self, id: &ResourceId, fields: &Fields) -> Vec<Room> {
        let main = text(fields, "cmd").unwrap_or(id.name());
        let lines = ["ifcmd", "nifcmd"].into_iter().filter_map(|name| text(fields, name));
        let mut words: Vec<String> =
            lines.chain([main]).flat_map(arguments).map(Into::into).collect();
        for name in ["args", "creates", "undocmd"] {
            fields.get(name).into_iter().for_each(|value| push(&mut words, value));
        }
        let mut rooms = Vec::new();
        for word in words {
            let above = Path::new(&word).ancestors().skip(1).filter_map(Path::to_str);
            rooms.extend(above.map(|path| Room::Word(path.to_owned())));
            rooms.push(Room::Word(word));
        }
        rooms
    }

    /// Without a rollback, the program of the command has usually left too.
    fn refresher(&self, last: Option<&Entry>, is_rollback: bool) -> Option<Fields> {
        let fields = ledger::fields_of(&Run::of_entry(last?)?.fields?);
        (is_rollback && flag(&fields, "refreshonly")).then_some(fields)
    }

    async fn undo(&self, job: &UndoJob) -> Result<UndoEffect, String> {
        let owner = &job.entry.owner;
        let is_secret = owner.secret || Run::of_entry(&job.entry).is_some_and(|run| run.secret);
        let settings = super::fields::build(&owner.id(), &fields_for_undo(&job.entry)).ok();
        let Some((settings, line)) = settings.as_ref().and_then(|it| Some((it, it.undo.as_ref()?)))
        else {
            return Ok(UndoEffect::kept("no `undocmd`"));
        };
        if job.cx.apply {
            let ended = settings.start(line, &job.cx).await?;
            match ended.code {
                Some(0) => {}
                // The agent may no longer know the secret, so it could not hide it.
                _ if is_secret => {
                    return Err(format!(
                        "`{line}` has failed; its output is hidden, because of a secret"
                    ));
                }
                _ => return Err(ended.describe(line)),
            }
        }
        Ok(UndoEffect::Undone(["run `undocmd`", "`undocmd` executed"]))
    }
}
