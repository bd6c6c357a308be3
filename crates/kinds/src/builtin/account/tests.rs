//! Tests the plans for users and groups on a made-up host.

use super::*;
use crate::kind::FieldError;

const PASSWD: &str = "root:x:0:0::/root:/bin/sh\n# note\nbroken\n\
    ann:x:1000:1000:Ann:/home/ann/:/bin/sh\nann:x:7:7::/:/second\n";
const GROUP: &str = "root:x:0:\nsudo:x:27:bob, ann\nusers:x:100:\nweb:x:101:\nann:x:1000:\n";
const SHADOW: &str = "ann:$6$s$h:20000:0:99999:7:::\n";

struct MadeUp;

impl Host for MadeUp {
    fn exists(&self, path: &str) -> bool {
        ["/bin/bash", "/home/ann/"].contains(&path)
    }

    fn knows_user(&self, name: &str) -> bool {
        name == "ldap"
    }

    fn gid_of(&self, name: &str) -> Option<u32> {
        [("ldap", 5000), ("web", 101)].iter().find(|(known, _)| *known == name).map(|it| it.1)
    }
}

fn value(json: &serde_json::Value) -> Value {
    match json {
        serde_json::Value::Bool(flag) => Value::Bool(*flag),
        serde_json::Value::Number(number) => Value::Int(number.as_i64().unwrap()),
        serde_json::Value::Array(items) => Value::List(items.iter().map(value).collect()),
        text => Value::Str(text.as_str().unwrap().to_owned()),
    }
}

/// The calls for a resource with the fields in `json`, or the reason why there are none.
fn plan(kind: &str, name: &str, json: &str) -> String {
    fn calls(wanted: Result<impl Plan, Vec<FieldError>>) -> String {
        let database = Database::parse(PASSWD, GROUP, Some(SHADOW));
        match wanted.map(|wanted| wanted.steps(&database, &MadeUp)) {
            Err(errors) => errors[0].message.clone(),
            Ok(Err(Obstacle::Missing(why) | Obstacle::Conflict(why))) => why,
            Ok(Ok(steps)) => {
                let call = |step: &Step| format!("{} {}", step.tool, step.args.join(" "));
                steps.iter().map(call).collect::<Vec<_>>().join("; ")
            }
        }
    }
    let id = ResourceId::new(kind, name);
    let given: serde_json::Map<_, _> = serde_json::from_str(&format!("{{{json}}}")).unwrap();
    let fields: Fields = given.iter().map(|(name, json)| (name.clone(), value(json))).collect();
    match kind {
        "user" => calls(user::Wanted::read(&id, &fields)),
        _ => calls(group::Wanted::read(&id, &fields)),
    }
}

#[test]
fn user_gets_only_the_differences() {
    for (name, fields, expected) in [
        ("ann", r#""uid": 1000, "group": "ann", "homedir": "/home/ann", "comment": "Ann""#, ""),
        ("ann", r#""groups": ["sudo"], "password": "$6$s$h\n", "shell": "/bin/sh""#, ""),
        ("ann", r#""groups": ["web", "sudo"]"#, "usermod --append --groups web ann"),
        ("ann", r#""groups": ["web"], "membership": "inclusive""#, "usermod --groups web ann"),
        ("ann", r#""groups": [], "membership": "inclusive""#, "usermod --groups  ann"),
        ("ann", r#""password": "!""#, "chpasswd --encrypted"),
        ("ann", r#""homedir": "/srv/a/""#, "usermod -d /srv/a ann"),
        ("ann", r#""homedir": "/srv/a", "managehome": true"#, "usermod -d /srv/a --move-home ann"),
        ("ann", r#""group": "ldap""#, "usermod --gid ldap ann"),
        ("ann", r#""uid": 0, "allowduplicateuid": true"#, "usermod --non-unique --uid 0 ann"),
        ("ann", r#""state": "absent""#, "userdel ann"),
        ("bob", r#""state": "absent""#, ""),
        ("eve", r#""shell": "/bin/bash""#, "useradd --shell /bin/bash --create-home eve"),
        ("web", r#""system": true"#, "useradd --gid web --system --no-create-home web"),
    ] {
        assert_eq!(plan("user", name, fields), expected, "{fields}");
    }
}

#[test]
fn bad_user_is_refused_with_the_cause() {
    for (name, fields, expected) in [
        ("ann", r#""uid": 0"#, "uid 0 belongs to root; choose another one"),
        ("ann", r#""groups": ["x"]"#, "the group x does not exist; add a `group` resource for it"),
        ("ann", r#""groups": ["a,b"]"#, "`a,b` is not a name for a user or group"),
        ("ann", r#""shell": "/z""#, "the shell /z does not exist; install it, or name another"),
        ("ann", r#""password": "hunter2""#, "`password` is not a hash"),
        ("ann", r#""password": "$6$s$h\nroot:$6$s$h""#, "`password` is not a hash"),
        ("ann", r#""password": " ""#, "`password` is not a hash"),
        ("ann", r#""comment": "a:b""#, "`comment` contains a colon or a control character"),
        ("ann", r#""group": "a", "gid": 1"#, "`group` and `gid` both name the primary group"),
        ("ldap", "", "the user ldap comes from a directory service; manage it there"),
        ("-D", "", "`-D` is not a name for a user or group"),
        ("12", "", "`12` is not a name for a user or group"),
    ] {
        assert_eq!(plan("user", name, fields), expected, "{fields}");
    }
}

#[test]
fn group_gets_only_the_differences() {
    for (name, fields, expected) in [
        ("web", r#""gid": 101"#, ""),
        ("web", r#""gid": 102"#, "groupmod --gid 102 web"),
        ("web", r#""gid": 100"#, "gid 100 belongs to users; choose another one"),
        ("web", r#""state": "absent""#, "groupdel web"),
        ("new", r#""state": "absent""#, ""),
        ("new", r#""system": true"#, "groupadd --system new"),
        ("ldap", "", "the group ldap comes from a directory service; manage it there"),
        (
            "ann",
            r#""state": "absent""#,
            "ann is the primary group of ann; remove that user, or change its `group`",
        ),
    ] {
        assert_eq!(plan("group", name, fields), expected, "{fields}");
    }
}

#[test]
fn access_ends_without_the_rest_of_a_change() {
    for (json, expected) in [
        (r#"{"state": "absent"}"#, "account locked, group sudo removed"),
        (r#"{"groups": ["missing"], "membership": "inclusive"}"#, "group sudo removed"),
        (r#"{"shell": "/bin/false", "password": "!"}"#, "shell set to /bin/false, password set"),
        (r#"{"uid": 5, "groups": ["web"], "shell": "/bin/bash"}"#, ""),
    ] {
        let given: serde_json::Map<_, _> = serde_json::from_str(json).unwrap();
        let fields: Fields = given.iter().map(|(name, json)| (name.clone(), value(json))).collect();
        let wanted = user::Wanted::read(&ResourceId::new("user", "ann"), &fields).unwrap();
        let steps = wanted.revocations(&Database::parse(PASSWD, GROUP, Some(SHADOW)));
        assert_eq!(Vec::from_iter(steps.iter().map(|step| &*step.what)).join(", "), expected);
    }
}
