//! Finds what a tutorial needs from its network: ssh, network rights and floating addresses.

use std::sync::LazyLock;

use regex::Regex;

use super::programs::has;
use crate::document::syntax::program;

/// Programs and services that work only with network rights.
const NETWORK_TOOLS: &str = "arptables conntrack ebtables fail2ban firewall-cmd firewalld \
    ip6tables ipset iptables iptables-restore iptables-save ipvsadm keepalived nft nftables ucarp \
    ufw wg-quick";
/// With one of these words, a program such as `ip` changes something.
const CHANGES: &str = "add addbr append change del delete down flush netmask replace set up";

/// Whether a call logs in to another machine.
pub(super) fn needs_ssh(words: &[String]) -> bool {
    let (name, arguments) = program(words);
    let is_remote_path = |word: &String| {
        !word.starts_with('-')
            && word.split_once(':').is_some_and(|(host, path)| {
                !host.contains(['/', ' ', '"', '\''])
                    && !path.starts_with(':')
                    && !path.starts_with("//")
            })
    };
    let copies =
        name == "rsync" || (name == "git" && arguments.iter().any(|it| has("clone remote", it)));

    has("ssh scp sftp ssh-copy-id ssh-keyscan", name)
        || (copies && arguments.iter().any(is_remote_path))
        || arguments.iter().any(|word| word.starts_with("ssh://"))
}

/// Whether a call changes the addresses, the routes or the firewall of its machine.
pub(super) fn needs_net_admin(words: &[String]) -> bool {
    let (name, arguments) = program(words);
    let mut stems = arguments.iter().filter_map(|word| word.split(['@', '.']).next());
    match name {
        "ip" | "ifconfig" | "route" | "tc" | "bridge" | "brctl" => stems.any(|it| has(CHANGES, it)),
        "systemctl" | "service" => stems.any(|unit| has(NETWORK_TOOLS, unit)),
        _ => has(NETWORK_TOOLS, name) || needs_mounts(words),
    }
}

/// Whether a call changes the network in a way that only a node with systemd allows.
pub(super) fn needs_mounts(words: &[String]) -> bool {
    match program(words) {
        ("sysctl", arguments) => {
            arguments.iter().any(|it| it.starts_with("net.") && it.contains('='))
        }
        ("ip", [first, ..]) => first == "netns",
        _ => false,
    }
}

/// The addresses in a text that move between machines, and so belong to no node.
pub(super) fn floating_addresses(text: &str) -> Vec<&str> {
    static FLOATING: LazyLock<Regex> = LazyLock::new(|| {
        let address = r"\b(\d+(?:\.\d+){3})\b";
        let named = r"\b(?:vip|(?:virtual|floating)[ _-]?(?:ip)?\s?(?:address)?)\b[^\w\n]*(?:is )?";
        let added = format!(r"\bip (?:-4 )?a\w* add {address}\S* dev e");
        Regex::new(&format!(r"(?i)(?:{named}|virtual_ipaddress\s*\{{\s*){address}|{added}"))
            .expect("a constant")
    });
    FLOATING.captures_iter(text).map(|found| found.extract::<1>().1[0]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_that_need_ssh_or_rights_ask_for_them() {
        for (call, ssh, net_admin) in [
            ("sudo scp a node2:/etc/", true, false),
            ("rsync -a a/ root@node2:a/", true, false),
            ("rsync --chown=a:b node2::a rsync://node2/a", false, false),
            ("ssh-keygen -t rsa", false, false),
            ("sudo ip address add 10.0.0.9/32 dev eth0", false, true),
            ("ip address show", false, false),
            ("systemctl enable --now keepalived.service", false, true),
            ("sysctl -w net.ipv4.ip_forward=1", false, true),
        ] {
            let words = Vec::from_iter(call.split(' ').map(str::to_owned));
            assert_eq!((needs_ssh(&words), needs_net_admin(&words)), (ssh, net_admin), "{call}");
        }
    }

    #[test]
    fn floating_addresses_are_told_from_those_of_machines() {
        let text = "virtual machine 10.0.0.1, **VIP**: 10.0.0.7\nvirtual_ipaddress {\n\
            10.0.0.8/24\nip addr add 10.0.0.9/24 dev eth0\nip addr add 10.8.0.1/24 dev wg0";
        assert_eq!(floating_addresses(text), ["10.0.0.7", "10.0.0.8", "10.0.0.9"]);
    }
}
