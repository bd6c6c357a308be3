//! Finds the address of the container engine in the same way as the docker command. The address
//! comes from `DOCKER_HOST` or from docker's current context. Rootless Docker, colima and Docker
//! Desktop each set up such a context. Without these, the first usual socket of Docker or Podman
//! that accepts a connection is used.

use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use sha2::{Digest as _, Sha256};

/// The name of docker's default context. Unlike other contexts, it has no `meta.json` file.
const DEFAULT: &str = "default";
/// The socket where Docker listens by default.
const SOCKET: &str = "unix:///var/run/docker.sock";

/// The variables with which docker uses TLS, and with which its image `docker:dind` demands it.
const TLS_VARIABLES: [&str; 3] = ["DOCKER_TLS_VERIFY", "DOCKER_TLS", "DOCKER_TLS_CERTDIR"];

/// The address of an engine, and the docker context that it came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The address, such as `unix:///var/run/docker.sock`. `None` for the default socket.
    pub host: Option<String>,
    /// The name of the docker context that supplied the engine's address. `None` if no context was
    /// used.
    pub context: Option<String>,
}

/// The environment variables that docker reads.
#[derive(Clone, Debug, Default)]
struct Given {
    /// `DOCKER_HOST`.
    host: Option<String>,
    /// `DOCKER_CONTEXT`.
    context: Option<String>,
    /// `DOCKER_CONFIG`, or `.docker` in the home folder.
    folder: Option<PathBuf>,
}

/// The fields of docker's `config.json` that this module reads.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Config {
    #[serde(default)]
    current_context: String,
}

/// Docker stores the settings of each context in a file `meta.json`. These are the fields that this
/// module reads.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Meta {
    endpoints: Endpoints,
}

#[derive(Deserialize)]
struct Endpoints {
    docker: Docker,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Docker {
    #[serde(default)]
    host: String,
}

impl Endpoint {
    /// Finds the address of the current user's container engine.
    ///
    /// # Errors
    /// Fails if docker's current context does not exist or cannot be used. The error names the
    /// context and suggests a fix.
    pub fn current() -> Result<Endpoint, String> {
        let set = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let own = || std::env::home_dir().map(|home| home.join(".docker"));
        let folder = set("DOCKER_CONFIG").map(PathBuf::from).or_else(own);
        let named =
            of(&Given { host: set("DOCKER_HOST"), context: set("DOCKER_CONTEXT"), folder })?;
        if named.host.is_some() || named.listens() {
            return Ok(named);
        }
        let runtime = set("XDG_RUNTIME_DIR");
        let runtime = runtime.unwrap_or_else(|| format!("/run/user/{}", nix::unistd::geteuid()));
        Ok(podman(&[&runtime, "/run"]).unwrap_or(named))
    }

    /// Whether the socket accepts a connection. Other kinds of addresses are not tried.
    pub(crate) fn listens(&self) -> bool {
        self.socket().is_none_or(|path| UnixStream::connect(path).is_ok())
    }

    /// Whether the address or docker's variables say that the engine demands TLS.
    pub(super) fn expects_tls(&self) -> bool {
        let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        expects_tls(self.address(), TLS_VARIABLES.iter().any(is_set))
    }

    /// The address of the engine.
    pub fn address(&self) -> &str {
        self.host.as_deref().unwrap_or(SOCKET)
    }

