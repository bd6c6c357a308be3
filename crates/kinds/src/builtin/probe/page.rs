//! One request of a probe with `url`, and the judgement of its answer. All functions block.

use std::io::Read;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;

use ureq::http::{Response, Uri};
use ureq::{Agent, Body, Error, Proxy};

use super::headers::RequestHeaders;
use super::proxy;
use super::target::Unready;
use super::trust::{self, TrustedCertificates};
use crate::kind::fields::Reader;
use crate::shared::http::download::parse_url;
use crate::shared::http::request::{Hop, explain};
use crate::shared::http::route::{mention, origin};
use crate::shared::http::tls_failure::{self, Trust};
use quorate_base::ident::shown_up_to;
use quorate_base::secrets;
use quorate_machine::os_error::reason;

/// How much of an answer is read.
const BODY_BYTES_MAX: u64 = 1 << 20;
/// How many characters of an answer an error shows.
const EXCERPT_MAX: usize = 200;
/// How much is read for that. A secret must be whole to be recognised.
const START_BYTES_MAX: usize = 8192;
/// A shorter value in a query is no secret, and to hide it would garble the answer.
const TOKEN_BYTES_MIN: usize = 6;

const INCOMPLETE: &str = "its answer stalls or breaks off; for an endless answer, set `contains`";
const OTHER_TEXT: &str = "its answer lacks the text in `contains`";

type ChooseProxy = dyn Fn(&Uri, Duration) -> Option<Proxy> + Send + Sync;

/// The attempts of one wait share a client, because reading the certificates takes time.
#[derive(Clone)]
pub(super) struct HttpClient {
    authorities: Arc<LazyLock<Arc<TrustedCertificates>>>,
    choose_proxy: Arc<ChooseProxy>,
}

impl HttpClient {
    pub(super) fn new() -> Self {
        HttpClient {
            authorities: Arc::new(LazyLock::new(TrustedCertificates::of_host)),
            choose_proxy: Arc::new(proxy::choose),
        }
    }
}

#[derive(Clone)]
pub(super) struct Page {
    pub(super) url: Uri,
    /// Empty for any status of success.
    statuses: Vec<u16>,
    headers: RequestHeaders,
    contains: Option<String>,
    certificate: Option<PathBuf>,
    /// A backend that sends its headers and then hangs is not healthy.
    needs_whole_answer: bool,
}

impl Page {
    /// `None` after a mistake.
    pub(super) fn read(url: &str, reader: &mut Reader<'_>) -> Option<Page> {
        let words = reader.text("status").unwrap_or_default().split([',', ' ']);
        let status = |word: &str| word.parse().ok().filter(|status| (200..600).contains(status));
        let statuses: Option<Vec<u16>> =
            words.filter(|word| !word.is_empty()).map(status).collect();
        if statuses.is_none() {
            let message = "`status` is not a status of HTTP".to_owned();
            reader.refuse("status", message, "write `200`, or several such as `200 401`");
        }

        let url = parse_url(url);
        if url.is_none() {
            let message = "`url` is not an HTTP or HTTPS URL".to_owned();
            reader.refuse("url", message, "write `http://HOST:PORT/PATH`");
        }
        let certificate = reader.absolute("certificate");
        let contains = reader.owned("contains");
        let needs_whole_answer = reader.has("every");
        let headers = RequestHeaders::read(reader);
        Some(Page {
            url: url?,
            statuses: statuses?,
            headers,
            contains,
            certificate,
            needs_whole_answer,
        })
    }

