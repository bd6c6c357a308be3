//! Rebuilds resources when the values that they receive from other resources change.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use quorate_base::diag::without_details;
use quorate_base::ident::{ResourceId, listed};
use quorate_base::secrets;
use quorate_base::spec::{Fields, Receive, Value};
use quorate_engine::scheduler::VertexId;
use quorate_kinds::builtin::value::{VALUE, mark_secret};
use quorate_kinds::kind::{self, FieldError, Kind, Resource, Vertex, Withheld, private};
use quorate_kinds::names::SECRET;

/// A resource whose fields were filled in through `recv`.
struct Built {
    received: Fields,
    result: Result<Arc<dyn Resource>, String>,
}

/// Caches each resource that was rebuilt with values from `recv`. Also remembers which values a
/// resource failed to send to other resources.
#[derive(Default)]
pub(crate) struct ReceivedValues {
    built: HashMap<VertexId, Built>,
    /// Records which values each resource could not send, and why.
    withheld: HashMap<ResourceId, Withheld>,
    /// The resources whose last values were secret.
    secret_senders: HashSet<ResourceId>,
    /// The resources whose last values were private or secret.
    private_senders: HashSet<ResourceId>,
}

/// A resource that is ready to run, with the values from `recv` filled in.
pub(crate) struct ResourceForRun {
    /// The resource, or an error if a value from `recv` is invalid for its field.
    pub(crate) result: Result<Arc<dyn Resource>, String>,
    /// True if the resource now needs different watches than in its previous run, for example
    /// because it received a new path. The caller must then replace the watches.
    pub(crate) rearm: bool,
}

impl ReceivedValues {
    /// Returns the resource of a vertex, with the values from `received` filled into its fields.
    pub(crate) fn resource(
        &mut self,
        id: &VertexId,
        vertex: &Vertex,
        mut received: Fields,
    ) -> ResourceForRun {
        if let Some(waiting) = self.waiting(vertex, &received) {
            return ResourceForRun { result: Ok(waiting), rearm: false };
        }
        if let Err(why) = self.follow_secrets(vertex, &mut received) {
            return ResourceForRun { result: Err(why), rearm: false };
        }
        let before = self.built.get(id);
        if received.is_empty() && before.is_none() {
            return ResourceForRun { result: Ok(vertex.resource.clone()), rearm: false };
        }
        if let Some(before) = before.filter(|before| before.received == received) {
            return ResourceForRun { result: before.result.clone(), rearm: false };
        }
        // With the new values, the resource may need different watches. Remember the old watches
        // for the comparison below. If the previous values were invalid, there is no old resource
        // to compare with. In that case, the watches count as changed.
        let armed = before.map_or(Some(&vertex.resource), |before| before.result.as_ref().ok());
        let watched = armed.map(|resource| resource.watches());
        let mut fields = vertex.fields.clone();
        fields.extend(received.iter().map(|(field, value)| (field.to_owned(), value.clone())));
        let result = build(vertex, &fields, &received);
        let rearm = result.as_ref().is_ok_and(|new| Some(new.watches()) != watched);
        let found = ResourceForRun { result: result.clone(), rearm };
        self.built.insert(id.clone(), Built { received, result });
        found
    }

    /// Records the values that the resource `from` has sent, and the values that it could not send.
    /// Returns true if there is a new failure to send a value. A repeated failure counts as new if
    /// its reason has changed.
    pub(crate) fn record_sent(
        &mut self,
        from: &ResourceId,
        sent: &Fields,
        withheld: Withheld,
    ) -> bool {
        if sent.contains_key(SECRET) {
            self.secret_senders.insert(from.clone());
        } else if !sent.is_empty() {
            self.secret_senders.remove(from);
        }
        if private::is_marked(sent) {
            self.private_senders.insert(from.clone());
        } else if !sent.is_empty() {
            self.private_senders.remove(from);
        }
        if withheld.is_empty() && self.withheld.is_empty() {
            return false;
        }
        let known = self.withheld.entry(from.clone()).or_default();
        known.retain(|key, _| !sent.contains_key(key));
        let news = withheld.iter().any(|(key, why)| known.get(key) != Some(why));
        known.extend(withheld);
        if known.is_empty() {
            self.withheld.remove(from);
        }
        news
    }

