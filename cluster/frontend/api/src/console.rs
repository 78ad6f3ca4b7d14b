//! The console: a page at `/` and its files, which are parts of the binary (`build.rs`).

use super::ApiError;
use super::extract::Path;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use flate2::read::GzDecoder;
use std::io::Read;
use xxhash_rust::xxh3::xxh3_64;

/// A file of the console.
pub struct File {
    name: &'static str,
    /// With gzip.
    packed: bool,
    bytes: &'static [u8],
}

include!(concat!(env!("OUT_DIR"), "/console.rs"));

/// The page runs its own scripts and asks this node, and nothing else.
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; base-uri 'none'; \
     form-action 'none'; frame-ancestors 'none'",
);

/// The console: a page for people
#[utoipa::path(get, path = "/", tag = "Console", responses((status = 200, description = "HTML", body = String, content_type = "text/html")))]
pub async fn page(headers: HeaderMap) -> Result<Response, ApiError> {
    let file = find("index.html")?;
    let tag = HeaderValue::from_str(&format!("\"{:016x}\"", xxh3_64(file.bytes)))
        .map_err(|e| ApiError::internal(format!("name the page's version: {e}")))?;
    let mut response = if headers.get(header::IF_NONE_MATCH) == Some(&tag) {
        StatusCode::NOT_MODIFIED.into_response()
    } else {
        file.respond(&headers)?
    };
    response.headers_mut().extend([
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-cache")),
        (header::ETAG, tag),
    ]);
    Ok(response)
}

/// A file of the console's page; its name changes with its content
#[utoipa::path(get, path = "/console/{fileName}", tag = "Console", params(("fileName" = String, Path)),
    responses((status = 200, description = "the file"), (status = 404, description = "no such file")))]
pub async fn file(Path(name): Path<String>, headers: HeaderMap) -> Result<Response, ApiError> {
    let mut response = find(&name)?.respond(&headers)?;
    // The plain page's files have names without a digest.
    let keep = if name.contains('-') { "public, max-age=31536000, immutable" } else { "no-cache" };
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static(keep));
    Ok(response)
}

fn find(name: &str) -> Result<&'static File, ApiError> {
    let found = FILES.iter().find(|file| file.name == name);
    found.ok_or_else(|| ApiError::not_found(format!("the console has no file `{name}`; reload its page")))
}

impl File {
    fn respond(&self, asked: &HeaderMap) -> Result<Response, ApiError> {
        let takes_gzip = asked
            .get_all(header::ACCEPT_ENCODING)
            .iter()
            .filter_map(|value| value.to_str().ok())
            .flat_map(|value| value.split(','))
            .any(|coding| coding.trim().eq_ignore_ascii_case("gzip"));
        let body = if self.packed && !takes_gzip {
            let mut unpacked = Vec::new();
            let read = GzDecoder::new(self.bytes).read_to_end(&mut unpacked);
            read.map_err(|e| ApiError::internal(format!("unpack {}: {e}", self.name)))?;
            Body::from(unpacked)
        } else {
            Body::from(self.bytes)
        };
        let mut response = Response::new(body);
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(self.content_type()));
        headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        if self.packed && takes_gzip {
            headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        Ok(response)
    }

    fn content_type(&self) -> &'static str {
        match self.name.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("txt") => "text/plain; charset=utf-8",
            _ => "application/octet-stream",
        }
    }
}