    /// Before each step that can hang, `if_stalled` gets the reason to report if time runs out.
    pub(super) fn fetch(
        &self,
        client: &HttpClient,
        limit: Duration,
        if_stalled: &mpsc::Sender<Unready>,
    ) -> Result<(), Unready> {
        let trusted = match &self.certificate {
            // The file is read each time, because it may have been renewed.
            Some(path) => TrustedCertificates::of_file(path)
                .map_err(|text| Unready::Request { text, shows_absence: false })?,
            None => LazyLock::force(&client.authorities).clone(),
        };
        let mut visit = Visit {
            page: self,
            agent: trust::client(trusted, &self.url, self.headers.site_name()),
            hop: Hop::first(&self.url),
            proxy_name: None,
            limit,
            if_stalled,
        };

        loop {
            let response = visit.ask((client.choose_proxy)(&visit.hop.url, limit / 4))?;
            let status = response.status();
            if self.accepts(status.as_u16()) || !status.is_redirection() {
                return visit.judge(response);
            }

            if let Err(error) = visit.hop.follow(&self.url, &response) {
                return Err(visit.failure(&explain(&error, self.trust()), false));
            }
            if let Some(url) = self.headers.on_own_server(&self.url, &visit.hop.url) {
                visit.hop.url = url;
            }
            visit.if_it_stalls("it does not answer", false);
        }
    }

    fn accepts(&self, status: u16) -> bool {
        self.statuses.contains(&status) || (self.statuses.is_empty() && status < 300)
    }

    fn trust(&self) -> Trust<'_> {
        self.certificate.as_deref().map_or(Trust::Probe, Trust::File)
    }

    /// The start of an answer on one line, after a colon. Error pages often repeat the request.
    fn excerpt(&self, answer: &[u8]) -> String {
        let mut text = secrets::hide(&String::from_utf8_lossy(answer)).into_owned();
        let pairs = self.url.query().unwrap_or_default().split('&');
        let values = pairs.map(|pair| pair.split_once('=').map_or(pair, |(_, value)| value));
        let of_headers = self.headers.private_values().flat_map(str::split_whitespace);
        let parts = values.chain([self.url.path()]).chain(of_headers);
        for part in parts.filter(|part| part.len() >= TOKEN_BYTES_MIN) {
            let decoded = percent_encoding::percent_decode_str(part).decode_utf8_lossy();
            text = text.replace(part, "…").replace(&*decoded, "…");
        }

        let line = Vec::from_iter(text.split_whitespace()).join(" ");
        if line.is_empty() { line } else { format!(": {}", shown_up_to(&line, EXCERPT_MAX)) }
    }
}

/// One attempt to get a page.
struct Visit<'a> {
    page: &'a Page,
    agent: Agent,
    hop: Hop,
    /// Set if the last answer has come through a proxy.
    proxy_name: Option<String>,
    limit: Duration,
    if_stalled: &'a mpsc::Sender<Unready>,
}

