//! Keeps checked copies of certificates in the work directory. HAProxy reads only the copies, so a
//! file that is missing or half written never breaks a reload. A copy is named after its contents,
//! so a new certificate changes the configuration, and after its file's path, so the file's last
//! good version is found again after a restart.

use crate::{plan::MARATHON_LB_CERTIFICATE, process::Haproxy, values::stable_hash};
use anyhow::{Context as _, Result, ensure};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};
use x509_parser::{pem::Pem, time::ASN1Time};

const DIRECTORY: &str = "certificate-copies";
const SELF_SIGNED: &str = "self-signed.pem";
const EXPIRED: &str = "the certificate has expired; renew it";
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The inode, size and change time of a file and of its key file.
type Stamp = Vec<(u64, u64, i64, i64)>;

/// The copies of each source, or why there are none. A source is a file or a directory.
pub(crate) type Copies = BTreeMap<PathBuf, Result<Vec<String>, String>>;

/// A copy in the work directory.
#[derive(Clone, Debug)]
struct Version {
    name: String,
    not_after: Option<ASN1Time>,
}

impl Version {
    fn has_expired(&self) -> bool {
        self.not_after.is_some_and(|it| it < ASN1Time::now())
    }
}

#[derive(Debug, Default)]
struct File {
    stamp: Stamp,
    /// The present contents, or else the last good ones.
    version: Option<Version>,
    /// What is wrong with the present contents.
    error: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Certificates {
    files: BTreeMap<PathBuf, File>,
    copies: Copies,
    /// The number of files with an error.
    pub bad_files: Arc<AtomicUsize>,
}

impl Certificates {
    /// Loads the files that are new or have changed, each regardless of the others.
    pub async fn refresh(&mut self, sources: BTreeSet<PathBuf>, haproxy: &Haproxy) -> Copies {
        let sources = BTreeMap::from_iter(sources.into_iter().map(|it| (it.clone(), files(&it))));
        let paths: BTreeSet<_> = sources.values().flatten().collect();
        self.files.retain(|it, _| paths.contains(it));
        let mut changed = BTreeMap::new();
        for path in paths {
            let stamp = stamp(path);
            if self.files.get(path).is_none_or(|it| it.stamp != stamp) {
                changed.insert(path, copy(path, haproxy));
                self.files.entry(path.clone()).or_default().stamp = stamp;
            }
        }
        let names = Vec::from_iter(changed.values().flatten().map(|it| it.name.clone()));
        let refused = refusals(&names, haproxy).await;
        for (path, copied) in changed {
            let checked =
                copied
                    .map_err(|it| format!("{it:#}"))
                    .and_then(|it| match refused.get(&it.name) {
                        Some(reason) => Err(reason.replace(&it.name, &path.to_string_lossy())),
                        None => Ok(it),
                    });
            if let Some(file) = self.files.get_mut(path) {
                file.update(path, checked, haproxy).await;
            }
        }
        for (path, file) in &mut self.files {
            if file.error.is_none() && file.version.as_ref().is_some_and(Version::has_expired) {
                file.fail(path, EXPIRED);
            }
        }
        let bad_files = self.files.iter().filter(|(path, it)| it.is_bad(path));
        self.bad_files.store(bad_files.count(), Ordering::Relaxed);

        let mut before = std::mem::take(&mut self.copies);
        for (source, paths) in sources {
            let last = before.remove(&source).and_then(Result::ok);
            let copies = self.list(&paths, last.as_deref(), haproxy);
            // A directory may be missing or empty for a moment while it is replaced.
            self.copies
                .insert(source, copies.or_else(|it| last.ok_or(it)));
        }
        self.copies.clone()
    }

