//! The kind `probe`: waits until a port, a URL or a path is there, or until a command succeeds. It
//! changes nothing.
//!
//! No event says that a server has become ready, so a probe tries again until it succeeds. With
//! `every`, it goes on checking afterwards.

mod certificate;
mod checks;
mod command;
mod headers;
mod page;
mod proxy;
pub mod switchover;
mod target;
mod trust;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use self::checks::{Checks, Schedule};
use self::page::HttpClient;
use self::target::{Target, Unready};
use super::exec::command_warnings;
use crate::kind::fields::Reader;
use crate::kind::health::Monitor;
use crate::kind::{
    Conduct, Context, Damage, FieldDef, FieldError, Kind, Notation, Outcome, Power, Relations,
    Resource, Watch,
};
use crate::names::PROBE;
use quorate_base::ident::ResourceId;
use quorate_base::spec::Fields;
use quorate_machine::source::{Reporter, Source};

const DEFAULT_TIMEOUT_SECONDS: i64 = 60;
/// How long the first attempt may take. Later ones get more time, for a server that is only slow.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(10);
/// The pause between two attempts of a run.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The pause between two attempts after a run has failed.
const RECOVERY_INTERVAL: Duration = Duration::from_secs(3);

const FIELDS: &[FieldDef] = &[
    FieldDef::int("port", "a TCP port that must accept a connection"),
    FieldDef::text("host", "with `port`: the address to connect to; default: `127.0.0.1`"),
    FieldDef::text(
        "url",
        "a URL that must answer a GET request; the probe uses the agent's proxy variables, but \
         asks the server directly if it is this host or the proxy is down",
    )
    .also_called("baseurl uri uris repo"),
    FieldDef::map(
        "headers",
        "HTTP headers, which a redirect does not pass on to other servers; `Host` also selects \
         the HTTPS certificate",
    ),
    FieldDef::text(
        "status",
        "the accepted HTTP status codes; the probe follows a redirect unless its code is listed; \
         default: 200 to 299",
    )
    .written_as(Notation::Joined(","))
    .also_called("status_code"),
    FieldDef::text("contains", "a string that the first MiB of the response must contain"),
    FieldDef::text("path", "a file or socket that must exist").also_called("dest destination"),
    FieldDef::text(
        "cmd",
        "a command that must exit with 0, and that also runs in a dry run; it is split at white \
         space unless `args` or `shell` is set",
    )
    .also_called("command exec test"),
    FieldDef::list("args", "with `cmd`: arguments, passed unchanged"),
    FieldDef::text("shell", "with `cmd`: a shell such as `/bin/sh`"),
    FieldDef::text("cwd", "with `cmd`: the working directory, as an absolute path"),
    FieldDef::map("env", "with `cmd`: environment variables, in addition to the agent's own")
        .also_called("environment"),
    FieldDef::text("user", "with `cmd`: run it as this user (name or ID); needs root")
        .also_called("become_user"),
    FieldDef::text("group", "with `cmd`: run it with this group (name or ID); needs root"),
    FieldDef::flag("supplementary_groups", "also give the command the other groups of `user`"),
    FieldDef::state(
        "`absent` waits until the port, URL or path is unavailable, or the command fails; \
         default: `exists`",
    )
    .in_ansible(&[("present", "exists"), ("started", "exists"), ("stopped", "absent")]),
    FieldDef::seconds("timeout", "seconds to wait for the first successful check; default: 60"),
    FieldDef::text(
        "certificate",
        "the absolute path of a PEM file with the server's certificate or its CA; a self-signed \
         certificate need not match the name in `url`, but must not have expired",
    ),
    FieldDef::text("every", "keep checking at this interval, such as `2s`")
        .written_as(Notation::Duration)
        .also_called("interval"),
    FieldDef::int("fall", "how many consecutive failures make the probe unhealthy; default: 3"),
    FieldDef::int(
        "rise",
        "how many consecutive successes make the probe healthy again; default: 1",
    ),
    FieldDef::text(
        "check_timeout",
        "the time limit for one check, after which a command and its child processes are killed; \
         default: the value of `every`, but between 2s and 10s",
    )
    .written_as(Notation::Duration),
];

const FOREIGN_FIELDS: &[(&str, &str)] =
    &[("script", "install the script with a `file` resource, and name its path in `cmd`")];

const CONDUCT: Conduct = Conduct {
    // Another host could make this one send requests to services that only it can reach.
    power: Power::Powerful,
    retries: |_| None,
    damage: Damage::NONE,
    runs_in_container: true,
};

/// The kind `probe`.
pub(super) static KIND: Kind = Kind {
    sealable: &["url", "headers"],
    // A failed probe recovers by itself, and one more run would wait for its whole timeout.
    checks_first: false,
    warnings: |_, fields| command_warnings(fields),
    other_names: "wait_for uri healthcheck health_check",
    foreign_fields: FOREIGN_FIELDS,
    ..Kind::new(PROBE, CONDUCT, FIELDS, build)
};

