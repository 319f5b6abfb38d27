//! Serves the web UI assets that `make web` builds and the binary embeds.
//!
//! Files under `assets/` have content-hashed names and are cached by the browser. Every other path
//! is a client-side route and gets `index.html`. The page's links are relative to `<base>`, which
//! is computed from the depth of the request path alone, so the UI works behind a proxy with any
//! path prefix.

use crate::http::{
    body::HttpRejection,
    common_endpoints::run_blocking,
    respond::{self, ResponseOptions},
    routing::RoutedRequest,
};
use crate::security::csrf::TERMINAL_CONTENT_SECURITY_POLICY;
use axum::response::Response;
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http::{HeaderValue, StatusCode, header, request::Parts};
use include_dir::Dir;
use ring::digest::{SHA256, digest};
use std::{collections::BTreeMap, io::Write as _, sync::OnceLock};

/// The `<base>` tag in the built `index.html`, replaced for each request.
const BASE_TAG: &str = r#"<base href="./">"#;
/// Directory of content-hashed, immutable files.
const ASSETS_DIR: &str = "assets/";
/// The terminal's document, if the UI has one, and the paths at which it is served.
const TERMINAL_PAGE: &str = "shell.html";
const TERMINAL_PREFIX: &str = "shell/";
/// `Cache-Control` value for immutable files: one year.
const CACHE_IMMUTABLE: &str = "public, max-age=31536000, immutable";

/// A static file, ready to be served.
#[derive(Debug)]
struct StaticFile {
    content_type: HeaderValue,
    content: Bytes,
    /// The gzipped content, computed on first use.
    gzip: OnceLock<Bytes>,
    etag: String,
}

impl StaticFile {
    fn new(name: &str, content: Bytes) -> StaticFile {
        let content_type = mime_guess::from_path(name).first_or_octet_stream();
        let content_type = if content_type.type_() == mime_guess::mime::TEXT {
            format!("{content_type}; charset=utf-8")
        } else {
            content_type.to_string()
        };
        let hash = digest(&SHA256, &content);
        let etag = hash.as_ref()[..8].iter().map(|it| format!("{it:02x}"));
        StaticFile {
            content_type: HeaderValue::try_from(content_type)
                .unwrap_or(HeaderValue::from_static("application/octet-stream")),
            content,
            gzip: OnceLock::new(),
            // A weak ETag, because it covers both the plain and the gzipped content.
            etag: format!("W/\"{}\"", etag.collect::<String>()),
        }
    }

    /// Returns the gzipped content, if it is smaller than the original.
    fn compressed(&self) -> Option<Bytes> {
        let compress = || {
            let mut compressed = GzEncoder::new(Vec::new(), Compression::best());
            let compressed = compressed
                .write_all(&self.content)
                .and_then(|()| compressed.finish());
            // Writing to memory cannot fail.
            compressed.map_or_else(|_| self.content.clone(), Bytes::from)
        };
        let compressed = self.gzip.get_or_init(compress);
        (compressed.len() < self.content.len()).then(|| compressed.clone())
    }

    fn to_response(&self, parts: &Parts, cache_control: &'static str) -> Response {
        let if_none_match = parts.headers.get(header::IF_NONE_MATCH);
        let is_cached = if_none_match.is_some_and(|it| it.as_bytes() == self.etag.as_bytes());
        let shape = ResponseOptions::from_request(parts);
        let compressed = (shape.accepts_gzip()).then(|| self.compressed()).flatten();
        let mut response = match (is_cached, compressed) {
            (true, _) => respond::empty(StatusCode::NOT_MODIFIED),
            (false, None) => shape.raw_body(self.content_type.clone(), self.content.clone()),
            (false, Some(compressed)) => {
                let mut response = shape.raw_body(self.content_type.clone(), compressed);
                let gzip = HeaderValue::from_static("gzip");
                let headers = response.headers_mut();
                headers.insert(header::CONTENT_ENCODING, gzip);
                response
            }
        };
        let headers = response.headers_mut();
        headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
        headers.insert(
            header::CACHE_CONTROL,
            HeaderValue::from_static(cache_control),
        );
        if let Ok(etag) = HeaderValue::from_str(&self.etag) {
            headers.insert(header::ETAG, etag);
        }
        response
    }
}

/// The embedded web UI of one service.
#[derive(Debug)]
pub struct EmbeddedAssets {
    /// Files by path relative to `web/dist/APP`.
    files: BTreeMap<&'static str, StaticFile>,
    /// The page served for every client-side route.
    index_html: &'static str,
}

