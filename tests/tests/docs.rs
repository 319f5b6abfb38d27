//! Checks the manual: links, anchors, the source paths that it names, and its index.

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// Build output and dependencies.
const SKIPPED_DIRS: &[&str] = &[".git", "target", "node_modules", "dist"];

fn workspace_root() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    root.canonicalize().unwrap()
}

fn find_files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let entry = entry.unwrap();
        let path = entry.path();
        if !entry.file_type().unwrap().is_dir() {
            files.extend(Some(path).filter(|it| it.extension().is_some_and(|it| it == extension)));
        } else if !SKIPPED_DIRS.iter().any(|name| path.ends_with(name)) {
            files.extend(find_files(&path, extension));
        }
    }
    files
}

#[derive(Default)]
struct Page {
    anchors: BTreeSet<String>,
    links: Vec<String>,
    code_spans: Vec<String>,
}

impl Page {
    fn parse(markdown: &str) -> Page {
        let mut page = Page::default();
        let mut heading = String::new();
        for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
            match event {
                Event::Start(Tag::Heading { .. }) => heading.clear(),
                Event::End(TagEnd::Heading(_)) => _ = page.anchors.insert(anchor(&heading)),
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(dest_url.to_string());
                }
                Event::Text(text) => heading.push_str(&text),
                Event::Code(code) => {
                    heading.push_str(&code);
                    page.code_spans.push(code.to_string());
                }
                _ => {}
            }
        }
        page
    }
}

/// Returns the anchor that GitHub generates for a heading.
fn anchor(heading: &str) -> String {
    let is_kept = |c: char| c.is_alphanumeric() || "-_ ".contains(c);
    let lowercase = heading.to_lowercase();
    lowercase.replace(|c| !is_kept(c), "").replace(' ', "-")
}

fn load_pages() -> BTreeMap<PathBuf, Page> {
    let pages: BTreeMap<_, _> = find_files(&workspace_root(), "md")
        .into_iter()
        .map(|path| {
            let page = Page::parse(&fs::read_to_string(&path).unwrap());
            (path, page)
        })
        .collect();
    assert!(pages.len() > 30, "only {} pages found", pages.len());
    pages
}

/// Returns the file that a link on the page `from` points to, if it exists.
fn resolve(from: &Path, link: &str) -> Option<PathBuf> {
    match link.split('#').next()? {
        "" => Some(from.to_owned()),
        file => from.parent()?.join(file).canonicalize().ok(),
    }
}

#[test]
fn links_and_anchors_resolve() {
    let pages = load_pages();
    let mut broken = Vec::new();
    for (path, page) in &pages {
        for link in page.links.iter().filter(|link| !link.contains("://")) {
            let resolves = resolve(path, link).is_some_and(|target| match link.split_once('#') {
                Some((_, anchor)) => pages
                    .get(&target)
                    .is_some_and(|page| page.anchors.contains(anchor)),
                None => true,
            });
            if !resolves {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

/// Returns whether a code span names a file or directory of the workspace. Metric names such as
/// `master/elected` and patterns such as `docs/NNNN-title.md` do not.
fn is_source_path(root: &Path, span: &str) -> bool {
    let is_literal = span
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
    let has_placeholder = span.contains("NNNN") || span.contains("COMMIT");
    let Some((top, _)) = span.split_once('/') else {
        return false;
    };
    let is_in_workspace = !matches!(top, "" | "." | ".." | "target") && root.join(top).is_dir();
    let has_path_shape = span.contains("/src")
        || [
            ".md", ".sh", ".py", ".proto", ".toml", ".txt", ".tsv", ".yml",
        ]
        .iter()
        .any(|extension| span.ends_with(extension));
    is_literal && !has_placeholder && (is_in_workspace && has_path_shape || is_rust_path(span))
}

/// Matches Rust sources by shape alone, so that a path into a renamed crate is noticed too.
fn is_rust_path(span: &str) -> bool {
    span.contains("/src/") || span.contains("/tests/") && span.ends_with(".rs")
}

#[test]
fn source_paths_in_the_manual_exist() {
    let root = workspace_root();
    let (mut checked, mut missing) = (0, Vec::new());
    for (path, page) in load_pages() {
        for span in page
            .code_spans
            .iter()
            .filter(|it| is_source_path(&root, it))
        {
            checked += 1;
            if !root.join(span).exists() && resolve(&path, span).is_none() {
                missing.push(format!("{}: {span}", path.display()));
            }
        }
    }
    assert!(checked > 50, "only {checked} paths found");
    assert!(missing.is_empty(), "missing paths: {missing:#?}");
}

#[test]
fn pages_named_in_the_sources_exist() {
    let root = workspace_root();
    let mut missing = Vec::new();
    for path in find_files(&root, "rs") {
        let source = fs::read_to_string(&path).unwrap();
        for span in source.split('`') {
            let is_page = span.starts_with("docs/") && is_source_path(&root, span);
            if is_page && !root.join(span).exists() {
                missing.push(format!("{}: {span}", path.display()));
            }
        }
    }
    assert!(missing.is_empty(), "missing pages: {missing:#?}");
}

#[test]
fn every_page_is_in_an_index() {
    let docs = workspace_root().join("docs");
    let pages = load_pages();
    let is_index = |path: &Path| path.starts_with(&docs) && path.ends_with("README.md");
    let indexed: BTreeSet<PathBuf> = pages
        .iter()
        .filter(|(path, _)| is_index(path))
        .flat_map(|(path, page)| page.links.iter().filter_map(|link| resolve(path, link)))
        .collect();
    let unlisted: Vec<_> = pages
        .keys()
        .filter(|path| path.starts_with(&docs) && !is_index(path) && !indexed.contains(*path))
        .collect();
    assert!(unlisted.is_empty(), "not in an index: {unlisted:#?}");
}
