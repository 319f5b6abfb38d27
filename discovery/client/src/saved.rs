//! The file from which a program starts while no master answers. It has two lines of JSON: a
//! [`Header`], and a snapshot of the table without the apps' definitions.

use anyhow::{Context as _, Result, ensure};
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File},
    io::{ErrorKind, Read as _},
    path::Path,
    time::SystemTime,
};
use tepui_endpoints::{Table, Update};

pub(crate) const FILE: &str = "table.json";
/// Raised when an earlier release would misread the file.
const FORMAT: u32 = 1;
const MAX_BYTES: u64 = 1 << 30;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Header {
    pub format: u32,
    /// The CRC-32 of the second line, without its line feed.
    pub checksum: u32,
    /// In seconds since the epoch.
    pub saved_at: u64,
    /// The [`Cluster::fingerprint`](crate::Cluster::fingerprint) with which the table was received.
    pub masters: String,
}

/// Returns the saved table, if there is one.
pub(crate) fn read(dir: &Path) -> Result<Option<(Header, Table)>> {
    let file = match File::open(dir.join(FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    ensure!(file.metadata()?.len() <= MAX_BYTES, "it exceeds 1 GiB");
    let mut text = String::new();
    file.take(MAX_BYTES).read_to_string(&mut text)?;
    decode(&text).map(Some)
}

pub(crate) fn decode(text: &str) -> Result<(Header, Table)> {
    let (header, body) = text.split_once('\n').context("it is truncated")?;
    let header: Header = serde_json::from_str(header).context("its header is damaged")?;
    ensure!(
        header.format == FORMAT,
        "it has format {}, and this release reads format {FORMAT}",
        header.format
    );
    let body = body.trim_end_matches('\n');
    ensure!(
        crc32fast::hash(body.as_bytes()) == header.checksum,
        "its checksum does not match"
    );
    let mut table = Table::default();
    table.apply(serde_json::from_str::<Update>(body)?);
    Ok((header, table))
}

/// Replaces the saved table atomically, and returns its size. After a failure, the old one remains.
pub(crate) fn write(dir: &Path, masters: &str, table: &Table) -> Result<usize> {
    let body = serde_json::to_vec(&table.snapshot(&()))?;
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let header = serde_json::to_vec(&Header {
        format: FORMAT,
        checksum: crc32fast::hash(&body),
        saved_at: now.as_secs(),
        masters: masters.to_owned(),
    })?;
    let path = dir.join(FILE);
    let content = [&header[..], b"\n", &body, b"\n"].concat();
    let result =
        fs::create_dir_all(dir).and_then(|()| tepui_safe_fs::replace_file(&path, &content));
    result.with_context(|| format!("cannot write {}", path.display()))?;
    Ok(body.len())
}
