//! `/manual/`: the site that the packages install beside the binary.

use crate::api::context::AppContext;
use axum::response::Response;
use http::{HeaderValue, StatusCode, header, request::Parts};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};
use tepui_service::http::{
    body::HttpRejection,
    common_endpoints::run_blocking,
    respond::{self, ResponseOptions},
    routing::RoutedRequest,
};

/// The site has inline scripts and styles. Unlike the console, it may not call the API.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self' 'unsafe-inline'; \
     style-src 'self' 'unsafe-inline'; img-src 'self' data:; font-src 'self'; base-uri 'self'; \
     form-action 'none'; frame-ancestors 'none'";

const NOT_INSTALLED: &str = "This installation has no manual. The deb, the rpm and the archive \
     have one. In a checkout, read docs/README.md, or run `make site`.\n";

pub(super) async fn handle(
    _: Arc<AppContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    let RoutedRequest { parts, subpath, .. } = request;
    respond::check_method(&parts.method, "GET")?;
    Ok(run_blocking(move || match installed_site() {
        Some(site) => serve(&site, &subpath, &parts),
        None => respond::text(StatusCode::NOT_FOUND, NOT_INSTALLED),
    })
    .await)
}

fn installed_site() -> Option<PathBuf> {
    let program = std::env::current_exe().ok()?;
    let site = program.parent()?.parent()?.join("share/tepui/manual");
    site.is_dir().then_some(site)
}

/// The router has refused a `subpath` with `..`, and removed its first slash.
fn serve(site: &Path, subpath: &str, parts: &Parts) -> Response {
    let name = match subpath.strip_suffix(".md") {
        // Messages name a page by its source.
        Some(page) => format!("{page}.html"),
        None if !subpath.is_empty() => subpath.to_owned(),
        None if parts.uri.path().ends_with('/') => "index.html".to_owned(),
        // The pages' links are relative.
        None => return respond::redirect("manual/"),
    };
    let Ok(content) = fs::read(site.join(&name)) else {
        return respond::not_found();
    };
    let content_type = mime_guess::from_path(&name).first_raw();
    let content_type = content_type.unwrap_or("application/octet-stream");
    let mut response = ResponseOptions::from_request(parts).body(content_type, content.into());
    let policy = HeaderValue::from_static(CONTENT_SECURITY_POLICY);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_SECURITY_POLICY, policy);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_has_the_names_of_its_file_and_of_its_source() {
        let site = tempfile::tempdir().unwrap();
        for name in ["index.html", "jobs.html"] {
            fs::write(site.path().join(name), name).unwrap();
        }
        let get = |path: &str, subpath| {
            let request = http::Request::get(path).body(()).unwrap();
            serve(site.path(), subpath, &request.into_parts().0)
        };
        for subpath in ["", "jobs.html", "jobs.md"] {
            let page = get(&format!("/manual/{subpath}"), subpath);
            assert_eq!(page.status(), StatusCode::OK, "{subpath}");
            assert_eq!(page.headers()[header::CONTENT_TYPE], "text/html");
        }
        assert_eq!(get("/manual", "").headers()[header::LOCATION], "manual/");
        let missing = get("/manual/pods.md", "pods.md");
        assert_eq!(missing.status(), StatusCode::NOT_FOUND);
    }
}
