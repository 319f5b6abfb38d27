//! Derives a fetched file's name in the sandbox, and its archive format, from the URI.

use crate::archive::ArchiveFormat;
use std::path::{Component, Path};
use tepui_model::wire::command_info::Uri;

/// File name limit of common file systems. Signed URIs often exceed it.
const MAX_FILE_NAME_BYTES: usize = 255;

/// Returns the file name in the sandbox: `output_file`, or else everything after the URI's last `/`,
/// including the query, as in Mesos. If the query makes that unusable (signed URLs are often too
/// long), the last segment of the URL's path is used.
pub(super) fn file_name(uri: &Uri) -> Result<String, String> {
    let value = &uri.value;
    if value.contains(['\\', '\'', '\0']) {
        return Err("a URI must not contain \\, ' or NUL".into());
    }
    if let Some(name) = uri.output_file.as_deref().filter(|it| !it.is_empty()) {
        let stays_inside = |it| matches!(it, Component::Normal(_) | Component::CurDir);
        if name.ends_with('/') || !Path::new(name).components().all(stays_inside) {
            return Err(format!(
                "output_file {name:?} must be the name of a file in the sandbox"
            ));
        }
        return Ok(name.to_owned());
    }
    let path = match value.split_once("://") {
        // Skip the host.
        Some((_, rest)) => rest.split_once('/').map_or("", |it| it.1),
        None => value.trim_end_matches('/'),
    };
    let name = path.rsplit('/').next().unwrap_or_default();
    let is_special = |name: &str| matches!(name, "" | "." | "..");
    let name = if is_special(name) || name.len() > MAX_FILE_NAME_BYTES {
        last_path_segment(value).unwrap_or(name)
    } else {
        name
    };
    if is_special(name) {
        return Err("the URI must end in a file name, or output_file must be set".into());
    }
    if name.len() > MAX_FILE_NAME_BYTES {
        return Err(format!(
            "the URI's file name is longer than {MAX_FILE_NAME_BYTES} bytes; set output_file"
        ));
    }
    Ok(name.to_owned())
}

/// Returns the last segment of a URL's path, without query and fragment, unless it is empty.
fn last_path_segment(value: &str) -> Option<&str> {
    let (_, rest) = value.split_once("://")?;
    let (_, segment) = rest.split(['?', '#']).next()?.rsplit_once('/')?;
    Some(segment).filter(|it| !it.is_empty())
}

/// Returns the format to unpack, and the name that indicates it: the file name in the sandbox
/// (`get?file=app.tgz`) or the URL's path (`app.tgz?op=OPEN`). `output_file` overrides the path.
pub(super) fn archive_format<'a>(
    uri: &'a Uri,
    file_name: &'a str,
) -> Option<(&'a str, ArchiveFormat)> {
    let is_renamed = uri.output_file.as_ref().is_some_and(|it| !it.is_empty());
    let segment = last_path_segment(&uri.value).filter(|_| !is_renamed);
    [Some(file_name), segment]
        .into_iter()
        .flatten()
        .filter_map(|name| Some((name, ArchiveFormat::from_file_name(name)?)))
        .min_by_key(|(_, format)| *format != ArchiveFormat::Archive)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn uri(value: &str) -> Uri {
        Uri {
            value: value.into(),
            ..Uri::default()
        }
    }

    #[test]
    fn file_name_is_the_part_after_the_last_slash() {
        for (value, name) in [
            ("http://h/a/b.tgz", "b.tgz"),
            ("http://h/get?file=app.tgz", "get?file=app.tgz"),
            ("http://h/?a=b", "?a=b"),
            ("http://h/a.tgz?from=/x/y.zip", "y.zip"),
            ("http://h/a.tgz?v=1#z", "a.tgz?v=1#z"),
            ("http://h/my%20app.tgz", "my%20app.tgz"),
            ("http://h/a.tgz?from=/x/", "a.tgz"),
            (
                &format!("http://h/a.tgz?signature={}", "x".repeat(255)),
                "a.tgz",
            ),
            ("/a/b", "b"),
            ("/a/b/", "b"),
            ("file:///a/b", "b"),
        ] {
            assert_eq!(file_name(&uri(value)).as_deref(), Ok(name));
        }
        let long = format!("http://h/a{}", "x".repeat(255));
        for value in [
            "http://h",
            "http://h/",
            "http://h/a/",
            "/a/..",
            "/a/b'c",
            &long,
        ] {
            assert!(file_name(&uri(value)).is_err(), "{value}");
        }
        for name in ["/a", "../a", "a/../../b", "a/"] {
            let it = Uri {
                output_file: Some(name.into()),
                ..uri("http://h/a")
            };
            assert!(file_name(&it).is_err(), "{name}");
        }
    }

    #[test]
    fn the_path_or_the_file_name_indicates_an_archive() {
        use ArchiveFormat::{Archive, Compressed};
        for (value, expected) in [
            (
                "http://h/a.tgz?op=OPEN&user=a/b.c",
                Some(("a.tgz", Archive)),
            ),
            ("http://h/a.zip#part", Some(("a.zip", Archive))),
            ("http://h/a.tgz?from=/b.gz", Some(("a.tgz", Archive))),
            ("http://h/get?file=a.tgz", Some(("get?file=a.tgz", Archive))),
            ("http://h/data.gz?v=1", Some(("data.gz", Compressed))),
            ("http://h/a.tgz/readme?v=1", None),
            ("http://example.zip/?v=1", None),
        ] {
            let uri = uri(value);
            let name = file_name(&uri).expect(value);
            assert_eq!(archive_format(&uri, &name), expected, "{value}");
        }
        let renamed = Uri {
            output_file: Some("a.bin".into()),
            ..uri("http://h/a.tgz")
        };
        assert_eq!(archive_format(&renamed, "a.bin"), None);
    }
}
