//! Address of a node's HTTP API.

use std::{fmt, net::IpAddr, str::FromStr};

use http::uri::{Authority, PathAndQuery, Scheme};

/// Address of one node: `http://host:port` or `https://host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    scheme: Scheme,
    authority: Authority,
}

/// Error for text that is not an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EndpointError {
    /// The text is not a URL with host and port.
    #[error("`{0}` is not an endpoint; write http://HOST:PORT, https://HOST:PORT or HOST:PORT")]
    Malformed(String),
    /// The scheme is neither `http` nor `https`.
    #[error("`{0}`: only http:// and https:// endpoints are supported")]
    Scheme(String),
    /// The URL has a path.
    #[error("`{0}`: an endpoint has no path; write http://HOST:PORT")]
    Path(String),
    /// The client has TLS settings, and the URL leads to another machine without TLS.
    #[error(
        "`{0}` is not encrypted, although the client has TLS settings; write https://, or remove the settings"
    )]
    Plaintext(String),
}

impl Endpoint {
    /// Reads the endpoint of a client. With TLS settings, `HOST:PORT` means `https://`, and `http://` must be local.
    ///
    /// # Errors
    /// If the text is no such endpoint.
    pub fn of_client(text: &str, has_tls: bool) -> Result<Endpoint, EndpointError> {
        let endpoint: Endpoint = text.parse()?;
        let host = endpoint.authority.host().trim_matches(['[', ']']);
        let is_local = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
        match has_tls && !endpoint.is_https() {
            true if !text.contains("://") => Ok(Endpoint { scheme: Scheme::HTTPS, ..endpoint }),
            true if !is_local => Err(EndpointError::Plaintext(endpoint.to_string())),
            _ => Ok(endpoint),
        }
    }

    /// Whether the endpoint uses TLS.
    pub fn is_https(&self) -> bool {
        self.scheme == Scheme::HTTPS
    }

    /// `host:port`, which identifies the server for either scheme.
    pub fn authority(&self) -> &str {
        self.authority.as_str()
    }

    /// The URI of a request. `path` is percent-encoded and begins with a slash.
    pub fn uri(&self, path: &str) -> Result<http::Uri, http::Error> {
        http::Uri::builder()
            .scheme(self.scheme.clone())
            .authority(self.authority.clone())
            .path_and_query(PathAndQuery::try_from(path)?)
            .build()
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme, self.authority)
    }
}

impl FromStr for Endpoint {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Endpoint, EndpointError> {
        let text = text.trim();
        if let Some((_, host)) = text.rsplit_once('@') {
            // The part before the host may have a password.
            return Err(EndpointError::Malformed(format!("***@{host}")));
        }
        let malformed = || EndpointError::Malformed(text.to_owned());
        let (scheme, rest) = match text.split_once("://") {
            Some(("http", rest)) => (Scheme::HTTP, rest),
            Some(("https", rest)) => (Scheme::HTTPS, rest),
            Some(_) => return Err(EndpointError::Scheme(text.to_owned())),
            None => (Scheme::HTTP, text),
        };
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        if rest.contains(['/', '?', '#']) {
            return Err(EndpointError::Path(text.to_owned()));
        }
        let authority: Authority = rest.parse().map_err(|_| malformed())?;
        if authority.host().is_empty() || authority.port_u16().is_none() {
            return Err(malformed());
        }
        Ok(Endpoint { scheme, authority })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_with_tls_settings_sends_nothing_in_clear_to_another_machine() {
        let url =
            |text, has_tls| Endpoint::of_client(text, has_tls).ok().map(|endpoint| endpoint.to_string());
        assert_eq!(url("db:7", true).as_deref(), Some("https://db:7"));
        assert_eq!(url("db:7", false).as_deref(), Some("http://db:7"));
        assert_eq!(url("http://db:7", true), None);
        assert_eq!(url("http://[::1]:7", true).as_deref(), Some("http://[::1]:7"));
    }

    #[test]
    fn accepts_urls_and_host_ports() {
        for text in ["http://127.0.0.1:7400", "127.0.0.1:7400", " http://127.0.0.1:7400/ "] {
            let endpoint: Endpoint = text.parse().expect(text);
            assert_eq!(endpoint.to_string(), "http://127.0.0.1:7400");
        }
        let secure: Endpoint = "https://127.0.0.1:7400".parse().expect("valid");
        assert!(secure.is_https() && secure.to_string() == "https://127.0.0.1:7400");
        assert_eq!("http://[::1]:7".parse::<Endpoint>().expect("IPv6").to_string(), "http://[::1]:7");
    }

    #[test]
    fn refuses_what_it_cannot_reach() {
        for text in ["", "http://", "localhost", "ftp://h:1", "http://h:1/v1", "http://u@h:1", "h:99999"] {
            assert!(text.parse::<Endpoint>().is_err(), "{text}");
        }
    }

    #[test]
    fn dot_segments_reach_the_server_untouched() {
        let endpoint: Endpoint = "h:1".parse().expect("valid");
        let uri = endpoint.uri("/v1/keyspaces/default/keys/..").expect("valid");
        assert_eq!(uri.path(), "/v1/keyspaces/default/keys/..");
    }
}
