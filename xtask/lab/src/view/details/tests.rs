//! Tests the details with made-up answers of an agent.

use serde_json::{Value, json};

use super::report::{Answers, Details};

fn details(topic: &str, exports: Value, log: &[String]) -> Value {
    let document = format!("{:#}", json!({"exports": exports}));
    let document = document.replace('\n', &format!("\n{topic} "));
    let output = format!("\nstatus {{\"host\":\"h1\"}}\nevent started\n{topic} {document}\n");
    json!(Details::of(&Answers::read(&output), log))
}

fn file(from: &str, content: &str) -> Value {
    json!({"from": from, "kind": "file", "name": "a", "fields": {"content": content}})
}

#[test]
fn host_shows_only_its_own_exports() {
    let shown = details("exports", json!([file("h1", "a\nb\u{1b}\n"), file("h2", "c")]), &[]);
    let entry = json!({"title": "file[a]", "summary": "offered to all hosts",
        "rows": [{"name": "content", "text": "a\nb\u{fffd}"}]});
    assert_eq!(shown["exports"], json!({"entries": [entry], "note": ""}));
}

#[test]
fn sealed_field_is_hidden_even_if_the_agent_sends_it() {
    let mut export = file("h1", "secret");
    export["sealed"] = json!({"fields": ["content"], "to": ["h2"]});
    let rows = &details("exports", json!([export]), &[])["exports"]["entries"][0]["rows"];
    assert_eq!(rows, &json!([{"name": "content", "text": "[sealed]"}]));
}

#[test]
fn tokens_and_keys_are_hidden_in_fields_and_logs() {
    let token = [12, 32, 64].map(|length| "a".repeat(length)).join(".");
    let key = ["BEGIN", "END"].map(|it| format!("-----{it} EC PRIVATE KEY-----")).join("\nabc\n");
    for secret in [&token, &token[..40], &key, "AGE-SECRET-KEY-1ABC"] {
        let text = format!("use {secret} now");
        let log = Vec::from_iter(text.lines().map(str::to_owned));
        let shown = details("exports", json!([file("h1", &text)]), &log);
        assert_eq!(shown["exports"]["entries"][0]["rows"][0]["text"], "use [hidden] now");
        assert_eq!(shown["log"], json!(["use [hidden] now"]));
    }
}

#[test]
fn long_lists_fields_and_logs_are_shortened() {
    let log = Vec::from_iter((0..300).map(|number| number.to_string()));
    let shown = details("exports", json!(vec![file("h1", &"ä".repeat(3_000)); 101]), &log);
    assert_eq!(shown["exports"]["note"], "Showing 100 of 101 exports.");
    assert_eq!(shown["exports"]["entries"][99]["rows"][0]["text"], "ä".repeat(2_000) + "…");
    assert_eq!(shown["log"], json!(log[100..]));
}

#[test]
fn collected_exports_come_first_with_their_reasons() {
    let decision = |state, result| {
        json!({"from": "h2", "kind": "file", "name": "a", "state": state, "result": result,
            "steps": [["rule web", state]]})
    };
    let all = json!([decision("unmatched", "no rule"), decision("claimed", "file[b]")]);
    let entries = &details("collect", all, &[])["collects"]["entries"];
    let first = json!({"title": "file[a] from h2", "summary": "collected as file[b]",
        "rows": [{"name": "rule web", "text": "claimed"}]});
    assert_eq!(entries[0], first);
    assert_eq!(entries[1]["summary"], "not collected: no rule");
}

#[test]
fn events_stand_in_for_a_missing_log() {
    assert_eq!(details("exports", json!([]), &[])["log"], json!(["started"]));
}

#[test]
fn node_without_an_agent_still_has_its_log() {
    let shown = json!(Details::of(&Answers::read("\n"), &["booted".to_owned()]));
    assert_eq!(shown["exports"]["note"], "No agent is responding on this node.");
    assert_eq!(shown["log"], json!(["booted"]));
}
