//! Handles a service that has only a script in `/etc/init.d`.

use crate::kind::Context;
use quorate_machine::process::{run_tool, tool};
use quorate_machine::small_file;
use quorate_machine::systemd::Status;

/// Whether the script reports that its daemon has ended. systemd still calls such a unit active.
pub(super) async fn is_dead(status: &Status, cx: &Context) -> Result<bool, String> {
    let Some(script) = status.init_script.as_ref().filter(|_| status.has_exited) else {
        return Ok(false);
    };
    // A script without this action fails too, and a script without a daemon may answer anything.
    let text = String::from_utf8_lossy(&small_file::read(script)).to_lowercase();
    if !(text.contains("status)") && (text.contains("pid") || text.contains("daemon"))) {
        return Ok(false);
    }
    let mut line = tool(&script.to_string_lossy(), ["status"]);
    // Without these variables, the script only asks systemd.
    let variables = ["SYSTEMCTL_SKIP_REDIRECT", "_SYSTEMCTL_SKIP_REDIRECT"];
    line.env.extend(variables.map(|name| (name.to_owned(), "true".to_owned())));
    // These are the codes for "dead" and "not running" in the Linux Standard Base.
    Ok(matches!(run_tool(&line, &cx.cancel).await?.code, Some(1..=3)))
}

/// Runs `systemctl enable` or `disable`. Only that program knows the distribution's tool for this.
pub(super) async fn set_startup(verb: &str, status: &Status, cx: &Context) -> Result<(), String> {
    let line = tool("systemctl", [verb, "--", &status.id]);
    let ended = run_tool(&line, &cx.cancel).await?;
    if ended.code == Some(0) { Ok(()) } else { Err(ended.describe(&line)) }
}
