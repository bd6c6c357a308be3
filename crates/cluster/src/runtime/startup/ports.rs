//! Checks that etcd can listen on its ports. If a port is in use, the error names the process that
//! uses it.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::{Duration, Instant};

use crate::StartError;
use crate::address::{CLIENT_FLAG, PEER_FLAG};
use crate::runtime::Listen;
use crate::tls::join;

/// How long to wait for an exiting etcd to release its ports. When etcd exits, its command line
/// first disappears from `/proc`, and the agent then assumes that etcd is gone. The kernel closes
/// etcd's sockets a little later. Between these two steps, the ports are still in use.
const ENDING: Duration = Duration::from_secs(2);
/// How often to check the ports: there is no event when they become free.
const LOOK: Duration = Duration::from_millis(20);

/// Rejects addresses that are in use or do not belong to this host. Sometimes a port is in use, but
/// the check finds no process that owns it. The owner may be an old etcd that is still exiting. So
/// in that case, the check retries for up to [`ENDING`].
pub(super) async fn are_free(listen: &Listen) -> Result<(), StartError> {
    let deadline = Instant::now() + ENDING;
    loop {
        match all_free(listen) {
            Err(StartError::PortTaken { by, .. }) if by.is_empty() && Instant::now() < deadline => {
                tokio::time::sleep(LOOK).await;
            }
            answer => return answer,
        }
    }
}

fn all_free(listen: &Listen) -> Result<(), StartError> {
    let all =
        [(CLIENT_FLAG, &listen.client), (PEER_FLAG, &listen.peer), (join::FLAG, &listen.join)];
    for (flag, urls) in all {
        for url in urls {
            let Some(at) = url.split_once("://").and_then(|(_, at)| at.parse().ok()) else {
                continue;
            };
            check(at, flag)?;
        }
    }
    Ok(())
}

/// Rejects one address. `flag` is the option that chooses it.
pub fn check(at: SocketAddr, flag: &'static str) -> Result<(), StartError> {
    let Err(error) = TcpListener::bind(at) else { return Ok(()) };
    if error.kind() != std::io::ErrorKind::AddrInUse {
        let (port, address) = (at.port(), at.ip().to_string());
        return Err(StartError::NoAddress { address, port, why: error.to_string(), flag });
    }
    Err(taken(at, flag, owner(at), other_user(at)))
}

/// Returns the error for a port in use. If the agent cannot inspect the process on that port, the
/// error names only the user who runs the process.
fn taken(
    at: SocketAddr,
    flag: &'static str,
    owner: Option<Owner>,
    user: Option<String>,
) -> StartError {
    let (port, address) = (at.port(), at.ip().to_string());
    let by = match (&owner, &user) {
        (Some(owner), _) => format!(" by {}", owner.text()),
        (None, Some(user)) => format!(" by a process of the user {user}"),
        (None, None) => String::new(),
    };
    // If the process cannot be found, guess the service from the user name. Debian's `etcd` service
    // runs as the user `etcd`.
    let service = owner.map_or(user, |owner| owner.service);
    let advice = match service {
        Some(service) if service == "etcd" => {
            ". Debian's etcd package starts this service. To stop it, run `systemctl disable --now \
             etcd`"
        }
        _ => "",
    };
    StartError::PortTaken { port, address, by, flag, advice }
}

/// A process that listens on a port.
#[derive(Debug, PartialEq, Eq)]
struct Owner {
    name: String,
    pid: u32,
    /// The systemd service that the listening process belongs to, such as `etcd`.
    service: Option<String>,
    /// The member name, if the process is an etcd.
    member: Option<String>,
}

impl Owner {
    fn text(&self) -> String {
        let service = self.service.iter().map(|name| format!(", system service {name}"));
        let member = self.member.iter().map(|name| format!(", member {name}"));
        let more: String = service.chain(member).collect();
        format!("{} (pid {}{more})", self.name, self.pid)
    }
}

/// The kernel's tables of sockets.
fn tables() -> impl Iterator<Item = String> {
    ["/proc/net/tcp", "/proc/net/tcp6"].iter().filter_map(|table| fs::read_to_string(table).ok())
}

/// Returns the name of the user whose process listens on the port. Processes of the agent's own
/// user are ignored.
fn other_user(at: SocketAddr) -> Option<String> {
    let users = tables().flat_map(|table| {
        listeners(&table, at.port()).iter().map(|row| row.user).collect::<Vec<_>>()
    });
    let own = nix::unistd::geteuid().as_raw();
    let other = users.flatten().find(|user| *user != own)?;
    let known = nix::unistd::User::from_uid(other.into()).ok().flatten();
    Some(known.map_or_else(|| other.to_string(), |user| user.name))
}

/// Returns the process that listens on the port, or `None` if the agent cannot see that process.
fn owner(at: SocketAddr) -> Option<Owner> {
    let sockets: Vec<String> = tables()
        .flat_map(|table| {
            let rows = listeners(&table, at.port()).into_iter();
            rows.map(|row| format!("socket:[{}]", row.inode)).collect::<Vec<_>>()
        })
        .collect();
    let processes = fs::read_dir("/proc").ok()?.flatten();
    processes
        .filter_map(|process| Some((process.file_name().to_str()?.parse().ok()?, process.path())))
        .find(|(_, path)| holds(path, &sockets))
        .and_then(|(pid, path)| describe(pid, &path))
}

fn holds(process: &Path, sockets: &[String]) -> bool {
    let Ok(open) = fs::read_dir(process.join("fd")) else { return false };
    open.flatten().filter_map(|entry| fs::read_link(entry.path()).ok()).any(|target| {
        target.to_str().is_some_and(|target| sockets.iter().any(|socket| socket == target))
    })
}

