//! Sets up ssh between the machines of a lab.
//!
//! The nodes trust each other's host keys, which stands in for the reader's password. So `~/.ssh`
//! stays empty, and a page's own `ssh-keygen` and `ssh-copy-id` work as on new machines.

use anyhow::ensure;

use super::{Lab, Machines, STEP_LIMIT, quoted, runtime};
use crate::cluster::network::partition::Scene;

/// The packages that the image needs for [`Machines::ssh`].
pub const SSH_PACKAGES: [&str; 2] = ["openssh-client", "openssh-server"];

/// Replaces the keys of the image, which all nodes would share. Prints the public keys.
const NEW_HOST_KEYS: &str = "cd /etc/ssh; rm -f ssh_host_*
ssh-keygen -q -N '' -t rsa -b 2048 -f ssh_host_rsa_key; ssh-keygen -A >/dev/null
cat ssh_host_*.pub";

/// A reader would confirm the key behind a name that the page has added.
const CLIENT_SETTINGS: &str = "EnableSSHKeysign yes
HostbasedAuthentication yes
PreferredAuthentications gssapi-with-mic,publickey,hostbased,keyboard-interactive,password
StrictHostKeyChecking accept-new
";
const SERVER_SETTINGS: &str = "HostbasedAuthentication yes\nIgnoreRhosts shosts-only\n";

/// Starts the server in a node without systemd.
const START_SERVER: &str = "service ssh start";

impl Lab {
    /// Lets each user log in on any node under the same name, and root under any name.
    pub(super) fn set_up_ssh(&self, machines: &Machines) -> anyhow::Result<()> {
        let place = runtime()?.block_on(Scene::look(&self.engine, self.name()))?.place;
        let mut known_hosts = String::new();
        let mut trusted = String::new();
        for (node, number) in machines.names.iter().zip(1..) {
            let address = place.address(number);
            trusted.push_str(&format!("{address}\n{address} root\n"));

            let names = machines.all_names().filter(|(_, owner)| *owner == number);
            let names = Vec::from_iter(names.map(|(name, _)| name.as_str())).join(",");
            for key in self.ssh_step(node, NEW_HOST_KEYS)? {
                known_hosts.push_str(&format!("{names},{address} {key}\n"));
            }
        }

        let mut script = String::new();
        for (path, text) in [
            ("/etc/ssh/ssh_known_hosts", known_hosts.as_str()),
            ("/etc/ssh/shosts.equiv", &trusted),
            ("~root/.shosts", &trusted),
            ("/etc/ssh/ssh_config.d/nodes.conf", CLIENT_SETTINGS),
            ("/etc/ssh/sshd_config.d/nodes.conf", SERVER_SETTINGS),
        ] {
            script.push_str(&format!("printf %s {} >{path}\n", quoted(text)));
        }
        script.push_str(if machines.systemd { "systemctl restart ssh" } else { START_SERVER });

        for node in &machines.names {
            self.ssh_step(node, &script)?;
        }
        Ok(())
    }

    /// Starts the servers of nodes that have just started, unless systemd does that.
    pub(super) fn resume_ssh(&self, nodes: &[String]) -> anyhow::Result<()> {
        if self.machines.as_ref().is_some_and(|machines| machines.ssh && !machines.systemd) {
            for node in nodes {
                self.ssh_step(node, START_SERVER)?;
            }
        }
        Ok(())
    }

    fn ssh_step(&self, node: &str, script: &str) -> anyhow::Result<Vec<String>> {
        let output = self.exec(node, &format!("set -e; umask 022; {script}"), STEP_LIMIT)?;
        ensure!(output.exit == 0, "cannot set up ssh on {node}: {:?}", output.lines.join("; "));
        Ok(output.lines)
    }
}