/// How long a check with these fields may take to pass after a restart. Any other check than a
/// probe gets the default of one.
pub fn probe_timeout(fields: Option<&Fields>) -> Duration {
    let seconds = match fields.and_then(|fields| fields.get("timeout")) {
        Some(quorate_base::spec::Value::Int(seconds)) => *seconds,
        _ => DEFAULT_TIMEOUT_SECONDS,
    };
    Duration::from_secs(seconds.unsigned_abs())
}

/// How many checks must fail before a probe with these fields is unhealthy.
pub fn probe_fall(fields: &Fields) -> u32 {
    let fall = crate::kind::fields::int(fields, "fall").and_then(|fall| fall.try_into().ok());
    fall.unwrap_or(checks::DEFAULT_FALL)
}

fn build(_: &ResourceId, fields: &Fields) -> Result<Arc<dyn Resource>, Vec<FieldError>> {
    Ok(Arc::new(read(fields)?))
}

fn read(fields: &Fields) -> Result<Probe, Vec<FieldError>> {
    let mut reader = Reader::new(fields);
    let target = Target::read(&mut reader);
    let present = reader.present();
    let seconds =
        reader.number("timeout", 1..=86_400, " seconds").unwrap_or(DEFAULT_TIMEOUT_SECONDS);
    let timeout = Duration::from_secs(seconds.unsigned_abs());
    let schedule = Schedule::read(&mut reader, timeout);

    let target = reader.done(target)?.ok_or_else(Vec::new)?;
    Ok(Probe { target, present, timeout, schedule, has_failed: watch::Sender::default() })
}

#[derive(Clone, Debug)]
struct Probe {
    target: Target,
    present: bool,
    timeout: Duration,
    schedule: Option<Schedule>,
    /// Whether the last run has failed. Clones share it.
    has_failed: watch::Sender<bool>,
}

impl Probe {
    /// The time for the next attempt. A silent page counts as absent only after `timeout`.
    fn attempt_limit(&self, waited: Duration) -> Duration {
        if !self.present && matches!(self.target, Target::Page(_)) {
            return self.timeout;
        }
        let remaining = self.timeout.saturating_sub(waited);
        (waited * 2).min(remaining).max(ATTEMPT_LIMIT).min(self.timeout)
    }

    async fn attempt(&self, client: &HttpClient, limit: Duration) -> Result<(), Unready> {
        match self.target.reach(client, limit).await {
            reached if self.present => reached,
            Ok(()) => Err(Unready::StillThere),
            Err(why) if why.shows_absence() => Ok(()),
            Err(why) => Err(why),
        }
    }

    async fn wait(&self, cx: &Context) -> Result<Outcome, String> {
        // Such a probe is a question, to which "no" is a good answer. Only its monitor asks it.
        if cx.in_graph.is_primary_probe() {
            return Ok(Outcome::Unchanged);
        }
        let is_monitored = cx.in_graph.notes.health().verdict(cx.in_graph.id()).is_some();
        if cx.apply && is_monitored {
            return self.await_health(cx).await;
        }

        let Probe { target, timeout, .. } = self;
        let client = HttpClient::new();
        let start = Instant::now();
        while let Err(why) = self.attempt(&client, self.attempt_limit(start.elapsed())).await {
            if !cx.apply {
                return Ok(Outcome::NotYet(format!("it would wait for {target}: {why}")));
            }
            if start.elapsed() >= *timeout {
                return Err(format!(
                    "gave up waiting for {target} after {} s: {why}",
                    timeout.as_secs()
                ));
            }

            cx.in_graph.note(&format!("waiting for {target}: {why}"));
            sleep(RETRY_INTERVAL).await;
        }
        Ok(Outcome::Unchanged)
    }
}

/// Reports when the target of a failed probe has become ready.
#[async_trait]
impl Source for Probe {
    async fn follow(&self, reporter: &dyn Reporter) {
        let mut has_failed = self.has_failed.subscribe();
        reporter.watching();
        while has_failed.wait_for(|has_failed| *has_failed).await.is_ok() {
            sleep(RECOVERY_INTERVAL).await;
            if self.attempt(&HttpClient::new(), self.timeout).await.is_ok()
                && self.has_failed.send_replace(false)
            {
                reporter.changed();
            }
        }
    }
}

#[async_trait]
impl Resource for Probe {
    fn watches(&self) -> Vec<Watch> {
        match self.schedule {
            Some(_) => Vec::new(),
            None => vec![Watch::Source(Arc::new(self.clone()))],
        }
    }

    fn monitor(&self) -> Option<Box<dyn Monitor>> {
        Some(Box::new(Checks { schedule: self.schedule?, probe: self.clone() }))
    }

