//! Bare servers with sshd, and the laptop h1 that commands them.

use std::ops::Deref;

use crate::debian::support::{Nodes, Output, SERVER};

/// Removes quorate and etcd, and lets `admin` log in with the key in `$1`.
const BARE: &str = r#"
rm -r /usr/bin/quorate /usr/lib/systemd/system/quorate.service /etc/quorate /usr/local/bin/etcd* \
    /usr/lib/quorate
apt-get -qq install openssh-server sudo >/dev/null 2>&1
useradd -m admin; mkdir ~admin/.ssh; echo "$1" >~admin/.ssh/authorized_keys
echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
mount -t tmpfs -o noexec none /tmp"#;

/// h2 is the jump host of the other servers.
const LAPTOP: &str = r"
apt-get -qq install openssh-client age >/dev/null 2>&1
ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519
printf 'User admin\nHost * !h2\nProxyJump h2\n' >~/.ssh/config
cat ~/.ssh/id_ed25519.pub";

/// The nodes. Scripts run on the laptop.
pub(crate) struct Servers(Nodes);

impl Deref for Servers {
    type Target = Nodes;

    fn deref(&self) -> &Nodes {
        &self.0
    }
}

impl Servers {
    /// Starts the servers h2, h3 and so on.
    pub(crate) fn bare(count: usize) -> Servers {
        let all = (count + 1).to_string();
        let nodes = Nodes::up(&["--nodes", &all, "--no-agents", "--packages", &SERVER.join(",")]);
        let key = nodes.sh(LAPTOP);
        let prepare = |number| {
            nodes.cluster(&[
                "exec",
                &format!("h{number}"),
                "--timeout",
                "600s",
                "--",
                "sh",
                "-ec",
                BARE,
                "sh",
                &key,
            ]);
            nodes.until(&format!("ssh-keyscan -t ed25519 h{number} >>~/.ssh/known_hosts"));
        };
        std::thread::scope(|scope| {
            for number in 2..count + 2 {
                scope.spawn(move || prepare(number));
            }
        });
        Servers(nodes)
    }

    /// Gives the laptop `/etcd.tgz`, with an etcd that enforces permissions.
    pub(crate) fn get_etcd(&self) {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let archive = runtime.block_on(lab::image::etcd_archive()).unwrap();
        self.cluster(&["cp", archive.to_str().unwrap(), "h1:/etcd.tgz"]);
    }

    /// Runs a script that must succeed on a server.
    #[track_caller]
    pub(crate) fn on(&self, server: &str, script: &str) -> String {
        self.cluster(&["exec", server, "--timeout", "600s", "--", "sh", "-ec", script])
    }

    /// Checks the exit code of a script, and that its output has `text`.
    #[track_caller]
    pub(crate) fn expect(&self, script: &str, code: i32, text: &str) -> String {
        let Output { status, output } = self.try_sh(script);
        println!("$ {script}\n{output}");
        assert!(
            status == code && output.contains(text),
            "exit code {status}, wanted {code}: {text}"
        );
        output
    }
}
