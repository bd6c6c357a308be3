//! The field `headers` of a probe.

use ureq::http::header::{CONTENT_LENGTH, HOST, TRANSFER_ENCODING};
use ureq::http::uri::Authority;
use ureq::http::{HeaderMap, HeaderName, HeaderValue, Uri};

use crate::kind::fields::Reader;
use crate::shared::http::route::origin;
use quorate_base::ident::shown_up_to;

const FIELD: &str = "headers";
/// How many characters of a wrong name a message shows.
const NAME_MAX: usize = 40;

/// The headers for the server in `url`. No other server gets them, because they may be secret.
#[derive(Clone, Default)]
pub(super) struct RequestHeaders {
    pub(super) all: HeaderMap,
    /// The value of `Host`.
    site: Option<Authority>,
}

impl RequestHeaders {
    /// No mistake quotes a value.
    pub(super) fn read(reader: &mut Reader<'_>) -> Self {
        let mut headers = RequestHeaders::default();
        for (name, value) in reader.map(FIELD) {
            if let Err((problem, help)) = headers.add(name.trim(), value.trim()) {
                let message = format!("the header `{}` {problem}", shown_up_to(&name, NAME_MAX));
                reader.refuse(FIELD, message, help);
            }
        }
        headers
    }

    fn add(&mut self, name: &str, value: &str) -> Result<(), (&'static str, &'static str)> {
        let Ok(name) = HeaderName::try_from(name) else {
            return Err(("has an invalid name", "use letters, digits and `-`, as in `X-Token`"));
        };
        let Ok(encoded) = HeaderValue::try_from(value) else {
            return Err(("has a line break or a control character", "write its value on one line"));
        };
        if name == CONTENT_LENGTH || name == TRANSFER_ENCODING {
            return Err(("describes a body, but a probe sends none", "remove it"));
        }
        if name == HOST {
            let Ok(site) = Authority::try_from(value) else {
                return Err(("is not a server's name", "write it without a scheme and a path"));
            };
            self.site = Some(site);
        }

        match self.all.insert(name, encoded) {
            Some(_) => Err(("is given twice", "keep one; the case of a name does not matter")),
            None => Ok(()),
        }
    }

    /// The name in `Host`, without a port.
    pub(super) fn site_name(&self) -> Option<&str> {
        self.site.as_ref().map(Authority::host)
    }

    /// The values that an answer must not give away.
    pub(super) fn private_values(&self) -> impl Iterator<Item = &str> {
        let others = self.all.iter().filter(|(name, _)| **name != HOST);
        others.filter_map(|(_, value)| value.to_str().ok())
    }

    /// A server writes the name from `Host` into its redirects to itself. That name may lead to a
    /// load balancer, so this returns the same page on the server of `first`.
    pub(super) fn on_own_server(&self, first: &Uri, target: &Uri) -> Option<Uri> {
        let site = self.site.as_ref()?;
        let (scheme, host, port) = origin(target)?;
        let (own_scheme, _, own_port) = origin(first)?;
        let is_own_port = port == own_port || target.port_u16() == site.port_u16();
        if scheme != own_scheme || !host.eq_ignore_ascii_case(site.host()) || !is_own_port {
            return None;
        }

        let mut parts = target.clone().into_parts();
        parts.authority = first.authority().cloned();
        Uri::from_parts(parts).ok()
    }
}
