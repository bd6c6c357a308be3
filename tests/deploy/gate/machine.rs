//! A host in its own mount namespace. Its accounts, keys and mounts exist only in memory, so an
//! agent can lock root out of it without changing the machine that runs the test.

use std::process::{Command, Stdio};

use support::etcd::etcd;
use support::host::Host;
use support::process::Process;
use support::{Agent, PROGRAM, Said, wait_for};

/// The path of the host's folder inside the namespace.
pub(super) const FOLDER: &str = "/run/test";

/// Builds the namespace, and keeps it open. The arguments are the host's folder, the agent and
/// etcd. They may be below a directory that the script hides, so it mounts them elsewhere first.
/// The new `/run` also hides the real systemd.
const BOOT: &str = r#"
mount -n -t tmpfs -o mode=755 none /run
mkdir /run/test /run/upper /run/work
touch /run/quorate /run/etcd
mount -n --bind "$1" /run/test
mount -n --bind "$2" /run/quorate
mount -n --bind "$3" /run/etcd
mount -n -t overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work none /etc
for directory in /root /home /srv /var; do
    mount -n -t tmpfs -o mode=755 none $directory
done
mkdir /var/log /var/mail /var/tmp

cd /etc
rm -rf passwd shadow group gshadow subuid subgid sudoers sudoers.d fstab nsswitch.conf ssh
echo root:x:0:0::/root:/bin/sh >passwd
echo 'root:*:20000::::::' >shadow
printf '%s\n' root:x:0: sudo:x:27: users:x:100: >group
printf '%s\n' 'root ALL=(ALL) ALL' '%sudo ALL=(ALL) ALL' '@includedir /etc/sudoers.d' >sudoers
printf '%s: files\n' passwd group shadow hosts >nsswitch.conf
mkdir sudoers.d
touch fstab /run/test/booted
exec sleep infinity
"#;

pub(super) struct Machine {
    namespace: Process,
    pub(super) host: Host,
}

impl Machine {
    /// Returns `None` if the test may not mount file systems, or the kernel has no overlays.
    pub(super) fn boot(name: &str) -> Option<Machine> {
        let host = Host::new(name);
        let mut command = Command::new("unshare");
        command.args(["--mount", "--propagation", "private", "sh", "-ec", BOOT, "boot"]);
        command.arg(host.folder()).arg(PROGRAM).arg(etcd()).stdin(Stdio::null());
        let mut namespace = Process::start(&mut command);

        let has_booted = wait_for("the mount namespace", || {
            if namespace.try_end().is_some() {
                return Some(false);
            }
            host.path("booted").exists().then_some(true)
        });
        has_booted.then_some(Machine { namespace, host })
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--mount", "--target", &self.namespace.pid().to_string(), program]);
        command.env_clear().stdin(Stdio::null());
        command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("HOME", "/root");
        command
    }

    /// Runs a shell script, which must succeed, and returns its output.
    #[track_caller]
    pub(super) fn shell(&self, script: &str) -> String {
        Said::run(self.command("sh").args(["-ec", script])).exits(0).out
    }

    /// The content of a file in the namespace, if it exists.
    pub(super) fn read(&self, path: &str) -> Option<String> {
        std::fs::read_to_string(format!("/proc/{}/root{path}", self.namespace.pid())).ok()
    }

    fn quorate_command(&self, words: &str) -> Command {
        let mut command = self.command("/run/quorate");
        command.args(words.split_whitespace()).args(["--prefix", &format!("{FOLDER}/state")]);
        command
    }

    /// Runs `quorate WORDS` to its end.
    pub(super) fn quorate(&self, words: &str) -> Said {
        Said::run(&mut self.quorate_command(words))
    }

    /// Starts an agent that follows deploys.
    pub(super) fn start_agent(&self, flags: &str) -> Agent {
        let mut command =
            self.quorate_command(&format!("run --hostname {} {flags}", self.host.name));
        command.arg("empty").env("QUORATE_ETCD", "/run/etcd");
        self.host.spawn(command)
    }
}
