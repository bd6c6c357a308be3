//! Checks the toolkit's requests to the container engine. If a command has nothing to change, all
//! its requests must be read-only. All requests must work with the oldest supported engine.
//!
//! All commands in these tests reach the engine through this module's proxy. The proxy rejects
//! requests to a registry.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::{Arc, Mutex, PoisonError};

use serde_json::Value;

use super::{Named, need_engine};

/// The start of a request to pull an image from a registry. The proxy answers with [`REFUSAL`].
const PULL: &[u8] = b"POST /images/create";
const REFUSAL: &str = "HTTP/1.1 500 Internal Server Error\r\nContent-Type: application/json\r\n\
    Content-Length: 43\r\nConnection: close\r\n\r\n{\"message\":\"no registry is asked by tests\"}";
/// Every field that a request may contain. All of them exist in version 1.41 of the API, the oldest
/// supported one. Before you add a field, check that this version has it.
const KNOWN: [&str; 56] = [
    "AutoRemove",
    "Attachable",
    "AttachStderr",
    "AttachStdin",
    "AttachStdout",
    "Binds",
    "CapAdd",
    "CapDrop",
    "CheckDuplicate",
    "Cmd",
    "Config",
    "Container",
    "Detach",
    "DetachKeys",
    "Driver",
    "EnableIPv6",
    "EndpointConfig",
    "Entrypoint",
    "Env",
    "ExposedPorts",
    "EndpointsConfig",
    "Force",
    "HostConfig",
    "HostIp",
    "HostPort",
    "Hostname",
    "IPAM",
    "IPAMConfig",
    "IPv4Address",
    "Image",
    "Init",
    "Internal",
    "Labels",
    "LogConfig",
    "MacAddress",
    "Memory",
    "MemorySwap",
    "Name",
    "NanoCpus",
    "NetworkMode",
    "NetworkingConfig",
    "Options",
    // This field is not part of the Docker API. It is an internal setting that the client library
    // sends anyway. Engines ignore it.
    "OutputCapacity",
    "PidsLimit",
    "PortBindings",
    "Privileged",
    "SecurityOpt",
    "StopSignal",
    "StopTimeout",
    "Subnet",
    "Tty",
    "Type",
    "User",
    "WorkingDir",
    "Mounts",
    "Aliases",
];
/// Fields that hold a map, such as the labels. The toolkit chooses the keys of these maps, so the
/// keys are not checked against [`KNOWN`].
const NAMES_OF_OURS: [&str; 6] =
    ["Labels", "Options", "EndpointsConfig", "PortBindings", "ExposedPorts", "Config"];

/// A socket that forwards requests to the engine and records them.
pub(super) struct Proxy {
    folder: tempfile::TempDir,
    asked: Arc<Mutex<Vec<u8>>>,
}

impl Proxy {
    pub(super) fn new() -> Proxy {
        Proxy::refusing(PULL)
    }

    /// A proxy that also rejects the requests with this start.
    pub(super) fn refusing(refused: &'static [u8]) -> Proxy {
        let folder = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(folder.path().join("s")).unwrap();
        let asked = Arc::new(Mutex::new(Vec::new()));
        let kept = asked.clone();
        // This thread runs until the test process exits. The socket needs no clean-up, because it
        // is in a temporary folder.
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let kept = kept.clone();
                std::thread::spawn(move || pass(&client, &kept, refused));
            }
        });
        Proxy { folder, asked }
    }

    /// The value for `DOCKER_HOST`.
    pub(super) fn host(&self) -> String {
        format!("unix://{}/s", self.folder.path().display())
    }

    /// The requests since the last call, including their bodies.
    fn taken(&self) -> String {
        let mut asked = self.asked.lock().unwrap_or_else(PoisonError::into_inner);
        String::from_utf8_lossy(&std::mem::take(&mut *asked)).into_owned()
    }
}

fn pass(client: &UnixStream, kept: &Mutex<Vec<u8>>, refused: &[u8]) {
    let socket = std::env::var("DOCKER_HOST").unwrap_or_default();
    let socket = socket.strip_prefix("unix://").unwrap_or("/var/run/docker.sock").to_owned();
    let Ok(engine) = UnixStream::connect(socket) else { return };
    let (mut from, mut to) = (engine.try_clone().unwrap(), client.try_clone().unwrap());
    std::thread::spawn(move || {
        // When either side closes its connection, stop forwarding in both directions.
        let _bytes = std::io::copy(&mut from, &mut to);
        to.shutdown(std::net::Shutdown::Both)
    });
    let (mut client, mut engine) = (client, &engine);
    let mut piece = [0; 16 * 1024];
    while let Ok(count @ 1..) = client.read(&mut piece) {
        kept.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(&piece[..count]);
        if piece[..count].starts_with(PULL) || piece[..count].starts_with(refused) {
            drop(client.write_all(REFUSAL.as_bytes()));
            break;
        }
        if engine.write_all(&piece[..count]).is_err() {
            break;
        }
    }
    drop(engine.shutdown(std::net::Shutdown::Both));
}

