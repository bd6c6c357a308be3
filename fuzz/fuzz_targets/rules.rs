//! Applies arbitrary collect rules to arbitrary exports. The result must not depend on the order of
//! the exports, and its messages must not contain control characters.
//!
//! The input has two parts, separated by the line `%%`. The first part is a graph file with the
//! rules. The second part is a document with the exports. The fuzz target `yaml` covers invalid
//! texts.

#![no_main]

use std::sync::Arc;
use std::time::Duration;

use libfuzzer_sys::fuzz_target;
use quorate::ident::HostName;
use quorate::yaml;
use quorate_exchange::exports::Export;
use quorate_exchange::exports::collector::{Collector, Input};
use quorate_exchange::exports::requests::document;
use quorate_template::ThisHost;

fuzz_target!(|text: &str| {
    let (rules, exports) = text.split_once("\n%%\n").unwrap_or((text, EXPORTS));
    let Some(program) = yaml::parse(rules).0 else { return };
    let Ok(site) = document::parse(exports) else { return };
    let me = ThisHost::new(HostName::parse("lb1").expect("it is a name"));
    let (program, place) = (Arc::new(program), Arc::default());
    let run = |exports: &[Arc<Export>]| {
        Collector::default().step(Duration::ZERO, Input::new(&program, &me, &place, exports))
    };
    let first = run(&site.exports);
    let mut turned = site.exports.clone();
    turned.reverse();
    let mut second = run(&turned);
    // A guard lists its exports in the order of the input, which the agent always sorts.
    second.guards = first.guards.clone();
    assert_eq!(second, first);
    assert!(first.resources.is_sorted_by(|a, b| a.id < b.id), "{first:?}");
    for message in &first.messages {
        assert!(!message.chars().any(char::is_control), "{message:?}");
    }
});

/// The default exports, used if the input contains only rules.
const EXPORTS: &str = r#"{"v":1,"exports":[
    {"from":"web1","kind":"file","name":"a","labels":{"role":"web"},
        "fields":{"path":"/etc/a","content":"one","mode":"0644"}},
    {"from":"web2","kind":"file","name":"a","labels":{"role":"web"},"fields":{"content":"two"}},
    {"from":"web2","kind":"file","name":"../x","fields":{"content":"{{ 7*7 }}","mode":"4755"}},
    {"from":"db1","kind":"exec","name":"e","fields":{"cmd":"/bin/true"}},
    {"from":"db1","kind":"kv","name":"up","fields":{"key":"up","value":"1"}},
    {"from":"db1","kind":"file","name":"s","to":["lb1"],"fields":{"path":"/etc/s"},
        "sealed":{"fields":["content"],"to":["lb1"]}},
    {"from":"db2","kind":"file","name":"b","unreadable":"it is not a JSON object"}],
    "hosts":{"web1":{"labels":{"site":"a"},"authenticated":true}}}"#;