    /// The path of the engine's Unix socket. `None` for other kinds of addresses.
    pub fn socket(&self) -> Option<&Path> {
        self.address().strip_prefix("unix://").map(Path::new)
    }
}

fn expects_tls(address: &str, has_tls_variable: bool) -> bool {
    let Some(rest) = address.strip_prefix("tcp://") else { return address.starts_with("https://") };
    has_tls_variable || rest.trim_end_matches('/').ends_with(":2376")
}

/// The first socket of Podman that listens below one of these folders.
fn podman(folders: &[&str]) -> Option<Endpoint> {
    let addresses = folders.iter().map(|folder| format!("unix://{folder}/podman/podman.sock"));
    addresses.map(|host| Endpoint { host: Some(host), context: None }).find(Endpoint::listens)
}

/// Chooses the endpoint with the same precedence as docker: first `DOCKER_HOST`, then
/// `DOCKER_CONTEXT`, then the current context.
fn of(given: &Given) -> Result<Endpoint, String> {
    if given.host.is_some() {
        return Ok(Endpoint { host: given.host.clone(), context: None });
    }
    let folder = given.folder.clone().unwrap_or_default();
    let config = std::fs::read_to_string(folder.join("config.json")).unwrap_or_default();
    // Ignore an unreadable file, as docker does.
    let config: Config = serde_json::from_str(&config).unwrap_or_default();
    let name = given.context.clone().unwrap_or(config.current_context);
    if name.is_empty() || name == DEFAULT {
        return Ok(Endpoint { host: None, context: None });
    }
    let key = hex::encode(Sha256::digest(&name));
    let path = folder.join("contexts/meta").join(&key).join("meta.json");
    let next = "See docker context ls, or set DOCKER_HOST";
    let text = std::fs::read_to_string(&path)
        .map_err(|why| format!("no docker context {name}: {}: {why}. {next}", path.display()))?;
    let meta: Meta = serde_json::from_str(&text)
        .map_err(|why| format!("docker context {name}: {}: {why}. {next}", path.display()))?;
    if folder.join("contexts/tls").join(&key).join("docker").is_dir() {
        return Err(format!(
            "docker context {name} needs TLS certificates, which this tool does not send. Forward \
             the engine's socket with ssh -L, and set DOCKER_HOST to it"
        ));
    }
    let host = Some(meta.endpoints.docker.host).filter(|host| !host.is_empty());
    Ok(Endpoint { host, context: Some(name) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_is_recognised_by_variable_port_or_scheme() {
        assert!(expects_tls("tcp://docker:2375", true));
        assert!(expects_tls("tcp://docker:2376", false));
        assert!(expects_tls("https://docker", false));
        assert!(!expects_tls("tcp://docker:2375", false));
        assert!(!expects_tls(SOCKET, true));
    }

    /// Creates a docker configuration directory, like `~/.docker`. It defines two docker contexts,
    /// `one` and `two`, and selects `one`.
    fn folder() -> tempfile::TempDir {
        let folder = tempfile::tempdir().expect("a folder");
        let at = folder.path();
        // Docker names each folder after the SHA-256 digest of the context name, here `one` and
        // `two`.
        for (key, host) in [
            ("7692c3ad3540bb803c020b3aee66cd8887123234ea0c6e7143c0add73ff431ed", "unix:///1"),
            ("3fc4ccfe745870e2c0d99f71f30ff0656c8dedd41cc1d7d3d376b0dbe685e2f3", "tcp://h:2"),
        ] {
            let meta = at.join("contexts/meta").join(key);
            std::fs::create_dir_all(&meta).expect("a folder");
            let text = format!(
                r#"{{"Name":"x","Metadata":{{}},"Endpoints":{{"docker":{{"Host":"{host}",
                    "SkipTLSVerify":false}}}}}}"#
            );
            std::fs::write(meta.join("meta.json"), text).expect("a file");
        }
        std::fs::write(at.join("config.json"), r#"{"auths":{},"currentContext":"one"}"#)
            .expect("a file");
        folder
    }

    #[test]
    fn endpoint_is_chosen_in_the_order_of_docker() {
        let folder = folder();
        for (host, context, wanted) in [
            (None, None, Some("unix:///1")),
            (None, Some("two"), Some("tcp://h:2")),
            (None, Some("default"), None),
            (Some("unix:///3"), Some("two"), Some("unix:///3")),
        ] {
            let [host, context] = [host, context].map(|one| one.map(str::to_owned));
            let given = Given { host, context, folder: Some(folder.path().to_owned()) };
            let seen = of(&given).expect("an endpoint");
            assert_eq!(seen.host.as_deref(), wanted, "{given:?}");
        }
        let none = of(&Given::default()).expect("an endpoint");
        assert_eq!(none.socket(), Some(Path::new("/var/run/docker.sock")));
    }

    #[test]
    fn a_context_that_cannot_be_used_is_named_with_a_next_step() {
        let folder = folder();
        let at = folder.path();
        let given = |name: &str| Given {
            context: Some(name.to_owned()),
            folder: Some(at.to_owned()),
            host: None,
        };
        let absent = of(&given("three")).expect_err("refused");
        assert!(absent.starts_with("no docker context three: "), "{absent}");
        assert!(absent.ends_with("See docker context ls, or set DOCKER_HOST"), "{absent}");
        let key = "7692c3ad3540bb803c020b3aee66cd8887123234ea0c6e7143c0add73ff431ed";
        std::fs::create_dir_all(at.join("contexts/tls").join(key).join("docker")).expect("made");
        let tls = of(&given("one")).expect_err("refused");
        assert!(tls.contains("needs TLS certificates"), "{tls}");
    }

    #[test]
    fn first_socket_of_podman_that_listens_is_chosen() {
        let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let paths = folders.each_ref().map(|folder| folder.path().to_str().unwrap());
        let listeners = paths.map(|path| {
            std::fs::create_dir(format!("{path}/podman")).unwrap();
            std::os::unix::net::UnixListener::bind(format!("{path}/podman/podman.sock")).unwrap()
        });
        // Each turn closes a listener, and leaves its file.
        for (_listener, path) in listeners.into_iter().zip(paths) {
            assert!(podman(&paths).unwrap().socket().unwrap().starts_with(path));
        }
        assert_eq!(podman(&paths), None);
    }
}
