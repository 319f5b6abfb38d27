//! Decides which registries to ask for an image.

use super::ImageConfig;
use crate::{
    docker::{DOCKER_HUB, parse_reference},
    http_client::{is_loopback, server_of},
};
use oci_spec::distribution::Reference;
use std::{path::PathBuf, str::FromStr};
use url::Url;

const DOCKER_HUB_SERVER: &str = "registry-1.docker.io";

/// Where images come from whose names have no registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageSource {
    /// A registry.
    Registry(Registry),
    /// A directory of archives from `docker save`. As in Mesos, it replaces all registries.
    Directory(PathBuf),
}

impl FromStr for ImageSource {
    type Err = String;

    fn from_str(text: &str) -> Result<ImageSource, String> {
        if text.starts_with('/') {
            return Ok(ImageSource::Directory(text.into()));
        }
        // Its host becomes a part of images' names, which have no room for a path.
        match text.parse::<Registry>() {
            Ok(registry) if registry.path.is_empty() => Ok(ImageSource::Registry(registry)),
            _ => Err(
                "expected https://HOST[:PORT] or http://HOST[:PORT], or an absolute path".into(),
            ),
        }
    }
}

/// The address of a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registry {
    /// `HOST[:PORT]`.
    pub(super) host: String,
    uses_tls: bool,
    /// What precedes `/v2/` in its URLs. Only a mirror has any.
    path: String,
}

impl Registry {
    /// Parses the `HOST[:PORT]` of a registry without TLS.
    ///
    /// # Errors
    /// Says what was expected.
    pub fn plain_http(text: &str) -> Result<Registry, String> {
        let host = text.strip_prefix("http://").unwrap_or(text);
        match format!("http://{host}").parse::<Registry>() {
            Ok(registry) if registry.path.is_empty() => Ok(registry),
            _ => Err("expected HOST or HOST:PORT, as in the names of its images".into()),
        }
    }

    /// Returns the registry at the origin of `url`.
    pub(super) fn of(url: &Url) -> Registry {
        let host = match server_of(url) {
            DOCKER_HUB_SERVER | "index.docker.io" => DOCKER_HUB,
            other => other,
        };
        Registry {
            host: host.to_owned(),
            uses_tls: url.scheme() == "https",
            path: String::new(),
        }
    }

    pub(super) fn url(&self) -> String {
        let scheme = if self.uses_tls { "https" } else { "http" };
        let server = match self.host.as_str() {
            DOCKER_HUB => DOCKER_HUB_SERVER,
            host => host,
        };
        format!("{scheme}://{server}{}", self.path)
    }
}

impl FromStr for Registry {
    type Err = String;

    fn from_str(text: &str) -> Result<Registry, String> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("https", text));
        let is_plain = ["http", "https"].contains(&scheme) && !rest.contains(['@', '?', '#']);
        let url = Url::parse(&format!("{scheme}://{rest}")).ok();
        let url = url.filter(|_| is_plain);
        let url = url.ok_or("expected https://HOST[:PORT][/PATH] or http://HOST[:PORT][/PATH]")?;
        Ok(Registry {
            path: url.path().trim_end_matches('/').to_owned(),
            ..Registry::of(&url)
        })
    }
}

fn default_registry(config: &ImageConfig) -> Option<&Registry> {
    match &config.source {
        Some(ImageSource::Registry(registry)) => Some(registry),
        _ => None,
    }
}

/// Returns the complete reference that the name of an image stands for.
pub(super) fn resolve(name: &str, config: &ImageConfig) -> Result<Reference, String> {
    let invalid = |error| format!("{error}; expected [REGISTRY/]NAME[:TAG][@DIGEST] in lower case");
    let reference: Reference = name.parse().map_err(invalid)?;
    let parts = parse_reference(name);
    let names_registry = name.starts_with(&format!("{}/", parts.registry));
    match default_registry(config).filter(|it| !names_registry && it.host != DOCKER_HUB) {
        Some(registry) => Ok(relocate(&reference, &registry.host, parts.name)),
        None => Ok(reference),
    }
}

fn relocate(reference: &Reference, host: &str, repository: &str) -> Reference {
    let (host, repository) = (host.to_owned(), repository.to_owned());
    match reference.digest() {
        Some(digest) => Reference::with_digest(host, repository, digest.into()),
        None => Reference::with_tag(host, repository, reference.tag().unwrap_or("latest").into()),
    }
}

/// Returns the registries to try, in order.
pub(super) fn candidates(reference: &Reference, config: &ImageConfig) -> Vec<Registry> {
    let (host, default) = (reference.registry(), default_registry(config));
    let own = |uses_tls| Registry {
        host: host.to_owned(),
        uses_tls,
        path: String::new(),
    };
    let is_plain =
        Registry::plain_http(host).is_ok_and(|own| config.http_registries.contains(&own));
    if host == default.map_or(DOCKER_HUB, |default| &default.host) {
        let uses_tls = !is_plain && default.is_none_or(|default| default.uses_tls);
        let mirrors = config.mirrors.iter().cloned();
        mirrors.chain([own(uses_tls)]).collect()
    } else if is_plain {
        vec![own(false)]
    } else if Url::parse(&own(true).url()).is_ok_and(|url| is_loopback(&url)) {
        vec![own(true), own(false)]
    } else {
        vec![own(true)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_select_their_registries() {
        let hub = "https://registry-1.docker.io";
        for (source, name, whole, tried) in [
            (hub, "a", "docker.io/library/a:latest", "m! docker.io"),
            (hub, "r.test/a:1", "r.test/a:1", "r.test"),
            (
                hub,
                "localhost/a:1",
                "localhost/a:1",
                "localhost localhost!",
            ),
            (hub, "lan:5000/a:1", "lan:5000/a:1", "lan:5000!"),
            (hub, "lan:5001/a:1", "lan:5001/a:1", "lan:5001"),
            ("lan:5000", "a:1", "lan:5000/a:1", "m! lan:5000!"),
            ("http://r:5000/", "a", "r:5000/a:latest", "m! r:5000!"),
            ("http://r:5000", "r:5000/a:1", "r:5000/a:1", "m! r:5000!"),
            ("r", "docker.io/b/a:1", "docker.io/b/a:1", "docker.io"),
        ] {
            let mut config = ImageConfig::new(PathBuf::new());
            config.source = Some(source.parse().unwrap());
            config.mirrors.push("http://m".parse().unwrap());
            config.http_registries = vec![Registry::plain_http("lan:5000").unwrap()];
            let reference = resolve(name, &config).unwrap();
            assert_eq!(reference.whole(), whole);
            let show = |it: Registry| it.host + if it.uses_tls { "" } else { "!" };
            let hosts = Vec::from_iter(candidates(&reference, &config).into_iter().map(show));
            assert_eq!(hosts.join(" "), tried);
            assert!(resolve("../a", &config).is_err());
        }
        for text in ["hdfs://a/", "https://a/b", "https://u:p@a", "a/b", ""] {
            assert!(text.parse::<ImageSource>().is_err(), "{text}");
            assert!(Registry::plain_http(text).is_err(), "{text}");
        }
    }
}