/// The request lines, as `METHOD path`.
fn lines(text: &str) -> Vec<String> {
    const METHODS: [&str; 5] = ["GET ", "POST ", "PUT ", "DELETE ", "HEAD "];
    let starts =
        |line: &str| METHODS.iter().any(|m| line.contains(m)) && line.contains(" HTTP/1.1");
    let line = |line: &str| {
        let at = METHODS.iter().filter_map(|m| line.find(m)).min().unwrap_or_default();
        line[at..].trim_end_matches('\r').trim_end_matches(" HTTP/1.1").to_owned()
    };
    text.split('\n').filter(|one| starts(one)).map(line).collect()
}

/// Returns the field names of all JSON bodies in `text`, which is recorded HTTP traffic.
fn fields(text: &str) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for (at, head) in text.match_indices("\r\n\r\n{") {
        let mut values =
            serde_json::Deserializer::from_str(&text[at + head.len() - 1..]).into_iter::<Value>();
        if let Some(Ok(body)) = values.next() {
            gather(&body, &mut all);
        }
    }
    all
}

fn gather(value: &Value, all: &mut BTreeSet<String>) {
    match value {
        Value::Object(map) => {
            for (name, value) in map {
                all.insert(name.clone());
                match value {
                    Value::Object(ours) if NAMES_OF_OURS.contains(&name.as_str()) => {
                        ours.values().for_each(|value| gather(value, all));
                    }
                    value => gather(value, all),
                }
            }
        }
        Value::Array(list) => list.iter().for_each(|value| gather(value, all)),
        _ => {}
    }
}

#[test]
#[ignore = "needs a container engine"]
fn engine_nothing_is_written_when_nothing_is_to_do() {
    need_engine();
    let demo = Named::new("wire");
    let up = ["up", "--nodes", "2", "--voters", "1", "--wait", "60s"];
    demo.expect(0, &up);
    let first = demo.proxy().taken();
    let asked = lines(&first);
    assert!(asked.iter().any(|line| line.starts_with("POST /containers/create")), "{asked:#?}");
    demo.expect(0, &up);
    let second = lines(&demo.proxy().taken());
    assert!(!second.is_empty());
    // `up` asks each agent once whether it has a quorum.
    let posts = Vec::from_iter(second.iter().filter(|line| !line.starts_with("GET ")));
    assert!(posts.len() == 4 && posts.iter().all(|line| line.contains("/exec")), "{second:#?}");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_requests_suit_the_oldest_engine() {
    need_engine();
    let (demo, two) = (Named::new("verbs"), Named::new("verbs2"));
    let folder = tempfile::tempdir().unwrap();
    let saved = folder.path().join("saved");
    let saved = saved.to_str().unwrap();
    demo.expect(0, &["up", "--insecure", "--persist", "--wait", "60s"]);
    for verb in [
        &["partition", "h2", "--for", "60s"][..],
        &["faults"],
        &["heal"],
        &["loss", "h2", "--pct", "50"],
        &["heal"],
        &["isolate", "h2", "--mode", "unplug"],
        &["heal"],
        &["exec", "--all", "--", "hostname"],
        &["cp", "all:/etc/hostname", saved],
        &["cp", "h1:/etc/hostname", saved],
        &["logs"],
        &["pause", "h1"],
        &["unpause", "h1"],
        &["restart", "h3"],
        &["kill", "h3"],
        &["start", "h3"],
        &["node", "add", "--wait", "60s"],
        &["node", "rm", "h4", "--wait", "60s"],
        &["snapshot", "save", saved],
        &["ls"],
    ] {
        // Ignore the results of these commands, because other tests check them.
        demo.run(verb);
    }
    two.expect(0, &["snapshot", "restore", saved, "--insecure", "--nodes", "1"]);
    demo.expect(0, &["down", "--volumes"]);
    let all = [demo.proxy().taken(), two.proxy().taken()].concat();
    let lines = lines(&all);
    for path in ["/exec/", "/containers/create", "/networks/create", "/volumes/create", "/archive"]
    {
        assert!(lines.iter().any(|line| line.contains(path)), "{path} is not in {lines:#?}");
    }
    for line in &lines {
        let (_, path) = line.split_once(' ').unwrap();
        assert!(!path.starts_with("/images/create"), "a registry is asked: {line}");
        assert!(!path.starts_with("/v1."), "a version is asked for: {line}");
    }
    let fields = fields(&all);
    assert!(fields.len() > 20, "{fields:?}");
    let unknown: Vec<&String> =
        fields.iter().filter(|name| !KNOWN.contains(&name.as_str())).collect();
    assert!(unknown.is_empty(), "not known to exist in API 1.41: {unknown:?}");
}

#[test]
#[ignore = "needs a container engine"]
fn engine_a_question_to_a_registry_is_refused_by_these_tests() {
    need_engine();
    let proxy = Proxy::new();
    let socket = proxy.host();
    let mut client = UnixStream::connect(socket.strip_prefix("unix://").unwrap()).unwrap();
    client.write_all(b"POST /images/create?fromImage=busybox HTTP/1.1\r\nHost: e\r\n\r\n").unwrap();
    let mut answer = String::new();
    client.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 500 ") && answer.contains("no registry"), "{answer}");
}
