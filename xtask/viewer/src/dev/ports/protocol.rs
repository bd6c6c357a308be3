//! Guesses from the number of a port whether a browser can open it. To ask the service would write
//! errors into its log, and would fail while it starts.

/// The usual ports of ssh, mail, DNS, file servers, directories, databases, caches and queues.
const NOT_FOR_BROWSERS: [u16; 36] = [
    21, 22, 23, 25, 53, 110, 111, 139, 143, 389, 445, 465, 587, 636, 873, 993, 995, 1433, 1521,
    1883, 2049, 2181, 3306, 4222, 4369, 5355, 5432, 5672, 6379, 6432, 9042, 9092, 11211, 25672,
    26379, 27017,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::dev) enum Protocol {
    Http,
    Https,
    Other,
}

impl Protocol {
    /// The probable protocol of a service on this port of a node.
    pub(in crate::dev) fn on(port: u16) -> Protocol {
        match port {
            443 | 8443 => Protocol::Https,
            _ if NOT_FOR_BROWSERS.contains(&port) => Protocol::Other,
            _ => Protocol::Http,
        }
    }

    pub(in crate::dev) fn scheme(self) -> &'static str {
        match self {
            Protocol::Http => "http",
            Protocol::Https => "https",
            Protocol::Other => "tcp",
        }
    }

    /// The address of a service behind this port of this machine.
    pub(in crate::dev) fn url(self, local: u16) -> String {
        let path = if self == Protocol::Other { "" } else { "/" };
        format!("{}://127.0.0.1:{local}{path}", self.scheme())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn database_gets_no_link_for_a_browser() {
        let urls = [80, 443, 6379].map(|port| Protocol::on(port).url(7));
        assert_eq!(urls, ["http://127.0.0.1:7/", "https://127.0.0.1:7/", "tcp://127.0.0.1:7"]);
    }
}
