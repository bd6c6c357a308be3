//! Predicts what a deploy or a rollback means for the hosts with collect rules.

use super::parallel;
use crate::deploy::source::paths;
use crate::plan::preview::{HostChanges, Mismatch, Preview};
use crate::rollout::collectors::{Forecast, Forecasts};
use quorate_base::ident::{HostName, shown};
use quorate_base::spec::rule::mention;
use quorate_exchange::deploys::progress::grouped;

const TWO_DEPLOYS: &str = "  to lose no entry, make this change in two deploys:
  1. let the rule accept both forms, as in `where: {any: [{name: OLD}, {name: NEW}]}`
  2. change the exports; any later deploy can drop the old form from the rule
";

pub(super) fn forecasts(preview: &Preview<'_>, results: &[(HostName, HostChanges)]) -> Forecasts {
    let mut all = Forecasts::new();
    for (host, result) in results {
        let interest = preview.interest(host);
        if !interest.rules().is_empty() {
            let new_holds = result.as_ref().map_or(0, |it| it.new_holds);
            let is_blocked = result.as_ref().is_ok_and(|it| it.is_blocked);
            let kept = result.as_ref().map(|it| it.kept.clone()).unwrap_or_default();
            all.insert(host.clone(), Forecast { interest, new_holds, is_blocked, kept });
        }
    }
    all
}

/// Returns the warnings about rules whose old and new versions need different exports. The guard of
/// such a rule may hold, which is added to `forecasts`.
pub(super) fn note_mismatches(
    preview: &Preview<'_>,
    forecasts: &mut Forecasts,
    is_new_deploy: bool,
) -> String {
    let hosts = Vec::from_iter(forecasts.keys());
    let found = parallel::map(&hosts, |(): &mut (), host| preview.mismatches(host));
    let mut rows = Vec::new();
    for ((host, forecast), mismatches) in forecasts.iter_mut().zip(found) {
        forecast.new_holds += mismatches.iter().filter(|it| it.is_guarded).count();
        rows.extend(mismatches.iter().map(|it| (host.to_string(), describe(it))));
    }

    let line = |(hosts, text)| format!("warning: on {hosts}: {text}\n");
    let mut text: String = grouped(rows).into_iter().map(line).collect();
    if is_new_deploy && !text.is_empty() {
        text += TWO_DEPLOYS;
    }
    text
}

fn describe(Mismatch { rule, exporters, is_guarded }: &Mismatch) -> String {
    let result = if *is_guarded {
        "their entries stay only as far as `expect` keeps them"
    } else {
        "their entries are missing, because no `expect` keeps them"
    };
    format!(
        "{} changes together with the exports of {}, and old and new do not match; until both \
         sides have switched, {result}",
        mention(&shown(rule)),
        paths(exporters.iter().map(HostName::as_str))
    )
}
