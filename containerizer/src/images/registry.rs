//! Decides which registries to ask for an image.

use super::ImageConfig;
use crate::docker::{DOCKER_HUB, parse_reference};
use oci_spec::distribution::Reference;
use std::{path::PathBuf, str::FromStr};
use url::{Host, Position, Url};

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
            Ok(ImageSource::Directory(text.into()))
        } else {
            (text.parse().map(ImageSource::Registry))
                .map_err(|it| format!("{it}, or an absolute path"))
        }
    }
}

/// The address of a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registry {
    /// `HOST[:PORT]`.
    pub(super) host: String,
    uses_tls: bool,
}

impl Registry {
    pub(super) fn url(&self) -> String {
        let scheme = if self.uses_tls { "https" } else { "http" };
        match self.host.as_str() {
            DOCKER_HUB => format!("{scheme}://{DOCKER_HUB_SERVER}"),
            host => format!("{scheme}://{host}"),
        }
    }
}

impl FromStr for Registry {
    type Err = String;

    fn from_str(text: &str) -> Result<Registry, String> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("https", text));
        let is_plain = |url: &Url| {
            ["http", "https"].contains(&scheme)
                && !rest.contains('@')
                && &url[Position::BeforePath..] == "/"
        };
        let url = Url::parse(&format!("{scheme}://{rest}"))
            .ok()
            .filter(is_plain);
        let url = url.ok_or("expected https://HOST[:PORT] or http://HOST[:PORT]")?;
        let host = match &url[Position::BeforeHost..Position::AfterPort] {
            DOCKER_HUB_SERVER | "index.docker.io" => DOCKER_HUB,
            other => other,
        };
        Ok(Registry {
            host: host.to_owned(),
            uses_tls: scheme == "https",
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
    };
    if host == default.map_or(DOCKER_HUB, |it| &it.host) {
        let last = default.cloned().unwrap_or(own(true));
        return config.mirrors.iter().cloned().chain([last]).collect();
    }
    let url = Url::parse(&format!("https://{host}")).ok();
    match url.as_ref().and_then(Url::host) {
        Some(Host::Domain("localhost")) => vec![own(true), own(false)],
        Some(Host::Ipv4(address)) if address.is_loopback() => vec![own(true), own(false)],
        _ => vec![own(true)],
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
            ("http://r:5000/", "a", "r:5000/a:latest", "m! r:5000!"),
            ("http://r:5000", "r:5000/a:1", "r:5000/a:1", "m! r:5000!"),
            ("r", "docker.io/b/a:1", "docker.io/b/a:1", "docker.io"),
        ] {
            let mut config = ImageConfig::new(PathBuf::new());
            config.source = Some(source.parse().unwrap());
            config.mirrors.push("http://m".parse().unwrap());
            let reference = resolve(name, &config).unwrap();
            assert_eq!(reference.whole(), whole);
            let show = |it: Registry| it.host + if it.uses_tls { "" } else { "!" };
            let hosts = Vec::from_iter(candidates(&reference, &config).into_iter().map(show));
            assert_eq!(hosts.join(" "), tried);
            assert!(resolve("../a", &config).is_err());
        }
        for text in ["hdfs://a/", "https://a/b", "https://u:p@a", "a/b", ""] {
            assert!(text.parse::<ImageSource>().is_err(), "{text}");
        }
    }
}