    fn relations(&self) -> Option<Relations> {
        let Target::Command(line) = &self.target else { return None };
        Relations::of_accounts(line.user.as_deref(), line.group.as_deref())
    }

    fn fresh(&self) -> Option<Arc<dyn Resource>> {
        Some(Arc::new(Probe { has_failed: watch::Sender::default(), ..self.clone() }))
    }

    async fn run(&self, cx: &Context) -> Result<Outcome, String> {
        let cancelled = || Err(format!("the wait for {} was cancelled", self.target));
        let result = tokio::select! {
            result = self.wait(cx) => result,
            () = cx.cancel.cancelled() => cancelled(),
            () = cx.in_graph.agent_stops() => cancelled(),
        };
        if cx.apply {
            self.has_failed.send_replace(result.is_err());
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;
    use crate::kind::test_run::{build, build_values, context, would_change};
    use crate::names::PROBE;
    use quorate_base::spec::Value;

    #[tokio::test]
    async fn url_is_asked_until_status_and_text_are_right() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/?token=hunter2", listener.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            for (status, body) in [(503, "up"), (200, "up"), (401, "no"), (401, "up")] {
                let (mut stream, _) = listener.accept().unwrap();
                BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
                let answer = format!("HTTP/1.0 {status} X\r\nConnection: close\r\n\r\n{body}");
                stream.write_all(answer.as_bytes()).unwrap();
            }
        });

        let probe =
            build(PROBE, "p", &[("url", &url), ("status", "401"), ("contains", "up")]).unwrap();
        let planned = would_change(probe.run(&Context { apply: false, ..context() }).await);
        assert!(planned.contains("status 503") && !planned.contains("hunter2"), "{planned}");
        assert_eq!(probe.run(&context()).await, Ok(Outcome::Unchanged));
        server.join().unwrap();
    }

    /// Why a probe with this field is not satisfied by a server that sends these bytes.
    async fn objection(scheme: &str, field: (&str, &str), answer: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("{scheme}://{}/", listener.local_addr().unwrap());
        let answer = answer.to_owned();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream).fill_buf().unwrap();
            stream.write_all(answer.as_bytes()).unwrap();
            stream.shutdown(std::net::Shutdown::Write).unwrap();
            stream
        });

        let probe = build(PROBE, "p", &[("url", &url), field]).unwrap();
        let planned = would_change(probe.run(&Context { apply: false, ..context() }).await);
        server.join().unwrap();
        planned
    }

    #[tokio::test]
    async fn health_check_fails_if_the_answer_breaks_off() {
        let answer = "HTTP/1.1 200 X\r\nContent-Length: 100\r\n\r\nhalf";
        assert!(objection("http", ("every", "1s"), answer).await.contains("breaks off"));
    }

    #[tokio::test]
    async fn missing_text_in_a_long_answer_names_the_limit() {
        let answer = format!("HTTP/1.0 200 X\r\n\r\n{}ready", " ".repeat(1 << 20));
        assert!(objection("http", ("contains", "ready"), &answer).await.contains("first MiB"));
    }

    #[tokio::test]
    async fn server_with_a_tls_error_is_not_absent() {
        let answer = "HTTP/1.0 400 X\r\n\r\n";
        assert!(objection("https", ("state", "absent"), answer).await.contains("speak TLS"));
    }

    #[test]
    fn later_attempts_give_a_slow_server_more_time() {
        let probe = Probe {
            target: Target::Path("/".into()),
            present: true,
            timeout: Duration::from_secs(60),
            schedule: None,
            has_failed: watch::Sender::default(),
        };
        let limits =
            [0, 10, 30].map(|waited| probe.attempt_limit(Duration::from_secs(waited)).as_secs());
        assert_eq!(limits, [10, 20, 30]);
    }

    #[tokio::test]
    async fn text_is_found_before_the_answer_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
            stream.write_all(b"HTTP/1.0 200 X\r\n\r\nready").unwrap();
            stream
        });

        let probe = build(PROBE, "p", &[("url", &url), ("contains", "ready")]).unwrap();
        assert_eq!(probe.run(&context()).await, Ok(Outcome::Unchanged));
        server.join().unwrap();
    }

    #[tokio::test]
    async fn open_port_passes_unless_it_must_be_absent() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let mut fields = vec![("port", Value::Int(port.into()))];
        let open = build_values(PROBE, "p", &fields).unwrap();
        assert_eq!(open.run(&context()).await, Ok(Outcome::Unchanged));

        fields.push(("state", Value::Str("absent".to_owned())));
        let closed = build_values(PROBE, "p", &fields).unwrap();
        let planned = would_change(closed.run(&Context { apply: false, ..context() }).await);
        assert!(planned.ends_with("it is still there"), "{planned}");
    }
}