impl EmbeddedAssets {
    /// Creates the assets from `include_dir!` of `web/dist/APP` and `include_str!` of its
    /// `index.html`.
    ///
    /// `index.html` is included separately so that the build fails without it, and so that Cargo
    /// embeds the directory again when it changes, as it does whenever an asset gets a new name.
    pub fn new(dist: &'static Dir<'static>, index_html: &'static str) -> EmbeddedAssets {
        let mut files = BTreeMap::new();
        let mut dirs = vec![dist];
        while let Some(dir) = dirs.pop() {
            dirs.extend(dir.dirs());
            for file in dir.files() {
                if let Some(path) = file.path().to_str() {
                    let content = Bytes::from_static(file.contents());
                    files.insert(path, StaticFile::new(path, content));
                }
            }
        }
        EmbeddedAssets { files, index_html }
    }

    /// Handles `/ui/...`.
    pub(super) async fn handle(
        &'static self,
        request: RoutedRequest,
    ) -> Result<Response, HttpRejection> {
        let RoutedRequest { parts, subpath, .. } = request;
        respond::check_method(&parts.method, "GET")?;
        let Some(base) = base_href(parts.uri.path()) else {
            return Ok(respond::redirect("ui/"));
        };
        // The first request for a file compresses it, so run on a blocking thread.
        Ok(run_blocking(move || self.serve_path(&subpath, &base, &parts)).await)
    }

    fn serve_path(&self, path: &str, base: &str, parts: &Parts) -> Response {
        let page = |html: &str| {
            let html = html.replacen(BASE_TAG, &format!(r#"<base href="{base}">"#), 1);
            StaticFile::new("index.html", html.into()).to_response(parts, "no-cache")
        };
        if path.starts_with(TERMINAL_PREFIX)
            && let Some(terminal) = self.files.get(TERMINAL_PAGE)
        {
            let mut response = page(&String::from_utf8_lossy(&terminal.content));
            let policy = HeaderValue::from_static(TERMINAL_CONTENT_SECURITY_POLICY);
            response
                .headers_mut()
                .insert(header::CONTENT_SECURITY_POLICY, policy);
            return response;
        }
        match self.files.get(path) {
            Some(file) if path.starts_with(ASSETS_DIR) => file.to_response(parts, CACHE_IMMUTABLE),
            Some(file) if path != "index.html" => file.to_response(parts, "no-cache"),
            // A missing asset was requested by a page from an older release; it is not a
            // client-side route.
            None if path.starts_with(ASSETS_DIR) => respond::not_found(),
            _ => page(self.index_html),
        }
    }
}

/// Returns the relative URL from `path` back to `/ui/`, or `None` for `/ui` itself.
fn base_href(path: &str) -> Option<String> {
    let (_, subpath) = path.split_once("/ui/")?;
    Some(match subpath.matches('/').count() {
        0 => "./".to_owned(),
        depth => "../".repeat(depth),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn base_href_leads_to_ui_root_from_any_depth() {
        for (path, expected) in [
            ("/ui", None),
            ("/ui/", Some("./")),
            ("/ui/agents", Some("./")),
            ("/ui/agents/", Some("../")),
            ("/master/ui/tasks/F/ui/x", Some("../../../")),
        ] {
            assert_eq!(base_href(path).as_deref(), expected, "{path}");
        }
    }

    #[test]
    fn serves_gzip_and_honors_etag() {
        let file = StaticFile::new("a.js", Bytes::from("x".repeat(1000)));
        let get = |name: &str, value: &str| {
            let request = http::Request::get("/").header(name, value);
            let parts = request.body(()).unwrap().into_parts().0;
            file.to_response(&parts, CACHE_IMMUTABLE)
        };
        let first = get("accept-encoding", "gzip");
        let headers = first.headers();
        assert_eq!(headers[header::CONTENT_ENCODING], "gzip");
        assert_eq!(
            headers[header::CONTENT_TYPE],
            "text/javascript; charset=utf-8"
        );
        let etag = headers[header::ETAG].to_str().unwrap();
        assert_eq!(get("if-none-match", etag).status(), 304);
        let other = get("if-none-match", "\"other\"");
        assert_eq!(other.status(), 200);
        assert_eq!(other.headers()[header::CONTENT_LENGTH], "1000");
    }
}
