//! Pages as a binary carries them: what `make web` has built, embedded.
//!
//! Files below `assets/` have names that change with their content, and stay with the browser. Every other path
//! is a place in the interface, and gets its page; which place it is, the page sees for itself. Its links are
//! relative to `<base>`, which is written here from the depth of the path alone: so the interface works
//! behind any proxy, whatever that puts in front of its paths.

use crate::{
    body::Refusal,
    respond::{self, Shape},
    routing::Request,
    common_endpoints::disk,
};
use axum::response::Response;
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http::{HeaderValue, StatusCode, header, request::Parts};
use include_dir::Dir;
use ring::digest::{SHA256, digest};
use std::{collections::BTreeMap, io::Write as _, sync::OnceLock};

/// Written into the page when it is built.
const BASE: &str = r#"<base href="./">"#;
/// Files that never change under their names.
const ASSETS: &str = "assets/";
/// What browsers may keep those for: a year.
const FOR_EVER: &str = "public, max-age=31536000, immutable";

/// A file as it is sent.
#[derive(Debug)]
struct File {
    kind: HeaderValue,
    plain: Bytes,
    /// The same compressed, once somebody has asked for it.
    gzip: OnceLock<Bytes>,
    tag: String,
}

impl File {
    fn new(name: &str, content: Bytes) -> File {
        let kind = mime_guess::from_path(name).first_or_octet_stream();
        let kind = match kind.type_() == mime_guess::mime::TEXT {
            true => format!("{kind}; charset=utf-8"),
            false => kind.to_string(),
        };
        let hash = digest(&SHA256, &content);
        let tag = hash.as_ref()[..8].iter().map(|it| format!("{it:02x}"));
        File {
            kind: HeaderValue::try_from(kind)
                .unwrap_or(HeaderValue::from_static("application/octet-stream")),
            plain: content,
            gzip: OnceLock::new(),
            // Weak: it stands for both forms.
            tag: format!("W/\"{}\"", tag.collect::<String>()),
        }
    }

    /// The compressed form, if it is the shorter one.
    fn packed(&self) -> Option<Bytes> {
        let pack = || {
            let mut packed = GzEncoder::new(Vec::new(), Compression::best());
            let packed = packed.write_all(&self.plain).and_then(|()| packed.finish());
            // Nothing fails that writes into memory.
            packed.map_or_else(|_| self.plain.clone(), Bytes::from)
        };
        let packed = self.gzip.get_or_init(pack);
        (packed.len() < self.plain.len()).then(|| packed.clone())
    }

    fn answer(&self, parts: &Parts, keep: &'static str) -> Response {
        let known = parts.headers.get(header::IF_NONE_MATCH);
        let is_known = known.is_some_and(|it| it.as_bytes() == self.tag.as_bytes());
        let shape = Shape::of(parts);
        let packed = (shape.takes_gzip()).then(|| self.packed()).flatten();
        let mut response = match (is_known, packed) {
            (true, _) => respond::empty(StatusCode::NOT_MODIFIED),
            (false, None) => shape.ready(self.kind.clone(), self.plain.clone()),
            (false, Some(packed)) => {
                let mut response = shape.ready(self.kind.clone(), packed);
                let gzip = HeaderValue::from_static("gzip");
                let headers = response.headers_mut();
                headers.insert(header::CONTENT_ENCODING, gzip);
                response
            }
        };
        let headers = response.headers_mut();
        headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static(keep));
        if let Ok(tag) = HeaderValue::from_str(&self.tag) {
            headers.insert(header::ETAG, tag);
        }
        response
    }
}

/// The pages of one service.
#[derive(Debug)]
pub struct Pages {
    /// By their paths below `web/dist/APP`.
    files: BTreeMap<&'static str, File>,
    /// What every place gets.
    page: &'static str,
}

impl Pages {
    /// `built` is `include_dir!` of `web/dist/APP`, and `page` is `include_str!` of its `index.html`. That one is named
    /// beside the folder so that nothing is built without it, and that the folder is read again when it changes: then
    /// all others have new names.
    pub fn new(built: &'static Dir<'static>, page: &'static str) -> Pages {
        let mut files = BTreeMap::new();
        let mut folders = vec![built];
        while let Some(folder) = folders.pop() {
            folders.extend(folder.dirs());
            for file in folder.files() {
                if let Some(path) = file.path().to_str() {
                    let content = Bytes::from_static(file.contents());
                    files.insert(path, File::new(path, content));
                }
            }
        }
        Pages { files, page }
    }

    /// `/ui/...`.
    pub(super) async fn show(&'static self, request: Request) -> Result<Response, Refusal> {
        let Request { parts, rest, .. } = request;
        respond::check_method(&parts.method, "GET")?;
        let Some(base) = base(parts.uri.path()) else {
            return Ok(respond::redirect("ui/"));
        };
        // Compressed once, and then at hand.
        Ok(disk(move || self.answer(&rest, &base, &parts)).await)
    }

    fn answer(&self, path: &str, base: &str, parts: &Parts) -> Response {
        match self.files.get(path) {
            Some(file) if path.starts_with(ASSETS) => file.answer(parts, FOR_EVER),
            Some(file) if path != "index.html" => file.answer(parts, "no-cache"),
            // Of a page that is older than this binary: it is no place.
            None if path.starts_with(ASSETS) => respond::not_found(),
            _ => {
                let base = format!(r#"<base href="{base}">"#);
                let page = self.page.replacen(BASE, &base, 1);
                File::new("index.html", page.into()).answer(parts, "no-cache")
            }
        }
    }
}

/// The way from a path back to `/ui/`; nothing for `/ui` itself.
fn base(path: &str) -> Option<String> {
    let (_, below) = path.split_once("/ui/")?;
    Some(match below.matches('/').count() {
        0 => "./".to_owned(),
        depth => "../".repeat(depth),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_find_back_from_every_depth() {
        for (path, expected) in [
            ("/ui", None),
            ("/ui/", Some("./")),
            ("/ui/agents", Some("./")),
            ("/ui/agents/", Some("../")),
            ("/master/ui/tasks/F/ui/x", Some("../../../")),
        ] {
            assert_eq!(base(path).as_deref(), expected, "{path}");
        }
    }

    #[test]
    fn files_are_sent_once() {
        let file = File::new("a.js", Bytes::from("x".repeat(1000)));
        let answer = |name: &str, value: &str| {
            let request = http::Request::get("/").header(name, value);
            let parts = request.body(()).unwrap().into_parts().0;
            file.answer(&parts, FOR_EVER)
        };
        let first = answer("accept-encoding", "gzip");
        let headers = first.headers();
        assert_eq!(headers[header::CONTENT_ENCODING], "gzip");
        assert_eq!(
            headers[header::CONTENT_TYPE],
            "text/javascript; charset=utf-8"
        );
        let tag = headers[header::ETAG].to_str().unwrap();
        assert_eq!(answer("if-none-match", tag).status(), 304);
        let other = answer("if-none-match", "\"other\"");
        assert_eq!(other.status(), 200);
        assert_eq!(other.headers()[header::CONTENT_LENGTH], "1000");
    }
}