    /// Returns the copies of some files, and after them their list. A line of configuration has
    /// room for only 30 files. `last` is the previous result.
    fn list(
        &self,
        paths: &[PathBuf],
        last: Option<&[String]>,
        haproxy: &Haproxy,
    ) -> Result<Vec<String>, String> {
        let files = paths.iter().map(|it| &self.files[it]);
        let mut versions = Vec::from_iter(files.clone().filter_map(|it| it.version.as_ref()));
        if versions.is_empty() {
            return Err(files
                .filter_map(|it| it.error.clone())
                .next()
                .unwrap_or_default());
        }
        // Of two certificates for a name, HAProxy takes the first.
        versions.sort_by_cached_key(|it| it.has_expired());
        let mut names = Vec::from_iter(versions.iter().map(|it| it.name.clone()));
        // The self-signed one is only a fallback, and must not win a name from another certificate.
        let is_fallback = paths == [haproxy.dir.path.join(SELF_SIGNED)];
        let lines = names.join("\n") + if is_fallback { " localhost\n" } else { "\n" };
        let list = format!("{DIRECTORY}/{:016x}.list", stable_hash(lines.as_bytes()));
        if last.and_then(<[_]>::last) != Some(&list) {
            haproxy
                .dir
                .write(&list, lines)
                .map_err(|it| format!("{it:#}"))?;
        }
        names.push(list);
        Ok(names)
    }

    /// Deletes the copies that are no longer current.
    pub fn remove_unused(&self, work_dir: &Path) {
        let used = self.copies.values().flatten().flatten();
        let used: BTreeSet<_> = used.map(|it| work_dir.join(it)).collect();
        for entry in fs::read_dir(work_dir.join(DIRECTORY))
            .into_iter()
            .flatten()
            .flatten()
        {
            if !used.contains(&entry.path()) {
                _ = fs::remove_file(entry.path());
            }
        }
    }
}

impl File {
    /// Takes in new contents, unless they are worse than an earlier version.
    async fn update(&mut self, path: &Path, checked: Result<Version, String>, haproxy: &Haproxy) {
        (self.version, self.error) = (checked.clone().ok(), None);
        let error = match &checked {
            Ok(version) if !version.has_expired() => return,
            Ok(_) => EXPIRED,
            Err(error) => error,
        };
        for version in saved_versions(path, haproxy) {
            let is_better = checked.is_err() || !version.has_expired();
            if is_better
                && refusals(std::slice::from_ref(&version.name), haproxy)
                    .await
                    .is_empty()
            {
                self.version = Some(version);
                break;
            }
        }
        self.fail(path, error);
    }

    fn fail(&mut self, path: &Path, reason: &str) {
        let error = format!("{}: {reason}", path.display());
        self.error = Some(error.clone());
        match self.version {
            _ if !self.is_bad(path) => {}
            Some(_) => tracing::warn!("serving the last usable version of the certificate {error}"),
            None => tracing::warn!("leaving out the certificate {error}"),
        }
    }

    /// Labels name marathon-lb's path to get the default certificates, so it need not exist.
    fn is_bad(&self, path: &Path) -> bool {
        self.error.is_some()
            && (self.version.is_some() || path != Path::new(MARATHON_LB_CERTIFICATE))
    }
}

/// Returns the path of a self-signed certificate, which is made once for a work directory.
pub(crate) fn self_signed(haproxy: &Haproxy, domain: &str) -> Result<PathBuf> {
    let path = haproxy.dir.path.join(SELF_SIGNED);
    if !fs::metadata(&path).is_ok_and(|it| it.len() > 0) {
        let names = ["localhost".to_owned(), format!("*.{domain}")];
        let made = rcgen::generate_simple_self_signed(names)?;
        haproxy.dir.write(
            SELF_SIGNED,
            made.cert.pem() + &made.signing_key.serialize_pem(),
        )?;
    }
    Ok(path)
}

/// Returns the certificate files of a directory as HAProxy would choose them, or else the source.
fn files(source: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(source) else {
        return vec![source.to_owned()];
    };
    let is_certificate = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_extra = [".key", ".issuer", ".ocsp", ".sctl"]
            .iter()
            .any(|it| name.ends_with(it));
        path.is_file() && !name.starts_with('.') && !is_extra
    };
    let mut files: Vec<_> = entries
        .flatten()
        .map(|it| it.path())
        .filter(is_certificate)
        .collect();
    files.sort();
    if files.is_empty() {
        files.push(source.to_owned());
    }
    files
}

fn key_file(certificate: &Path) -> PathBuf {
    certificate.with_added_extension("key")
}

fn stamp(path: &Path) -> Stamp {
    let found = [fs::metadata(path), fs::metadata(key_file(path))]
        .into_iter()
        .flatten();
    found
        .map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec()))
        .collect()
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let metadata = fs::metadata(path)?;
    ensure!(!metadata.is_dir(), "the directory holds no certificate");
    let is_plausible = metadata.is_file() && (1..=MAX_FILE_BYTES).contains(&metadata.len());
    ensure!(is_plausible, "expected a PEM file of at most 1 MiB");
    Ok(fs::read(path)?)
}

