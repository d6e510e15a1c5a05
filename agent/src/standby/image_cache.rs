//! An in-memory cache of image files. Known files are prefetched, and downloaded again only if they change on the server.
//!
//! A takeover mostly waits for the kernel and its RAM disks, which are often the ones that the hot spare booted from. A cached file is
//! used only if its server confirms that it is current.

use crate::node::kexec::file_in_memory;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::time::Duration;
use ureq::http::{Response, StatusCode, header};
use ureq::{Agent, Body};

/// Maximum size of a kernel or an initial RAM disk. Counting the cache, each is in memory three times during loading.
const IMAGE_BYTES_MAX: u64 = 2 << 30;
/// A download ends if nothing arrives for this long.
const STALL_MAX: Duration = Duration::from_secs(10);
/// The time for one file. Lower: a large one never arrives over a slow link. Higher: a slow server keeps the spare from its polls for longer.
const DOWNLOAD_MAX: Duration = Duration::from_secs(300);

#[derive(Debug, thiserror::Error)]
pub enum HttpGetError {
    #[error("cannot get {url}")]
    Get { url: String, source: Box<ureq::Error> },
    #[error("cannot get {url}: {status}")]
    Status { url: String, status: StatusCode },
}

#[derive(Debug, thiserror::Error)]
pub enum ImageFetchError {
    #[error(transparent)]
    Http(HttpGetError),
    /// The file does not fit into memory, or is too large.
    #[error("cannot store {url} in memory")]
    Memory { url: String, source: io::Error },
}

#[derive(Debug)]
struct CachedFile {
    /// The ETag of this content (RFC 9110 section 8.8.3).
    etag: String,
    bytes: File,
}

/// The cached files by URL. Responses without an ETag are not cached.
#[derive(Debug, Default)]
pub(crate) struct ImageCache {
    files: BTreeMap<String, CachedFile>,
}

impl ImageCache {
    /// Prefetches these URLs, and evicts all others.
    pub(crate) fn prefetch(&mut self, http: &Agent, urls: &[String]) -> Result<(), ImageFetchError> {
        self.files.retain(|url, _| urls.contains(url));
        urls.iter().try_for_each(|url| self.newest(http, url).map(drop))
    }

    /// Returns the current content of these URLs, concatenated in one file.
    pub(crate) fn fetch(&mut self, http: &Agent, urls: &[String]) -> Result<File, ImageFetchError> {
        let failed = |url: &String| {
            let url = url.clone();
            move |source| ImageFetchError::Memory { url, source }
        };
        let mut all = file_in_memory("image").map_err(failed(&urls.join(" ")))?;
        let mut left = IMAGE_BYTES_MAX;
        for url in urls {
            let mut one = self.newest(http, url)?;
            let copied = one.rewind().and_then(|()| io::copy(&mut one, &mut all)).map_err(failed(url))?;
            left = left.checked_sub(copied).ok_or_else(|| failed(url)(too_large()))?;
        }
        Ok(all)
    }

    /// Returns the current content of this URL, from the cache if the server confirms that it is unchanged.
    fn newest(&mut self, http: &Agent, url: &String) -> Result<File, ImageFetchError> {
        let http_error = |source| HttpGetError::Get { url: url.clone(), source: Box::new(source) };
        let get = |source| ImageFetchError::Http(http_error(source));
        let failed = |source| ImageFetchError::Memory { url: url.clone(), source };

        let config = http.get(url).config();
        let mut request =
            config.timeout_per_read(Some(STALL_MAX)).timeout_recv_body(Some(DOWNLOAD_MAX)).build();
        let cached = self.files.get(url);
        if let Some(cached) = cached {
            request = request.header(header::IF_NONE_MATCH, &cached.etag);
        }

        let mut response = request.call().map_err(get)?;
        match (response.status(), cached) {
            (StatusCode::NOT_MODIFIED, Some(cached)) => return cached.bytes.try_clone().map_err(failed),
            (StatusCode::OK, _) => {}
            (status, _) => {
                return Err(ImageFetchError::Http(HttpGetError::Status { url: url.clone(), status }));
            }
        }

        let mut bytes = file_in_memory("file").map_err(failed)?;
        let mut body = response.body_mut().as_reader().take(IMAGE_BYTES_MAX + 1);
        let copied = io::copy(&mut body, &mut bytes).map_err(|error| get(error.into()))?;
        if copied > IMAGE_BYTES_MAX {
            return Err(failed(too_large()));
        }

        match etag(&response) {
            Some(etag) => {
                let copy = CachedFile { etag, bytes: bytes.try_clone().map_err(failed)? };
                self.files.insert(url.clone(), copy);
            }
            None => drop(self.files.remove(url)),
        }
        Ok(bytes)
    }
}

