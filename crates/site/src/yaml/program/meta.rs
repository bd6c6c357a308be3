//! Reads the meta parameters of a resource.
//!
//! An unknown parameter is an error. Ignoring it would be dangerous: with a misspelt `noop`, a
//! resource would make real changes instead of a dry run.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::unsupported;
use crate::yaml::findings::Findings;
use crate::yaml::keys::META_KEYS;
use crate::yaml::notation::{self, Counts};
use crate::yaml::tree::node::{Entry, Key, Node};
use crate::yaml::tree::syntax_errors;
use crate::yaml::{expect, habits, scalar};
use quorate_base::diag::{Diagnostic, Span, suggest};
use quorate_base::spec::{Limit, Meta, Retry, Semaphore, SemaphoreError};

/// All numbers that are not negative.
const ANY: RangeInclusive<i64> = 0..=i64::MAX;
const U32: RangeInclusive<i64> = 0..=u32::MAX as i64;

/// Reads the value of `meta`.
pub(crate) fn read(value: &Node, sink: &mut Findings) -> Meta {
    let mut draft = Draft::default();
    let entries = expect::map(value, "`meta`", "of meta parameters", sink);
    for Entry { key, value } in entries.unwrap_or_default() {
        let name = &*key.text;
        if !META_KEYS.contains(&name) {
            unknown(key, sink);
        } else if !value.is_null() {
            draft.take(name, value, sink);
        }
    }
    draft.finish(sink)
}

/// The meta parameters that were read so far.
#[derive(Default)]
struct Draft {
    meta: Meta,
    rate: Option<(f64, Span)>,
    burst: Option<(u32, Span)>,
    /// Whether `burst` had an invalid value, which was already reported.
    burst_refused: bool,
}

impl Draft {
    fn take(&mut self, name: &str, value: &Node, sink: &mut Findings) {
        let meta = &mut self.meta;
        let flag =
            |usual: bool, sink: &mut Findings| scalar::boolean(name, value, sink).unwrap_or(usual);
        match name {
            "noop" => meta.noop = flag(true, sink),
            "retryreset" => meta.retryreset = flag(true, sink),
            "rewatch" => meta.rewatch = flag(false, sink),
            "autoedge" => meta.autoedge = flag(true, sink),
            "autogroup" => meta.autogroup = flag(true, sink),
            "retry" => {
                let range = -1..=i64::from(i16::MAX);
                let help = "write the number of retries; -1 means no limit";
                let found = number(name, value, range, help, sink);
                let times = |times| u16::try_from(times).map_or(Retry::Forever, Retry::Times);
                meta.retry = found.map_or(meta.retry, times);
            }
            "delay" => {
                let help = "write a duration, for instance `delay: 5s`";
                meta.delay = millis(number(name, value, ANY, help, sink)).unwrap_or_default();
            }
            "timeout" => {
                let help = "write a duration, for instance `timeout: 5m`";
                meta.timeout = millis(number(name, value, ANY, help, sink));
            }
            "poll" => {
                let help = "write an interval such as `30s`, or 0 to watch for changes";
                let found = number(name, value, U32, help, sink).filter(|seconds| *seconds > 0);
                meta.poll = found.map(|seconds| Duration::from_secs(seconds.unsigned_abs()));
            }
            "limit" => self.rate = scalar::rate(name, value, sink).map(|rate| (rate, value.span)),
            "burst" => {
                let help = "write how many runs can start before `limit` applies";
                let found = number(name, value, U32, help, sink).and_then(|n| n.try_into().ok());
                self.burst_refused = found.is_none();
                self.burst = found.map(|burst| (burst, value.span));
            }
            "sema" => locks(value, meta, sink),
            // The caller has checked that the key is in `META_KEYS`.
            _ => {}
        }
    }