/// Returns how the names of a file's copies begin.
fn prefix(path: &Path) -> String {
    format!("{:016x}-", stable_hash(path.as_os_str().as_bytes()))
}

/// Returns when the first certificate expires, if it can be parsed. HAProxy judges the rest.
fn not_after(pem: &[u8]) -> Option<ASN1Time> {
    let mut blocks = Pem::iter_from_buffer(pem).map_while(Result::ok);
    let block = blocks.find(|it| it.label == "CERTIFICATE")?;
    Some(block.parse_x509().ok()?.validity().not_after)
}

/// Copies a file with its key to the work directory.
fn copy(path: &Path, haproxy: &Haproxy) -> Result<Version> {
    let mut pem = read(path)?;
    if key_file(path).exists() {
        pem.push(b'\n');
        pem.extend(read(&key_file(path)).context("cannot read its .key file")?);
    }
    let text = String::from_utf8_lossy(&pem);
    ensure!(
        text.contains("BEGIN CERTIFICATE"),
        "it holds no PEM certificate"
    );
    // HAProxy 2.6 would accept a chain that breaks off.
    let count = |marker| text.matches(marker).count();
    ensure!(
        count("-----BEGIN ") == count("-----END "),
        "it is incomplete"
    );
    ensure!(
        text.contains("PRIVATE KEY-----"),
        "it has no private key; append the key, or put it in {}",
        key_file(path).display()
    );
    let name = format!("{DIRECTORY}/{}{:016x}.pem", prefix(path), stable_hash(&pem));
    fs::create_dir_all(haproxy.dir.path.join(DIRECTORY))?;
    haproxy.dir.write(&name, &pem)?;
    Ok(Version {
        name,
        not_after: not_after(&pem),
    })
}

/// Returns the copies of a file that are in the work directory, the newest first.
fn saved_versions(path: &Path, haproxy: &Haproxy) -> Vec<Version> {
    let prefix = prefix(path);
    let saved = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok();
        let name = name.filter(|it| it.starts_with(&prefix) && it.ends_with(".pem"))?;
        let metadata = entry.metadata().ok()?;
        // A link that an earlier run has left may lead to another user's file.
        if !metadata.is_file() && !haproxy.dir.owns_overflow() {
            return None;
        }
        let not_after = not_after(&read(&entry.path()).ok()?);
        let name = format!("{DIRECTORY}/{name}");
        Some((metadata.modified().ok()?, Version { name, not_after }))
    };
    let entries = fs::read_dir(haproxy.dir.path.join(DIRECTORY))
        .into_iter()
        .flatten();
    let mut versions = Vec::from_iter(entries.flatten().filter_map(saved));
    versions.sort_by_key(|it| it.0);
    versions.into_iter().rev().map(|it| it.1).collect()
}

/// Returns the copies that HAProxy refuses, with its reasons. It bisects, so that many good files
/// take only one check.
async fn refusals(names: &[String], haproxy: &Haproxy) -> BTreeMap<String, String> {
    const LIST: &str = "candidate.list";
    let check = async |names: &[String]| {
        haproxy.dir.write(LIST, names.join("\n") + "\n")?;
        let config = format!("frontend check\n  bind unix@check.sock ssl crt-list {LIST}\n");
        haproxy.check(&config).await
    };
    let (mut groups, mut refused) = (vec![names], BTreeMap::new());
    while let Some(group) = groups.pop().filter(|it| !it.is_empty()) {
        let reason = check(group)
            .await
            .unwrap_or_else(|it| Some(format!("{it:#}")));
        match (reason, group) {
            (None, _) => {}
            (Some(reason), [name]) => {
                // The cause comes after the positions in our own files. HAProxy 3 repeats it.
                let reason = reason.rsplit(" : ").next().unwrap_or_default();
                let reason = reason.split_inclusive("'.").next().unwrap_or_default();
                refused.insert(name.clone(), format!("HAProxy refuses it: {reason}"));
            }
            (Some(_), _) => groups.extend(<[_; 2]>::from(group.split_at(group.len() / 2))),
        }
    }
    refused
}