    /// The values that a vertex has received for its last run.
    #[cfg(test)]
    pub(crate) fn values(&self, id: &VertexId) -> Option<&Fields> {
        Some(&self.built.get(id)?.received)
    }

    /// Drops the cached data of a vertex. Call this when the agent stops watching the vertex.
    pub(crate) fn forget(&mut self, id: &VertexId) {
        self.built.remove(id);
        self.withheld.remove(&id.resource);
    }

    /// Rejects a private value in a field that could show or publish it. The content of a resource
    /// that receives such a value becomes private or secret itself.
    fn follow_secrets(&self, vertex: &Vertex, received: &mut Fields) -> Result<(), String> {
        for (field, Receive { from, .. }) in &vertex.receives {
            let is_private = from.kind() == "password" || self.private_senders.contains(from);
            let Some(kind) = kind::find(vertex.id.kind()).filter(|_| is_private) else { continue };
            let is_secret = self.secret_senders.contains(from);
            let is_hidden = kind.sealable().contains(&field.as_str());
            if !private::is_safe_in(kind, field) || (is_secret && !is_hidden) {
                return Err(format!(
                    "`{field}` cannot receive the secret {from}; write the secret to a file, and \
                     read it there"
                ));
            }
            if private::content_field(kind.name()) == Some(field.as_str()) {
                private::mark(kind.name(), received);
            }
            if is_secret && kind.name() == VALUE {
                mark_secret(kind, received);
            }
        }
        Ok(())
    }

    /// Checks whether a field is still waiting for its value from `recv`. If so, returns a stand-in
    /// to run instead of the real resource. The stand-in only reports the missing value.
    fn waiting(&self, vertex: &Vertex, received: &Fields) -> Option<Arc<dyn Resource>> {
        let lacks = |field| !received.contains_key(field) && !vertex.fields.contains_key(field);
        let (field, one) = vertex.receives.iter().find(|(field, _)| lacks(field.as_str()))?;
        let why = self.withheld.get(&one.from).and_then(|of| of.get(one.key.as_str()));
        Some(match why {
            Some(why) => kind::withheld(field, &one.from, &one.key, why),
            None => kind::unfilled(field, &one.from, &one.key),
        })
    }
}

fn build(vertex: &Vertex, fields: &Fields, received: &Fields) -> Result<Arc<dyn Resource>, String> {
    let Some(kind) = kind::find(vertex.id.kind()) else {
        return Err(format!("there is no kind `{}`", vertex.id.kind()));
    };
    kind.build(&vertex.id, fields).map_err(|mistakes| {
        let blamed = describe_received(vertex, received, &mistakes);
        let causes = mistakes.into_iter().map(|one| refusal(kind, one, received));
        let causes = causes.collect::<Vec<_>>().join("; ");
        let note = if causes.contains(secrets::HIDDEN) { " (hidden as `***`)" } else { "" };
        format!("cannot use {blamed}{note}. Cause: {causes}")
    })
}

/// Names the received values by their field and sender, for example "the `cwd` from exec[x]". The
/// text names only the values that `mistakes` reports as wrong. If `mistakes` reports none of the
/// received values, the text names them all.
fn describe_received(vertex: &Vertex, received: &Fields, mistakes: &[FieldError]) -> String {
    let is_wrong = |field: &str| mistakes.iter().any(|one| one.field == Some(field));
    let is_any_wrong = received.iter().any(|(field, _)| is_wrong(field));
    let values = received.iter().filter(|(field, _)| !private::is_mark(field));
    let blamed = values.filter(|(field, _)| !is_any_wrong || is_wrong(field));
    listed(blamed.map(|(field, _)| match vertex.receives.get(field) {
        Some(one) => format!("the `{field}` from {}", one.from),
        None => format!("the received `{field}`"),
    }))
}

/// Describes why a resource is invalid after it has received values through `recv`. The text omits
/// these values, which may be secrets.
fn refusal(kind: &Kind, mistake: FieldError, received: &Fields) -> String {
    let has_value = |text: &str| texts(received).any(|value| text.contains(value));
    let message = received.values().fold(mistake.message, |message, value| match value {
        Value::Str(text) => secrets::hide_input(&message, text),
        Value::Int(number) => message.replace(&format!(" is {number};"), " is `***`;"),
        Value::Bool(_) | Value::List(_) | Value::Map(_) => message,
    });
    // A message can also quote text that is derived from a value, such as a part of a path.
    let is_harmless = |quote: &str| {
        matches!(quote, secrets::HIDDEN | "state: absent")
            || kind.fields().iter().any(|field| field.name == quote)
    };
    let is_safe = message.split('`').skip(1).step_by(2).all(is_harmless)
        && !has_value(&message)
        && !texts(received).any(|value| value.contains('`'));
    let cause = if is_safe { message } else { without_details(mistake.field, "the value") };
    match mistake.help.filter(|help| !has_value(help)) {
        Some(help) => format!("{cause}; {help}"),
        None => cause,
    }
}