fn too_large() -> io::Error {
    io::Error::other(format!("the file is larger than {IMAGE_BYTES_MAX} bytes"))
}

pub(crate) fn etag(response: &Response<Body>) -> Option<String> {
    response.headers().get(header::ETAG)?.to_str().ok().map(ToOwned::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::standby::tests::{UNCHANGED, member, role_response};

    fn read(mut file: File) -> String {
        let mut text = String::new();
        file.rewind().unwrap();
        file.read_to_string(&mut text).unwrap();
        text
    }

    #[test]
    fn what_was_foreseen_is_fetched_anew_only_if_it_has_changed() {
        let (server, requests) = member(vec![
            role_response("kernel", "k1"),
            UNCHANGED.to_owned(),
            role_response("disk one, ", "d1"),
            role_response("disk two", "d2"),
            role_response("a newer kernel", "k2"),
        ]);
        let at = |name: &str| format!("http://{}/{name}", server.authority());
        let (http, mut cached) = (crate::client::http::client(), ImageCache::default());
        let (kernel, disks) = ([at("kernel")], [at("one"), at("two")]);
        cached.prefetch(&http, &kernel).unwrap();
        assert!(!requests.recv().unwrap().contains("if-none-match"), "nothing is kept yet");
        assert_eq!(read(cached.fetch(&http, &kernel).unwrap()), "kernel");
        assert!(requests.recv().unwrap().contains("if-none-match: \"k1\""), "the server is asked for news");
        assert_eq!(read(cached.fetch(&http, &disks).unwrap()), "disk one, disk two");
        assert_eq!(read(cached.fetch(&http, &kernel).unwrap()), "a newer kernel");
    }

    #[test]
    fn a_download_may_take_longer_than_any_other_response() {
        let kernel = "k".repeat(1 << 20);
        let (server, _requests) = member(vec![role_response(&kernel, "k1"); 2]);
        let urls = [format!("http://{}/k", server.authority())];
        let http: Agent = Agent::config_builder().timeout_recv_body(Some(Duration::ZERO)).build().into();

        let file = ImageCache::default().fetch(&http, &urls).unwrap();
        assert_eq!(read(file).len(), kernel.len());

        let other = http.get(&urls[0]).call().and_then(|mut it| it.body_mut().read_to_vec()).map(drop);
        assert!(matches!(other, Err(ureq::Error::Timeout(_))), "{other:?}");
    }

    #[test]
    fn of_a_server_without_marks_nothing_is_kept() {
        let unmarked = "HTTP/1.1 200 OK\r\nContent-Length: 1\r\nConnection: close\r\n\r\nk".to_owned();
        let gone = "HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\nConnection: close\r\n\r\n".to_owned();
        let (server, requests) = member(vec![unmarked, gone]);
        let (http, mut cached) = (crate::client::http::client(), ImageCache::default());
        let url = [format!("http://{}/k", server.authority())];
        cached.prefetch(&http, &url).unwrap();
        let error = cached.fetch(&http, &url).unwrap_err();
        let ImageFetchError::Http(HttpGetError::Status { status: StatusCode::NOT_FOUND, .. }) = error else {
            panic!("{error}")
        };
        requests.recv().unwrap();
        assert!(!requests.recv().unwrap().contains("if-none-match"), "nothing was kept");
    }
}
