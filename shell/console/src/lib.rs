//! The console's static files, and the responses that serve them below `/ui`. The files hold no data, so they need no
//! login: the pages get everything from the public HTTP API. See `docs/reference/console.md`.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};

/// A file of the folder `ui/`, or of the manual.
struct StaticFile {
    /// Path in URLs.
    path: &'static str,
    media_type: &'static str,
    hash: u64,
    content: &'static [u8],
}

static FILES: &[StaticFile] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// Path of the console. It serves [`INDEX`].
const ROOT: &str = "/ui/";
const INDEX: &str = "/ui/index.html";
const PLAIN_TEXT: &str = "text/plain; charset=utf-8";

/// Headers of every response. The pages show users' text, so they may run no inline code and reach no other origin.
const HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("cross-origin-resource-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    // With `no-referrer`, a browser may send `Origin: null` with writes, which a node rejects.
    ("referrer-policy", "same-origin"),
    // Browsers revalidate each file, so that an upgrade takes effect with the next load.
    ("cache-control", "no-cache"),
];

/// The response of a node to a request for `/ui`, for a path below it, or to a browser's request for `/`. `None` for
/// all other requests.
pub fn respond(method: &Method, path: &str, headers: &HeaderMap) -> Option<Response<Bytes>> {
    serve(method, path, headers, false)
}

/// Like [`respond`], but the first page tells its scripts that the lab's routes exist.
pub fn respond_in_lab(method: &Method, path: &str, headers: &HeaderMap) -> Option<Response<Bytes>> {
    serve(method, path, headers, true)
}

fn serve(method: &Method, path: &str, headers: &HeaderMap, is_lab: bool) -> Option<Response<Bytes>> {
    let is_entrance = path == "/ui" || (path == "/" && mentions(headers, header::ACCEPT, "text/html"));
    if !is_entrance && !path.starts_with(ROOT) {
        return None;
    }
    let response = HEADERS.iter().fold(Response::builder(), |all, (name, value)| all.header(*name, *value));
    let text = |text: &'static str| Bytes::from_static(text.as_bytes());
    let path = if path == ROOT { INDEX } else { path };
    let response = if method != Method::GET && method != Method::HEAD {
        response
            .status(StatusCode::METHOD_NOT_ALLOWED)
            .header(header::ALLOW, "GET, HEAD")
            .header(header::CONTENT_TYPE, PLAIN_TEXT)
            .body(text("The console's files can only be read.\n"))
    } else if is_entrance {
        response.status(StatusCode::FOUND).header(header::LOCATION, ROOT).body(Bytes::new())
    } else if let Some(file) = FILES.iter().find(|file| file.path == path) {
        let is_marked = is_lab && path == INDEX;
        let tag = format!("\"{:016x}{}\"", file.hash, if is_marked { "-lab" } else { "" });
        let response = response.header(header::ETAG, &tag);
        if mentions(headers, header::IF_NONE_MATCH, &tag) {
            response.status(StatusCode::NOT_MODIFIED).body(Bytes::new())
        } else {
            let content = if is_marked { marked_as_lab(file) } else { Bytes::from_static(file.content) };
            response.header(header::CONTENT_TYPE, file.media_type).body(content)
        }
    } else {
        response
            .status(StatusCode::NOT_FOUND)
            .header(header::CONTENT_TYPE, PLAIN_TEXT)
            .body(text("The console has no such file. Open /ui/.\n"))
    };
    Some(response.expect("no header contains text of the request"))
}

fn marked_as_lab(index: &StaticFile) -> Bytes {
    String::from_utf8_lossy(index.content).replacen("<html", "<html data-lab", 1).into()
}

fn mentions(headers: &HeaderMap, name: HeaderName, part: &str) -> bool {
    let has_part = |value: &HeaderValue| value.to_str().is_ok_and(|text| text.contains(part));
    headers.get_all(name).iter().any(has_part)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(path: &str, headers: &[(HeaderName, &str)]) -> Option<u16> {
        let headers = headers.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect();
        respond(&Method::GET, path, &headers).map(|response| response.status().as_u16())
    }

    #[test]
    fn only_embedded_files_are_served() {
        assert!(FILES.iter().all(|file| status(file.path, &[]) == Some(200)));
        for path in ["/ui/../Cargo.toml", "/ui/%2e%2e/build.rs", "/ui/lib", "/ui//index.html"] {
            assert_eq!(status(path, &[]), Some(404), "{path}");
        }
        assert_eq!([status("/", &[]), status("/uix", &[]), status("/v1/status", &[])], [None; 3]);
        assert_eq!([status("/", &[(header::ACCEPT, "text/html,*/*")]), status("/ui", &[])], [Some(302); 2]);
        assert_eq!(respond(&Method::PUT, ROOT, &HeaderMap::new()).unwrap().status(), 405);
    }

    #[test]
    fn the_manual_has_the_clients_and_links_only_to_served_files() {
        for path in ["docs/SUMMARY.html", "README.html", "CHANGELOG.html", "clients/python/README.html"] {
            assert_eq!(status(&format!("{ROOT}{path}"), &[]), Some(200), "{path}");
        }
        assert_eq!(status("/ui/CONTRIBUTING.html", &[]), Some(404));
        for page in FILES.iter().filter(|file| file.media_type.starts_with("text/html")) {
            let html = String::from_utf8_lossy(page.content);
            let links = html.split("<a href=\"").skip(1).filter_map(|rest| rest.split(['"', '#']).next());
            for link in links.filter(|link| link.ends_with(".html") && !link.contains("://")) {
                let folder = std::path::Path::new(page.path).ancestors().nth(link.matches("../").count() + 1);
                let path = folder.unwrap().join(link.trim_start_matches("../").trim_start_matches("./"));
                assert_eq!(status(path.to_str().unwrap(), &[]), Some(200), "{}: {link}", page.path);
            }
        }
    }

    #[test]
    fn the_first_page_of_the_lab_has_its_own_content_and_tag() {
        let node = respond(&Method::GET, ROOT, &HeaderMap::new()).unwrap();
        let lab = respond_in_lab(&Method::GET, ROOT, &HeaderMap::new()).unwrap();
        assert_ne!(node.body(), lab.body());
        let revalidated = |cached: &Response<Bytes>| {
            status(ROOT, &[(header::IF_NONE_MATCH, cached.headers()[header::ETAG].to_str().unwrap())])
        };
        assert_eq!([revalidated(&node), revalidated(&lab)], [Some(304), Some(200)]);
    }
}
