//! Hierarchical IDs of apps and groups, such as `/shop/web`.

use serde::{Deserialize, Serialize};
use std::{borrow::Borrow, fmt, sync::Arc};
use tepui_workload::services::id::{PRE_DEPLOY_SUFFIX, task_id_prefix};

/// Maximum length of a path. Paths are part of record names, and every group along a path has its
/// own record.
pub(crate) const MAX_PATH_BYTES: usize = 350;

/// An absolute, normalized path: `/` for the root, otherwise `/` before each segment, without `.`
/// or `..`.
///
/// Paths are validated when they are parsed (`definition::parse`); this type assumes that they are
/// valid.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PathId(Arc<str>);

impl PathId {
    /// Returns the path of the root group.
    pub fn root() -> PathId {
        PathId("/".into())
    }

    /// Resolves a user-supplied path. Without a leading slash it is relative to `group`. `..` may
    /// appear anywhere, and redundant slashes are ignored.
    ///
    /// An overlong path is truncated to a length that still exceeds the limit, so it can neither be
    /// created nor match an existing app or group.
    pub fn resolve(input: &str, group: &PathId) -> PathId {
        let base = (!input.starts_with('/')).then_some(group);
        let mut segments: Vec<&str> = base.iter().flat_map(|it| it.segments()).collect();
        for segment in truncate_overlong(input).split('/') {
            match segment {
                "" | "." => {}
                ".." => drop(segments.pop()),
                segment => segments.push(segment),
            }
        }
        let path = format!("/{}", segments.join("/"));
        PathId(truncate_overlong(&path).into())
    }

    /// Wraps a string that is already an absolute, normalized path.
    pub fn new(absolute: &str) -> PathId {
        debug_assert!(absolute.starts_with('/'), "{absolute} is not absolute");
        PathId(absolute.into())
    }

    /// Returns the path as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether the path is `/`.
    pub fn is_root(&self) -> bool {
        &*self.0 == "/"
    }

    /// Returns the segments from the root down. The root has none.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.0.split('/').filter(|it| !it.is_empty())
    }

    /// Returns the enclosing group, or `None` for the root.
    pub fn parent(&self) -> Option<PathId> {
        let (parent, _) = self.0.rsplit_once('/').filter(|_| !self.is_root())?;
        Some(match parent {
            "" => PathId::root(),
            parent => PathId(parent.into()),
        })
    }

    /// Appends one or more segments.
    #[must_use]
    pub fn join(&self, relative: &str) -> PathId {
        if self.is_root() {
            PathId(format!("/{relative}").into())
        } else {
            PathId(format!("{}/{relative}", self.0).into())
        }
    }

    /// Returns whether the path is `group` or lies below it.
    pub fn is_within(&self, group: &PathId) -> bool {
        let rest = self.0.strip_prefix(&*group.0);
        group.is_root() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Returns the ID under which this service's `preDeploy` command runs.
    #[must_use]
    pub fn pre_deploy_run(&self) -> PathId {
        PathId(format!("{}{PRE_DEPLOY_SUFFIX}", self.0).into())
    }

    /// Returns the service whose `preDeploy` command runs under this ID, if it is such an ID.
    pub fn pre_deploy_of(&self) -> Option<PathId> {
        let service = self.0.strip_suffix(PRE_DEPLOY_SUFFIX);
        service.filter(|it| !it.is_empty()).map(PathId::new)
    }

    /// Returns the form that starts task IDs: `shop_web`. It is reversible, because segments
    /// contain no `_`.
    pub fn to_task_id_prefix(&self) -> String {
        task_id_prefix(&self.0)
    }

    /// Returns the Mesos task name: `web.shop`.
    pub fn task_name(&self) -> String {
        self.segments().rev().collect::<Vec<_>>().join(".")
    }
}

/// Truncates `input` to twice the maximum path length, so that overlong input stays overlong.
fn truncate_overlong(input: &str) -> &str {
    &input[..input.floor_char_boundary(2 * MAX_PATH_BYTES)]
}

/// Returns whether `path` is a valid absolute or relative path.
pub(crate) fn is_valid_path(path: &str) -> bool {
    let mut segments = path.split('/').filter(|it| !it.is_empty());
    (1..=MAX_PATH_BYTES).contains(&path.len())
        && segments.all(|it| it == ".." || is_valid_segment(it))
}

/// Final path segments that are reserved for API routes.
pub(crate) const RESERVED_SEGMENTS: [&str; 3] = ["restart", "tasks", "versions"];

/// Returns whether `id` is a valid group ID. Paths taken from request URLs are otherwise unchecked.
pub(crate) fn is_valid_group_id(id: &PathId) -> bool {
    let last = id.segments().next_back();
    id.segments().all(is_valid_segment) && !last.is_some_and(|it| RESERVED_SEGMENTS.contains(&it))
}

/// Returns whether `segment` is a valid app or group name: dot-separated parts of lowercase
/// letters, digits and inner dashes.
pub(crate) fn is_valid_segment(segment: &str) -> bool {
    let is_alphanumeric = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit();
    segment.split('.').map(str::as_bytes).all(|part| {
        let ends = part.first().zip(part.last());
        ends.is_some_and(|(first, last)| is_alphanumeric(*first) && is_alphanumeric(*last))
            && part.iter().all(|it| is_alphanumeric(*it) || *it == b'-')
    })
}

impl Borrow<str> for PathId {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for PathId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for PathId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_paths_relative_to_a_group() {
        let shop = PathId::new("/shop");
        for (input, path) in [
            ("web", "/shop/web"),
            ("/web", "/web"),
            ("../web/", "/web"),
            ("../../../web", "/web"),
            ("//a//b/../c", "/a/c"),
            ("..", "/"),
        ] {
            assert!(is_valid_path(input), "{input}");
            assert_eq!(PathId::resolve(input, &shop).as_str(), path);
        }
        for input in ["", "Web", "a_b", "-a", "a.", "a..b", "..."] {
            assert!(!is_valid_path(input), "{input}");
        }
        assert!(is_valid_path("api.example.com/v2-1"));
        let long = "/a".repeat(200_000);
        assert!(!is_valid_path(&long));
        let mut path = PathId::root();
        for _ in 0..3 {
            path = PathId::resolve(&long[1..], &path);
            assert!((MAX_PATH_BYTES + 1..=2 * MAX_PATH_BYTES).contains(&path.as_str().len()));
        }
    }

    #[test]
    fn parent_join_and_is_within_follow_the_hierarchy() {
        let (root, shop, web) = (
            PathId::root(),
            PathId::new("/shop"),
            PathId::new("/shop/web"),
        );
        assert_eq!(
            (web.parent(), shop.parent(), root.parent()),
            (Some(shop.clone()), Some(root.clone()), None)
        );
        assert_eq!(
            (shop.join("web"), root.join("shop")),
            (web.clone(), shop.clone())
        );
        assert!(web.is_within(&shop) && web.is_within(&root) && shop.is_within(&shop));
        assert!(!PathId::new("/shopping").is_within(&shop) && !shop.is_within(&web));
        assert_eq!(
            (web.to_task_id_prefix(), web.task_name()),
            ("shop_web".into(), "web.shop".into())
        );
    }
}
