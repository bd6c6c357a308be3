//! `quorate exports diff FILE` compares the exports in a graph file with the exports that this host
//! publishes now.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Serialize;

use super::{Listing, counted, request_listing};
use crate::cli::agents::Which;
use crate::cli::check;
use crate::cli::connection::Connection;
use crate::cli::inventory::Listed;
use crate::cli::request::{ask, document};
use quorate_agent::api::socket::Topic;
use quorate_base::ident::HostName;
use quorate_exchange::exports::Policy;
use quorate_exchange::exports::publish::wanted::{self, Sealing, WantedExport};
use quorate_exchange::exports::records::record::{json_fields, sealed_to, shown};
use quorate_exchange::exports::requests::{Answer, Request, listing};
use quorate_fleet::CommandError;
use quorate_protocol::status::Status;
use quorate_template::matching::ThisHost;

/// One export of this host that differs between the given graph file and the store.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Difference {
    /// The symbol that is printed before the export: `+` new, `~` changed, `-` withdrawn, `!`
    /// rejected. `?` marks an export whose encrypted fields cannot be compared.
    mark: char,
    kind: String,
    name: String,
    /// The details to print: the names of the changed fields, or the reason for a `!` or `?` mark.
    what: String,
}

pub(super) fn run(which: &Which, file: &Path, json: bool) -> Result<String, CommandError> {
    let (program, _) = check::program(file, || Listed::named(which, None))?;
    let status = which.answer(Topic::Status).map_err(CommandError::failed)?;
    let host = Status::parse(&status).unwrap_or_default().host;
    if host.is_empty() {
        return Err(CommandError::unexpected());
    }
    let host = HostName::parse(&host).map_err(|why| CommandError::failed(why.to_string()))?;
    let here = Connection::here(which.clone());
    let Answer::Policy(view) = ask(&here, &Request::Policy)? else {
        return Err(CommandError::unexpected());
    };
    let Answer::Hosts(hosts) = ask(&here, &Request::Hosts)? else {
        return Err(CommandError::unexpected());
    };
    let from = Some(host.to_string());
    let own = Request::Exports { from, channel: None, kind: None, name: None, in_full: true };
    let own = request_listing(&here, &own)?;
    let labels = hosts.into_iter().find(|row| row.host == host.as_str()).map(|row| row.labels);
    let me = ThisHost { labels: labels.unwrap_or_default(), ..ThisHost::new(host) };
    let policy =
        view.policy.map_or(Policy::Absent, |one| Policy::decode(one.to_string().as_bytes()));
    let found = differences(&wanted::wanted(&program, &me, &policy), &own);
    if json {
        return document(&serde_json::json!({"v": 1, "host": me.host.as_str(), "diff": found}));
    }
    Ok(render(&found, own.rows.len()))
}

fn differences(wanted: &[WantedExport], own: &Listing) -> Vec<Difference> {
    let mut there = own
        .rows
        .iter()
        .map(|row| ((&*row.channel, &*row.kind, &*row.name), row))
        .collect::<BTreeMap<_, _>>();
    let mut found = Vec::new();
    let mut say = |mark, (_, kind, name): (&str, &str, &str), what: String| {
        found.push(Difference { mark, kind: kind.to_owned(), name: name.to_owned(), what });
    };
    for one in wanted {
        let at = (&*one.channel, &*one.kind, &*one.name);
        if let Some(problem) = &one.problem {
            say('!', at, problem.clone());
            continue;
        }
        let Some(row) = there.remove(&at) else {
            say('+', at, format!("to {}", listing::to(&one.to).join(",")));
            continue;
        };
        let seal = match &one.sealing {
            Sealing::Wanted(seal) => seal.clone(),
            _ => BTreeSet::new(),
        };
        let mut new = json_fields(&one.fields);
        new.retain(|name, _| !seal.contains(name));
        let old = row.fields.clone().unwrap_or_default();
        let names: BTreeSet<&String> = new.keys().chain(old.keys()).collect();
        let fields = names.into_iter().filter(|name| new.get(*name) != old.get(*name));
        let mut what: Vec<&str> = fields.map(String::as_str).collect();
        for (name, differs) in [
            ("to", listing::to(&one.to) != row.to),
            ("labels", one.labels != row.labels),
            ("lifetime", one.life.to_string() != row.life),
            ("seal", !seal.iter().eq(&row.sealed)),
        ] {
            what.extend(differs.then_some(name));
        }
        if !what.is_empty() {
            say('~', at, what.join(", "));
        } else if !seal.is_empty() {
            // This command cannot compare sealed (encrypted) fields, because it lacks the agent's
            // key.
            let fields: Vec<&str> = seal.iter().map(String::as_str).collect();
            let (fields, words) = (fields.join(", "), sealed_to(row.to.len()));
            say('?', at, format!("{fields} {words}, not compared"));
        }
    }
    there.into_keys().for_each(|at| say('-', at, String::new()));
    found.sort_by(|a, b| (&a.kind, &a.name).cmp(&(&b.kind, &b.name)));
    found
}

fn render(found: &[Difference], there: usize) -> String {
    let line = |one: &Difference| {
        let id = format!("{}[{}]", shown(&one.kind), shown(&one.name));
        let what = match one.what.as_str() {
            "" => String::new(),
            what => format!("  {}", shown(what)),
        };
        format!("{} {id}{what}\n", one.mark)
    };
    let mut text: String = found.iter().map(line).collect();
    text.push_str(&match found.iter().filter(|one| one.mark != '?').count() {
        0 => format!("no differences in {}\n", counted(there, "export")),
        n => format!("{}\n", counted(n, "difference")),
    });
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_base::spec::{Fields, HostSelector, Value};
    use quorate_exchange::exports::requests::listing::Row;

    #[test]
    fn diff_shows_new_changed_rejected_and_withdrawn_exports() {
        let text = |value: &str| Value::Str(value.to_owned());
        let one = |name: &str, content: &str| {
            WantedExport::plain("default", "file", name, Fields::from([("content", text(content))]))
        };
        let row = |name: &str, content: &str| Row {
            from: "web1".into(),
            channel: "default".into(),
            kind: "file".into(),
            name: name.into(),
            to: vec!["*".into()],
            life: "session".into(),
            state: "live".into(),
            fields: serde_json::json!({"content": content}).as_object().cloned(),
            ..Row::default()
        };
        let moved = WantedExport { to: HostSelector::Names(vec!["lb1".into()]), ..one("b", "y") };
        let denied = WantedExport { problem: Some("XE03 no".into()), ..one("d", "x") };
        let wanted = [one("a", "x"), moved, one("c", "x"), denied];
        let own = Listing { revision: 1, rows: vec![row("a", "x"), row("b", "x"), row("e", "x")] };
        assert_eq!(
            render(&differences(&wanted, &own), 3),
            "~ file[b]  content, to\n+ file[c]  to *\n! file[d]  XE03 no\n- file[e]\n4 \
             differences\n"
        );
        assert_eq!(
            render(&differences(&wanted[..1], &Listing { rows: vec![row("a", "x")], ..own }), 1),
            "no differences in 1 export\n"
        );
    }
}