/// The received values that are text and not empty.
fn texts(received: &Fields) -> impl Iterator<Item = &str> {
    received.values().filter_map(|value| match value {
        Value::Str(text) if !text.is_empty() => Some(text.as_str()),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_kinds::kind::Origin;

    fn vertex(interval: i64) -> (VertexId, Vertex) {
        let id = ResourceId::new("timer", "t");
        let fields = Fields::from([("interval".to_owned(), Value::Int(interval))]);
        let resource = kind::find("timer").unwrap().build(&id, &fields).unwrap();
        let vertex = Vertex {
            id: id.clone(),
            fields,
            meta: Arc::default(),
            receives: std::collections::BTreeMap::new(),
            origin: Origin::Local,
            resource,
        };
        (VertexId { resource: id, graph_number: 1 }, vertex)
    }

    fn interval(seconds: i64) -> Fields {
        Fields::from([("interval".to_owned(), Value::Int(seconds))])
    }

    #[test]
    fn resource_is_rebuilt_only_for_a_new_value() {
        let (id, vertex) = vertex(30);
        let mut receivers = ReceivedValues::default();
        let written = receivers.resource(&id, &vertex, Fields::new());
        assert!(Arc::ptr_eq(&written.result.unwrap(), &vertex.resource) && !written.rearm);
        let first = receivers.resource(&id, &vertex, interval(5));
        assert!(first.rearm, "it ticks at another interval");
        let again = receivers.resource(&id, &vertex, interval(5));
        assert!(!again.rearm && Arc::ptr_eq(&first.result.unwrap(), &again.result.unwrap()));
    }

    #[test]
    fn resource_without_a_received_value_does_not_run() {
        let (id, mut vertex) = vertex(30);
        let sender = Receive { from: ResourceId::new("exec", "x"), key: "stdout".to_owned() };
        vertex.receives = [("interval".to_owned(), sender)].into();
        let mut receivers = ReceivedValues::default();
        let written = receivers.resource(&id, &vertex, Fields::new()).result.unwrap();
        assert!(Arc::ptr_eq(&written, &vertex.resource), "the graph file sets the first value");
        vertex.fields.clear();
        let why = |receivers: &mut ReceivedValues| {
            let waiting = receivers.resource(&id, &vertex, Fields::new());
            format!("{:?}", waiting.result.unwrap())
        };
        assert!(why(&mut receivers).contains("exec[x] has not sent its `stdout`"));
        let from = ResourceId::new("exec", "x");
        let withheld = || Withheld::from([("stdout", "is too long; cut it")]);
        assert!(receivers.record_sent(&from, &Fields::new(), withheld()), "a new reason");
        assert!(
            !receivers.record_sent(&from, &Fields::new(), withheld()),
            "it was reported before"
        );
        assert!(why(&mut receivers).contains("but that value is too long; cut it"));
        let filled = receivers.resource(&id, &vertex, interval(5)).result.unwrap();
        assert_eq!(filled.watches().len(), 1);
    }

    #[test]
    fn rejected_value_is_not_shown() {
        let (id, mut vertex) = vertex(30);
        vertex.id = ResourceId::new("exec", "x");
        let mut receivers = ReceivedValues::default();
        let secret = "hunter2";
        let received = Fields::from([("cwd".to_owned(), Value::Str(secret.to_owned()))]);
        vertex.fields.clear();
        let why = receivers.resource(&id, &vertex, received).result.unwrap_err();
        assert!(why.contains("`cwd` is `***`, which is not absolute; give a path"), "{why}");
        assert!(!why.contains(secret), "{why}");
    }

    /// Builds a resource that gets one field through `recv`, and returns the resulting error. The
    /// last parameter holds the name and the value of that field.
    fn error_of(kind: &str, own: &[(&str, &str)], (received, value): (&str, &str)) -> String {
        let text =
            |(name, value): &(&str, &str)| ((*name).to_owned(), Value::Str((*value).to_owned()));
        let (id, mut vertex) = vertex(30);
        vertex.id = ResourceId::new(kind, "x");
        vertex.fields = own.iter().map(text).collect();
        let received = [(received, value)].iter().map(text).collect();
        ReceivedValues::default().resource(&id, &vertex, received).result.unwrap_err()
    }

    #[test]
    fn error_names_the_cause_without_the_value() {
        let both = error_of("file", &[("path", "/a"), ("content", "b")], ("source", "/hunter2"));
        assert_eq!(
            both,
            "cannot use the received `source`. Cause: `content` and `source` cannot be \
             used together; keep only one of them"
        );
        let lines = error_of("line", &[("file", "/a")], ("content", "hunter2\rhunter3"));
        assert_eq!(
            lines,
            "cannot use the received `content`. Cause: `content` has a carriage return inside a \
             line; remove it"
        );
    }

    #[test]
    fn valid_received_value_is_not_blamed() {
        let (id, mut vertex) = vertex(30);
        (vertex.id, vertex.fields) = (ResourceId::new("file", "/a"), Fields::new());
        let text = |text: &str| Value::Str(text.to_owned());
        let received = Fields::from([("content", text("hunter2")), ("mode", text("hunter3"))]);
        let why = ReceivedValues::default().resource(&id, &vertex, received).result.unwrap_err();
        assert!(why.starts_with("cannot use the received `mode` (hidden as `***`). "), "{why}");
    }

    #[test]
    fn error_about_another_field_hides_the_value() {
        let why = error_of("file", &[("dirname", "etc/")], ("basename", "hunter2"));
        assert!(why.contains("`dirname`") && !why.contains("hunter2"), "{why}");
    }

    #[test]
    fn backticks_in_a_value_do_not_reveal_it() {
        for value in ["cwd`hunter2`cwd", "`hunter2", "hunter2`, which"] {
            let why = error_of("exec", &[], ("cwd", value));
            assert!(why.contains("`cwd`") && !why.contains("hunter2"), "{why}");
        }
    }

    #[test]
    fn rejected_value_keeps_the_watches() {
        let (id, mut vertex) = vertex(30);
        let sender = Receive { from: ResourceId::new("exec", "x"), key: "stdout".to_owned() };
        vertex.receives = [("interval".to_owned(), sender)].into();
        let mut receivers = ReceivedValues::default();
        let refused = receivers.resource(&id, &vertex, interval(0));
        let why = refused.result.unwrap_err();
        let begin = "cannot use the `interval` from exec[x] (hidden as `***`). Cause: `interval` \
            is `***`; it has to be between 1 and";
        assert!(why.starts_with(begin), "{why}");
        assert!(!refused.rearm);
        let mended = receivers.resource(&id, &vertex, interval(30));
        assert!(mended.result.is_ok() && mended.rearm, "the watches must be set again");
    }

    #[test]
    fn secret_is_received_only_by_fields_that_hide_it() {
        let from = ResourceId::new("value", "pw");
        let secret = Value::Str("hunter2".to_owned());
        let mut receivers = ReceivedValues::default();
        let sent = Fields::from([("any", secret.clone()), (SECRET, Value::Bool(true))]);
        receivers.record_sent(&from, &sent, Withheld::new());
        // A failed run sends nothing, and the engine keeps the earlier values.
        receivers.record_sent(&from, &Fields::new(), Withheld::new());
        for (kind, field, is_allowed) in [
            ("file", "content", true),
            ("value", "any", true),
            ("kv", "value", false),
            ("output", "value", false),
            ("exec", "cmd", false),
            ("print", "msg", false),
        ] {
            let (mut id, mut vertex) = vertex(30);
            vertex.id = ResourceId::new(kind, "/x");
            id.resource = vertex.id.clone();
            vertex.fields.clear();
            let sender = Receive { from: from.clone(), key: "any".to_owned() };
            vertex.receives = [(field.to_owned(), sender)].into();
            let found = receivers.resource(&id, &vertex, Fields::from([(field, secret.clone())]));
            assert_eq!(found.result.is_ok(), is_allowed, "{kind}: {:?}", found.result);
            let is_marked = receivers.values(&id).is_some_and(|it| it.contains_key(SECRET));
            assert_eq!(is_marked, kind == "value");
        }
    }
}
