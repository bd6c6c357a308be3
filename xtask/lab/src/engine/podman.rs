//! Translates the answers in which Podman differs from Docker's API.

use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use bollard::errors::Error;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Answer, EngineError};
use crate::http::{self, Response};

/// Podman has this name among the components of its version.
pub(super) const COMPONENT: &str = "Podman Engine";

/// The cgroup controllers that Podman can use. Only its own API tells them: in Docker's API, it
/// claims limits that it cannot set.
pub(super) async fn controllers(socket: &Path, limit: Duration) -> Answer<Vec<String>> {
    let socket = socket.to_owned();
    let ask = move || {
        let mut connection = UnixStream::connect(socket)?;
        connection.set_read_timeout(Some(limit))?;
        http::send(&mut connection, "GET /v4.0.0/libpod/info", &["Host: podman"], "")?;

        let response = Response::read(connection)?;
        let status = response.status();
        let info: Value = serde_json::from_reader(response.body)?;
        anyhow::ensure!(status == Some(200), "{}", info["message"]);

        let names = info["host"]["cgroupControllers"].as_array().into_iter().flatten();
        Ok(names.filter_map(Value::as_str).map(str::to_owned).collect())
    };
    let answer = tokio::task::spawn_blocking(ask).await.unwrap_or_else(|why| Err(why.into()));
    answer.map_err(|why| EngineError::other(format!("cannot ask Podman for its cgroups: {why}")))
}

/// Reads a list of containers, or the details of one, although it has a state that only Podman
/// knows.
pub(super) fn with_docker_states<T: DeserializeOwned>(
    answer: Result<T, Error>,
) -> Result<T, Error> {
    let Err(Error::JsonDataError { contents, .. }) = &answer else { return answer };
    let mut value: Value = serde_json::from_str(contents)?;
    let states: Vec<&mut Value> = match &mut value {
        Value::Array(list) => list.iter_mut().filter_map(|item| item.get_mut("State")).collect(),
        details => Vec::from_iter(details.pointer_mut("/State/Status")),
    };
    for state in states {
        *state = match state.as_str() {
            Some("configured" | "initialized") => "created".into(),
            Some("unknown") => Value::Null,
            _ => continue,
        };
    }
    Ok(serde_json::from_value(value)?)
}

#[cfg(test)]
mod tests {
    use bollard::models::{ContainerInspectResponse, ContainerSummary};

    use super::*;

    fn read<T: DeserializeOwned + std::fmt::Debug>(contents: &str) -> T {
        let message = serde_json::from_str::<T>(contents).unwrap_err().to_string();
        let failure = Error::JsonDataError { message, contents: contents.into(), column: 0 };
        with_docker_states(Err(failure)).unwrap()
    }

    #[test]
    fn initialized_container_counts_as_created() {
        let list: Vec<ContainerSummary> =
            read(r#"[{"State": "initialized"}, {"State": "running"}]"#);
        let states = Vec::from_iter(list.iter().map(|item| item.state.unwrap().to_string()));
        assert_eq!(states, ["created", "running"]);
        let details: ContainerInspectResponse = read(r#"{"State": {"Status": "initialized"}}"#);
        assert_eq!(details.state.unwrap().status.unwrap().to_string(), "created");
    }
}