impl Visit<'_> {
    /// Sends the current request. If the proxy fails, the server may still answer without it.
    fn ask(&mut self, proxy: Option<Proxy>) -> Result<Response<Body>, Unready> {
        self.proxy_name = None;
        let Some(proxy) = proxy else {
            return self.send(None).map_err(|error| self.unanswered(&error));
        };

        let name = mention(&proxy);
        let through = format!("through {name}");
        let fix = "check the proxy, or `no_proxy`";
        self.if_it_stalls(&format!("it does not answer {through}; {fix}"), false);
        let error = match self.send(Some(proxy)) {
            Ok(response) => {
                self.proxy_name = Some(name);
                return Ok(response);
            }
            Err(error) => error,
        };
        if proxy::finds_no_server(&error) {
            let problem = format!("{name} cannot reach it; check `no_proxy`");
            return Err(self.failure(&problem, self.hop.redirects.is_empty()));
        }
        if !proxy::has_failed(&error) {
            let problem = format!("{through}, {}", explain(&error, self.page.trust()));
            return Err(self.failure(&problem, false));
        }

        // A firewall may be all that keeps this host from the server, so that proves no absence.
        let unknown = format!("{name} does not work, and there is no answer without it; {fix}");
        self.if_it_stalls(&unknown, false);
        self.send(None).map_err(|error| match tls_failure::inside(&error) {
            Some(_) => self.unanswered(&error),
            None => self.failure(&unknown, false),
        })
    }

    fn send(&self, mut proxy: Option<Proxy>) -> Result<Response<Body>, Error> {
        let mut request = self.agent.get(&self.hop.url);
        if self.is_at_own_server() {
            for (name, value) in &self.page.headers.all {
                request = request.header(name, value);
            }
            if self.page.headers.site_name().is_some() {
                proxy = proxy.as_ref().map(proxy::as_tunnel).transpose()?;
            }
        }

        let mut config = request.config().timeout_global(Some(self.limit));
        if proxy.is_some() {
            // The other half is for a request without the proxy.
            config = config.timeout_connect(Some(self.limit / 2));
        }
        config.proxy(proxy).build().call()
    }

    fn is_at_own_server(&self) -> bool {
        origin(&self.hop.url) == origin(&self.page.url)
    }

    /// A server that redirects, or that has a bad certificate, still runs.
    fn unanswered(&self, error: &Error) -> Unready {
        let shows_absence = self.hop.redirects.is_empty() && tls_failure::inside(error).is_none();
        self.failure(&explain(error, self.page.trust()), shows_absence)
    }

    fn failure(&self, problem: &str, shows_absence: bool) -> Unready {
        let mut text = self.hop.locate(problem);
        if let Some(status) = self.hop.redirects.first()
            && !self.is_at_own_server()
        {
            text += &format!("; to accept the redirect itself, set `status: {status}`");
        }
        Unready::Request { text, shows_absence }
    }

    fn if_it_stalls(&self, problem: &str, shows_absence: bool) {
        drop(self.if_stalled.send(self.failure(problem, shows_absence)));
    }

    fn judge(&self, response: Response<Body>) -> Result<(), Unready> {
        let status = response.status().as_u16();
        // An answer may be a stream that never ends.
        let mut body = response.into_body().into_reader().take(BODY_BYTES_MAX);
        if !self.page.accepts(status) {
            return Err(self.wrong_status(status, body));
        }
        if let Some(text) = &self.page.contains {
            return self.find(text, body);
        }

        self.if_it_stalls(INCOMPLETE, false);
        if self.page.needs_whole_answer && std::io::copy(&mut body, &mut std::io::sink()).is_err() {
            return Err(self.failure(INCOMPLETE, false));
        }
        Ok(())
    }

    fn wrong_status(&self, status: u16, body: impl Read) -> Unready {
        let server = match &self.proxy_name {
            Some(name) => format!("the server or {name}"),
            None => "the server".to_owned(),
        };
        let problem = format!("{server} answered with status {status}");
        let is_refusal_of_proxy = self.proxy_name.is_some() && matches!(status, 403 | 407);

        // The status is the failure, even if the rest of the answer breaks off.
        self.if_it_stalls(&problem, !is_refusal_of_proxy);
        let mut start = Vec::new();
        drop(body.take(START_BYTES_MAX as u64).read_to_end(&mut start));
        self.failure(&(problem + &self.page.excerpt(&start)), !is_refusal_of_proxy)
    }

    fn find(&self, text: &str, mut body: std::io::Take<impl Read>) -> Result<(), Unready> {
        self.if_it_stalls(OTHER_TEXT, true);
        let mut start = Vec::new();
        let mut window = Vec::new();
        let mut piece = [0; 8192];
        while memchr::memmem::find(&window, text.as_bytes()).is_none() {
            window.drain(..window.len().saturating_sub(text.len()));
            if body.limit() == 0 {
                let problem =
                    "the first MiB of its answer lacks the text in `contains`; use a shorter page";
                return Err(self.failure(problem, true));
            }

            let count = body.read(&mut piece).map_err(|why| self.failure(&reason(&why), true))?;
            if count == 0 {
                let problem = format!("{OTHER_TEXT}{}", self.page.excerpt(&start));
                return Err(self.failure(&problem, true));
            }
            window.extend_from_slice(&piece[..count]);
            if start.len() < START_BYTES_MAX {
                start.extend_from_slice(&piece[..count]);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