    fn finish(mut self, sink: &mut Findings) -> Meta {
        // Without retries, two declarations that differ only in `delay` mean the same.
        if self.meta.retry == Retry::Times(0) {
            self.meta.delay = Duration::ZERO;
        }
        let Some((rate, span)) = self.rate else { return self.meta };
        let burst = self.burst.filter(|(burst, _)| *burst > 0);
        self.meta.limit = Limit::per_second(rate, burst.map_or(1, |(burst, _)| burst));
        if self.meta.limit.is_some() && burst.is_none() && !self.burst_refused {
            let (span, said) = match self.burst {
                Some((_, span)) => (span, "`burst: 0` with a finite `limit`"),
                None => (span, "a finite `limit` without `burst`"),
            };
            let found = Diagnostic::error(span, format!("{said} would delay every run forever"));
            sink.add(found.with_help(
                "set `burst` to the number of runs that can start before `limit` applies, for \
                 example `burst: 1`",
            ));
        }
        self.meta
    }
}

/// Parses `value` as a whole number within `range`. Reports an error for any other value.
fn number(
    name: &str,
    value: &Node,
    range: RangeInclusive<i64>,
    help: &str,
    sink: &mut Findings,
) -> Option<i64> {
    let found = match name {
        "poll" => notation::time(name, value, Counts::Seconds, sink),
        "delay" | "timeout" => notation::time(name, value, Counts::Milliseconds, sink),
        _ => scalar::integer_or(name, value, Some(help), sink),
    }?;
    if range.contains(&found) {
        return Some(found);
    }
    let bounds = match (range.start(), range.end()) {
        (least, &i64::MAX) => format!("at least {least}"),
        (least, most) => format!("between {least} and {most}"),
    };
    let message = format!("`{name}` is {found}; it has to be {bounds}");
    sink.add(Diagnostic::error(value.span, message).with_help(help));
    None
}

/// Converts milliseconds to a duration. Zero gives `None`.
fn millis(found: Option<i64>) -> Option<Duration> {
    found.filter(|millis| *millis > 0).map(|millis| Duration::from_millis(millis.unsigned_abs()))
}

fn locks(value: &Node, meta: &mut Meta, sink: &mut Findings) {
    // With a comma, the author probably means several locks.
    let is_several = value.text().is_some_and(|text| text.contains(','));
    let Some(items) = value.items().filter(|_| !is_several) else {
        let help = is_several.then_some("write it as `[A, B]`");
        scalar::refuse::<()>("sema", "a list of locks", value, help, sink);
        return;
    };
    for (at, item) in items.iter().enumerate() {
        let name = format!("sema[{at}]");
        if item.is_null() {
            scalar::refuse::<()>(&name, "a lock", item, None, sink);
            continue;
        }
        let Some(text) = scalar::text(&name, item, sink) else { continue };
        match Semaphore::parse(&text) {
            Ok(lock) => meta.hold(lock),
            Err(why) => {
                let message = format!("`{name}` is `{}`: {why}", syntax_errors::brief(&text));
                let help = match why {
                    SemaphoreError::Number => "name the lock: `NAME`, or `NAME:COUNT`",
                    SemaphoreError::Empty | SemaphoreError::Count => {
                        "write `NAME`, or `NAME:COUNT` to let COUNT resources run at once"
                    }
                };
                sink.add(Diagnostic::error(item.span, message).with_help(help));
            }
        }
    }
}

fn unknown(key: &Key, sink: &mut Findings) {
    let name = &*key.text;
    if unsupported::meta(name) {
        let message = format!("meta parameter `{name}` is not supported yet");
        sink.add(Diagnostic::error(key.span, message).with_help("remove it"));
        return;
    }
    let found = Diagnostic::error(key.span, format!("unknown meta parameter `{name}`"));
    if habits::is_common_key(name) {
        sink.add(found.with_help(format!("move `{name}` out of `meta`, next to `name`")));
        return;
    }
    sink.add_with_hint(found, || match name {
        "retries" | "tries" => Some("did you mean `retry`?".to_owned()),
        _ => suggest(name, META_KEYS, "known meta parameters"),
    });
}
