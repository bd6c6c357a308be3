//! Lists the members over HTTP at etcd's peer port. This request works without a leader. In etcd
//! 3.6 and later, it is the only client request that the peer port answers.

use std::time::Duration;

use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::HOST;
use hyper::rt::{Read, Write};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use crate::address::{PEER_PORT, Url};
use crate::etcd_store::Access;
use crate::member_id::parse_id;
use crate::runtime::tls::handshake;
use crate::topology::Member;
use quorate_base::task;

const PATH: &str = "/members";
const CLUSTER: &str = "x-etcd-cluster-id";
/// The size limit for a response, in bytes.
const BODY_MAX: usize = 1 << 20;

/// A member in etcd's JSON response.
#[derive(Deserialize)]
struct Listed {
    id: u64,
    #[serde(default)]
    name: String,
    #[serde(default, rename = "peerURLs")]
    peer: Option<Vec<String>>,
    #[serde(default, rename = "clientURLs")]
    client: Option<Vec<String>>,
    #[serde(default, rename = "isLearner")]
    learner: bool,
}

impl From<Listed> for Member {
    fn from(one: Listed) -> Self {
        let (peer, client) = (one.peer.unwrap_or_default(), one.client.unwrap_or_default());
        Member { id: one.id, name: one.name, peer, client, learner: one.learner, status: None }
    }
}

/// Returns the cluster ID and the members, or `None` if etcd does not answer within `limit`.
pub(crate) async fn members(
    url: &str,
    access: &Access,
    limit: Duration,
) -> Option<(u64, Vec<Member>)> {
    timeout(limit, ask(url, access)).await.ok()?
}

async fn ask(url: &str, access: &Access) -> Option<(u64, Vec<Member>)> {
    if let Some(socket) = url.strip_prefix("unix://") {
        return listed(UnixStream::connect(socket).await.ok()?, "localhost").await;
    }
    let url = Url::parse("", url, PEER_PORT).ok()?;
    let stream = TcpStream::connect((url.host.as_str(), url.port)).await.ok()?;
    match url.tls {
        true => listed(handshake::open(stream, &url, access).await?, &url.host).await,
        false => listed(stream, &url.host).await,
    }
}

async fn listed<S>(stream: S, host: &str) -> Option<(u64, Vec<Member>)>
where
    S: Send + Unpin + 'static,
    TokioIo<S>: Read + Write,
{
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.ok()?;
    // This task drives the HTTP connection. It ends after the response, or when `sender` is
    // dropped.
    task::spawn(async { drop(connection.await) });
    let request = Request::get(PATH).header(HOST, host).body(Empty::<Bytes>::new()).ok()?;
    let answer = sender.send_request(request).await.ok()?;
    if answer.status() != StatusCode::OK {
        return None;
    }
    let cluster = parse_id(answer.headers().get(CLUSTER)?.to_str().ok()?)?;
    let body = Limited::new(answer.into_body(), BODY_MAX).collect().await.ok()?.to_bytes();
    let members: Vec<Listed> = serde_json::from_slice(&body).ok()?;
    Some((cluster, members.into_iter().map(Member::from).collect()))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(120);

    /// Starts a server that responds to one request with `answer`.
    async fn serve(answer: String) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 1024];
            let read = stream.read(&mut request).await.unwrap();
            assert!(request[..read].starts_with(b"GET /members HTTP/1.1\r\n"));
            stream.write_all(answer.as_bytes()).await.unwrap();
        });
        url
    }

    fn answer(status: &str, body: &str) -> String {
        format!(
            "HTTP/1.1 {status}\r\nX-Etcd-Cluster-Id: 8c2ff40632fd55ca\r\nContent-Length: {}\r\n\
             \r\n{body}",
            body.len()
        )
    }

    #[tokio::test]
    async fn member_list_of_etcd_is_parsed() {
        let body = r#"[{"id":10222384109385389324,"peerURLs":["http://10.0.0.1:2380"],
            "name":"h1-9f3c1234","clientURLs":["http://10.0.0.1:2379"]},
            {"id":7,"peerURLs":["http://10.0.0.2:2380"],"isLearner":true}]"#;
        let url = serve(answer("200 OK", body)).await;
        let (cluster, members) = members(&url, &Access::default(), LIMIT).await.unwrap();
        assert_eq!(cluster, 0x8c2f_f406_32fd_55ca);
        let seen: Vec<_> = members.iter().map(|one| (one.name.as_str(), one.learner)).collect();
        assert_eq!(seen, [("h1-9f3c1234", false), ("", true)]);
        assert_eq!(members[0].id, 10_222_384_109_385_389_324);
        assert_eq!(members[0].client, ["http://10.0.0.1:2379"]);
    }

    #[tokio::test]
    async fn invalid_answer_gives_no_members() {
        for wrong in [answer("404 Not Found", "[]"), answer("200 OK", "{"), "x\r\n\r\n".into()] {
            let url = serve(wrong.clone()).await;
            assert!(members(&url, &Access::default(), LIMIT).await.is_none(), "{wrong}");
        }
    }
}
