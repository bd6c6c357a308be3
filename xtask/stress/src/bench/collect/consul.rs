//! Runs three Consul servers and one client on loopback. For each server, a blocking query that
//! writes and syncs a list stands in for consul-template.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::discovery::{Backend, LISTS};
use crate::processes::agent::PATIENCE;
use crate::processes::{Process, free_port, until};

pub(super) const PROGRAM: &str = "consul";
const HEALTHY_SERVICES: &str = "GET /v1/health/service/web?passing";
/// The number of the client. The servers have the numbers below it.
const CLIENT: usize = LISTS;

/// Dropping this value kills all processes, which also ends the queries.
pub(super) struct Consul {
    folder: PathBuf,
    http_port: u16,
    gossip_port: u16,
    server_port: u16,
    processes: Vec<Process>,
}

/// Each host has its own address, because some versions of Consul open further ports.
fn address(host: usize, port: u16) -> SocketAddr {
    SocketAddr::from(([127, 78, 1, host as u8 + 1], port))
}

impl Consul {
    /// Starts the servers, and keeps one of the lists up to date from each.
    pub(super) fn with_servers(folder: &Path, lists: &[PathBuf]) -> anyhow::Result<Consul> {
        let mut consul = Consul {
            folder: folder.to_owned(),
            http_port: free_port(),
            gossip_port: free_port(),
            server_port: free_port(),
            processes: Vec::new(),
        };
        for host in 0..LISTS {
            consul.start_host(host)?;
        }
        for (host, list) in lists.iter().cloned().enumerate() {
            consul.await_host(host)?;
            let server = address(host, consul.http_port);
            std::thread::spawn(move || follow(server, &list));
        }
        Ok(consul)
    }

    fn start_host(&mut self, host: usize) -> anyhow::Result<()> {
        let ip = address(host, 0).ip();
        let is_server = host != CLIENT;
        let settings = json!({
            "node_name": format!("h{host}"),
            "data_dir": self.folder.join(format!("h{host}")),
            "bind_addr": ip,
            "client_addr": ip,
            "ports": {"http": self.http_port, "serf_lan": self.gossip_port,
                "server": self.server_port, "serf_wan": -1, "dns": -1},
            "server": is_server,
            "bootstrap_expect": if is_server { LISTS } else { 0 },
            "retry_join": [address(0, self.gossip_port)],
            "retry_interval": "1s",
            "disable_update_check": true,
            // Consul's advice for production.
            "performance": {"raft_multiplier": 1},
        });
        let file = self.folder.join(format!("h{host}.json"));
        fs::write(&file, settings.to_string())?;

        let mut command = Command::new(PROGRAM);
        command.args(["agent", "-config-file"]).arg(&file);
        self.processes.push(Process::start(&mut command, &file.with_extension("log"))?);
        Ok(())
    }

    fn await_host(&self, host: usize) -> anyhow::Result<()> {
        let answers = || request(address(host, self.http_port), HEALTHY_SERVICES, "").is_ok();
        until("the start of Consul", Instant::now(), PATIENCE, answers).map(drop)
    }
}

impl Backend for Consul {
    fn start(&mut self) -> anyhow::Result<()> {
        self.start_host(CLIENT)?;
        self.await_host(CLIENT)
    }

    fn publish(&self, port: u16, mark: &str) -> anyhow::Result<()> {
        let check = json!({"TCP": format!("127.0.0.1:{port}"), "Interval": "1s"});
        let service = json!({"Name": "web", "Meta": {"mark": mark}, "Check": check});
        let client = address(CLIENT, self.http_port);
        request(client, "PUT /v1/agent/service/register", &service.to_string()).map(drop)
    }

    fn kill(&mut self) {
        self.processes.truncate(CLIENT);
    }
}

/// Writes the list after each change, until the server stops.
fn follow(server: SocketAddr, list: &Path) -> anyhow::Result<()> {
    let draft = list.with_extension("new");
    let mut index = "0".to_owned();
    loop {
        let answer = request(server, &format!("{HEALTHY_SERVICES}&index={index}"), "")?;
        let (head, body) = answer.split_once("\r\n\r\n").context("the answer has no body")?;
        let next = head.lines().find_map(|line| line.strip_prefix("X-Consul-Index: "));
        next.context("the answer has no index")?.clone_into(&mut index);

        let mut file = File::create(&draft)?;
        for entry in serde_json::from_str::<Vec<Value>>(body)? {
            let mark = entry["Service"]["Meta"]["mark"].as_str().unwrap_or_default();
            file.write_all(mark.as_bytes())?;
        }
        file.sync_all()?;
        fs::rename(&draft, list)?;
    }
}

/// Returns the whole answer. HTTP/1.0 ends it by closing the connection.
fn request(to: SocketAddr, method_and_path: &str, body: &str) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(to)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let length = body.len();
    let text = format!("{method_and_path} HTTP/1.0\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(text.as_bytes())?;

    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    ensure!(answer.starts_with("HTTP/1.0 200"), "Consul rejects `{method_and_path}`: {answer}");
    Ok(answer)
}