fn describe(pid: u32, process: &Path) -> Option<Owner> {
    let name = fs::read_to_string(process.join("comm")).ok()?.trim().to_owned();
    let groups = fs::read_to_string(process.join("cgroup")).unwrap_or_default();
    let arguments = fs::read(process.join("cmdline")).unwrap_or_default();
    if arguments.is_empty() {
        // An empty command line means that the process is exiting.
        return None;
    }
    let member = arguments
        .split(|byte| *byte == 0)
        .find_map(|word| String::from_utf8(word.strip_prefix(b"--name=")?.to_vec()).ok());
    let service = service(&groups).filter(|unit| *unit != "quorate").map(str::to_owned);
    Some(Owner { name, pid, service, member })
}

/// A listening socket.
#[derive(Debug, PartialEq, Eq)]
struct Listener<'a> {
    inode: &'a str,
    user: Option<u32>,
}

/// Returns the sockets that listen on `port`. `table` has the format of `/proc/net/tcp`.
fn listeners(table: &str, port: u16) -> Vec<Listener<'_>> {
    const LISTENING: &str = "0A";
    let wanted = format!(":{port:04X}");
    let rows = table.lines().skip(1).map(|row| row.split_whitespace().collect::<Vec<_>>());
    rows.filter(|row| {
        let here = row.get(1).is_some_and(|address| address.ends_with(&wanted));
        here && row.get(3) == Some(&LISTENING)
    })
    .filter_map(|row| {
        let user = row.get(7).and_then(|user| user.parse().ok());
        Some(Listener { inode: row.get(9)?, user })
    })
    .collect()
}

/// Extracts the name of the systemd service from the content of `/proc/PID/cgroup`.
fn service(groups: &str) -> Option<&str> {
    let last = groups.lines().filter_map(|line| line.rsplit('/').next());
    last.filter_map(|name| name.strip_suffix(".service")).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sockets_that_listen_on_the_port_count() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt\n\
            0: 0100007F:094B 00000000:0000 0A 00000000:00000000 00:00000000 00000000 104 0 11 1 0\n\
            1: 0100007F:094B 0100007F:C001 01 00000000:00000000 00:00000000 00000000 0 0 22 1 0\n\
            2: 00000000:094C 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 33 1 0\n\
            cut";
        assert_eq!(listeners(table, 2379), [Listener { inode: "11", user: Some(104) }]);
        assert_eq!(listeners(table, 2380), [Listener { inode: "33", user: Some(0) }]);
        assert!(listeners("", 1).is_empty());
    }

    #[test]
    fn service_is_found_from_its_control_group() {
        for (groups, want) in [
            ("0::/system.slice/etcd.service\n", Some("etcd")),
            ("12:cpu:/\n1:name=systemd:/system.slice/etcd.service\n", Some("etcd")),
            ("0::/user.slice/user-0.slice/session-1.scope\n", None),
            ("", None),
        ] {
            assert_eq!(service(groups), want, "{groups}");
        }
    }

    #[test]
    fn port_used_by_this_process_is_reported_with_its_pid() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let at = listener.local_addr().unwrap();
        let owner = owner(at).unwrap();
        assert_eq!((owner.pid, owner.member), (std::process::id(), None));
        let said = check(at, CLIENT_FLAG).unwrap_err().to_string();
        assert!(said.contains(&format!("(pid {}", std::process::id())), "{said}");
    }

    #[test]
    fn port_used_by_a_packaged_etcd_is_reported_with_a_remedy() {
        let at = "127.0.0.1:2379".parse().unwrap();
        let owner = |service: Option<&str>| {
            let service = service.map(str::to_owned);
            Some(Owner { name: "etcd".into(), pid: 401, service, member: None })
        };
        let user = |name: &str| Some(name.to_owned());
        for (owner, user, want) in [
            (
                owner(Some("etcd")),
                user("etcd"),
                "port 2379 on 127.0.0.1 is taken by etcd (pid 401, system service etcd); free it, \
                 or choose another port with --client-urls. Debian's etcd package starts this \
                 service. To stop it, run `systemctl disable --now etcd`",
            ),
            (
                owner(None),
                user("me"),
                "port 2379 on 127.0.0.1 is taken by etcd (pid 401); free it, or choose another \
                 port with \
                 --client-urls",
            ),
            (
                None,
                user("etcd"),
                "port 2379 on 127.0.0.1 is taken by a process of the user etcd; free it, or choose \
                 another port with --client-urls. Debian's etcd package starts this service. To \
                 stop it, run `systemctl disable --now etcd`",
            ),
            (
                None,
                None,
                "port 2379 on 127.0.0.1 is taken; free it, or choose another port with \
                 --client-urls",
            ),
        ] {
            let refused = taken(at, CLIENT_FLAG, owner, user);
            assert_eq!((refused.exit_code(), refused.to_string().as_str()), (3, want));
        }
    }

    #[test]
    fn port_owner_is_shown_with_pid_and_service() {
        let owner = |service: Option<&str>, member: Option<&str>| Owner {
            name: "etcd".into(),
            pid: 401,
            service: service.map(str::to_owned),
            member: member.map(str::to_owned),
        };
        assert_eq!(owner(None, None).text(), "etcd (pid 401)");
        assert_eq!(owner(Some("etcd"), None).text(), "etcd (pid 401, system service etcd)");
        assert_eq!(owner(None, Some("h1-9f3c1234")).text(), "etcd (pid 401, member h1-9f3c1234)");
    }
}
