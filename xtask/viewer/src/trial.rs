//! What `quorate test` and `quorate dev` share: forms a cluster of Debian nodes, and brings a site
//! to it. Every command runs inside a node, so none can use the login or an agent of this machine.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use lab::{Lab, Output, quoted};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The time limit of one command in a node.
pub const COMMAND_LIMIT: Duration = Duration::from_secs(660);
/// The start of a command that deploys a directory from [`unpack_and_run`].
pub const DEPLOY: &str = "cd /var/lib/quorate-test; PATH=$PWD/age/usr/bin:$PATH \
    quorate deploy --age-identity key";

/// Unpacks the sites, and encrypts their secrets with a key of the node. `age` is only extracted,
/// because the agent may be holding the lock of apt.
const UNPACK: &str = r#"mkdir -p -m 700 /var/lib/quorate-test; cd /var/lib/quorate-test
rm -rf site old secrets; tar -xmf -
if [ -d secrets ]; then
    if [ ! -s key ]; then
        for package in /srv/repo/age_*.deb; do dpkg-deb -x "$package" age; done
        age/usr/bin/age-keygen >key 2>/dev/null
    fi
    find secrets -type f -exec sh -c 'age/usr/bin/age -e -i key "$1" >"${1#*/}"' sh {} \;
fi"#;

/// Splits a bundle into its plan and its archive. `src/cli/trial.rs` of the agent writes it.
pub fn read_bundle<Plan: DeserializeOwned>(bundle: &[u8]) -> anyhow::Result<(Plan, &[u8])> {
    let mut parts = bundle.splitn(2, |byte| *byte == b'\n');
    let plan: Value = serde_json::from_slice(parts.next().unwrap_or_default()).unwrap_or_default();
    let plan = Plan::deserialize(&plan).ok().filter(|_| plan["v"] == 1);
    let mismatch = "quorate and quorate-book do not fit; install the same version of both";
    plan.zip(parts.next()).context(mismatch)
}

/// Returns the text of a command, which becomes the error if the command has failed.
pub fn must_succeed(output: Output) -> anyhow::Result<String> {
    let text = output.lines.join("\n");
    ensure!(output.exit == 0, "{}", format!("exit code {}\n{text}", output.exit).trim_end());
    Ok(text)
}

/// Runs a script that must succeed.
pub fn sh(lab: &Lab, host: &str, script: &str) -> anyhow::Result<String> {
    must_succeed(lab.exec(host, &format!("set -e; {script}"), COMMAND_LIMIT)?)
}

/// Starts the first agent, with authentication as on servers.
pub fn create_cluster(
    lab: &Lab,
    host: &str,
    voters: u8,
    untested_kinds: &[String],
) -> anyhow::Result<()> {
    spare_the_machine(lab, host, untested_kinds)?;
    // `init` would refuse the etcd of these nodes, which is good enough to try a site.
    let init = format!(
        "quorate init --json --no-auth --ideal-cluster-size {voters} --address {} {}; \
         quorate cluster auth enable",
        lab.address(host)?,
        name_flag(host)
    );
    sh(lab, host, &init).map(drop)
}

/// Starts the agent of `host`, with a token from `seed`.
pub fn join(
    lab: &Lab,
    host: &str,
    seed: &str,
    flags: &str,
    untested_kinds: &[String],
) -> anyhow::Result<()> {
    spare_the_machine(lab, host, untested_kinds)?;
    let token = sh(lab, seed, "quorate cluster token --with-seeds")?;
    let name = name_flag(host);
    // With the exit code 6, the host has joined, but an earlier deploy has failed on it.
    let script = format!("quorate join {flags} {name} --token-file - || [ $? = 6 ]");
    must_succeed(lab.exec_with_input(host, &script, token.as_bytes(), COMMAND_LIMIT)?).map(drop)
}

/// The node's own host name will not do, because systemd drops characters such as `_` from it.
fn name_flag(host: &str) -> String {
    format!("--hostname {}", quoted(host))
}

/// Lets the agent only check the kinds that would change the engine's machine, or fail in a
/// container. The plan of a bundle lists them.
fn spare_the_machine(lab: &Lab, host: &str, untested_kinds: &[String]) -> anyhow::Result<()> {
    let directory = "/etc/systemd/system/quorate.service.d";
    let settings =
        format!("[Service]\nEnvironment=QUORATE_NOOP_KINDS={}", untested_kinds.join(","));
    let script = format!("mkdir -p {directory}; echo '{settings}' >{directory}/test.conf");
    sh(lab, host, &script).map(drop)
}

/// Sets the labels of `host`, with commands on `seed`.
pub fn label(
    lab: &Lab,
    host: &str,
    seed: &str,
    labels: &BTreeMap<String, String>,
) -> anyhow::Result<()> {
    for (key, value) in labels {
        let label = quoted(&format!("{key}={value}"));
        sh(lab, seed, &format!("quorate host label -- {} {label}", quoted(host)))?;
    }
    Ok(())
}

/// Replaces the sites on `host` with those of a bundle, and runs a script in the same command.
pub fn unpack_and_run(
    lab: &Lab,
    host: &str,
    archive: &[u8],
    script: &str,
) -> anyhow::Result<Output> {
    lab.exec_with_input(host, &format!("set -e; {UNPACK}\n{script}"), archive, COMMAND_LIMIT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bundle_of_another_version_is_rejected() {
        assert_eq!(read_bundle::<Value>(b"{\"v\":1}\na\nb").unwrap().1, b"a\nb");
        for bundle in ["", "{\"v\":1}", "{\"v\":2}\na"] {
            assert!(read_bundle::<Value>(bundle.as_bytes()).is_err(), "{bundle}");
        }
    }
}
