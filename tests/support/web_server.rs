//! A web server on loopback whose answer a test can change.

use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};

use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::wait_for;

/// Answers with status 200 at first, and stops when it is dropped.
pub struct WebServer {
    /// Where it listens.
    pub address: SocketAddr,
    page: Arc<Mutex<Page>>,
}

#[derive(Default)]
struct Page {
    status: u16,
    body: String,
    requests: usize,
    is_closed: bool,
}

impl WebServer {
    /// Serves HTTP.
    pub fn plain() -> WebServer {
        WebServer::start(None)
    }

    /// Serves HTTPS with these PEM files.
    pub fn with_tls(certificate: &Path, key: &Path) -> WebServer {
        #[expect(deprecated, reason = "the agent has no other provider")]
        let provider = Arc::new(tokio_rustls::rustls::crypto::ring::default_provider());
        let chain = vec![CertificateDer::from_pem_file(certificate).expect("a certificate")];
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions of TLS")
            .with_no_client_auth()
            .with_single_cert(chain, PrivateKeyDer::from_pem_file(key).expect("a key"));
        WebServer::start(Some(Arc::new(config.expect("a matching key"))))
    }

    fn start(tls: Option<Arc<ServerConfig>>) -> WebServer {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let page = Arc::new(Mutex::new(Page { status: 200, ..Page::default() }));
        let shared = page.clone();
        std::thread::spawn(move || {
            let is_open = |_: &TcpStream| !shared.lock().expect("a lock").is_closed;
            for stream in listener.incoming().map_while(Result::ok).take_while(is_open) {
                // A client may reject the certificate, or leave early.
                drop(match tls.clone().map(ServerConnection::new) {
                    Some(tls) => serve(StreamOwned::new(tls.expect("a session"), stream), &shared),
                    None => serve(stream, &shared),
                });
            }
        });
        WebServer { address, page }
    }

    /// Sets the answer to all further requests.
    pub fn answer(&self, status: u16, body: &str) {
        let mut page = self.page.lock().expect("a lock");
        page.status = status;
        body.clone_into(&mut page.body);
    }

    /// Waits for so many further requests.
    pub fn await_requests(&self, count: usize) {
        let requests = || self.page.lock().expect("a lock").requests;
        let goal = requests() + count;
        wait_for("more requests", || (requests() >= goal).then_some(()));
    }
}

impl Drop for WebServer {
    fn drop(&mut self) {
        self.page.lock().expect("a lock").is_closed = true;
        drop(TcpStream::connect(self.address));
    }
}

fn serve(mut stream: impl Read + Write, page: &Mutex<Page>) -> io::Result<()> {
    for line in BufReader::new(&mut stream).lines() {
        if line?.is_empty() {
            break;
        }
    }
    let mut page = page.lock().expect("a lock");
    page.requests += 1;
    let Page { status, body, .. } = &*page;
    let answer = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(answer.as_bytes())?;
    stream.flush()
}
