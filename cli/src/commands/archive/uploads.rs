//! Stores local files in the archive, for jobs to name as an input.

use crate::{
    Context,
    confirm::{self, Impact},
    exit_code::FailureKind,
    output::{self, TableColumn},
};
use anyhow::{Context as _, Result, ensure};
use futures_util::StreamExt as _;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{Read as _, Write},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};
use tepui_archive::{
    api::{MAX_UPLOAD_PARTS, UPLOAD_FOLDER, UPLOADS_PATH, Upload},
    pack,
};
use tepui_service::http::blocking_pipe;
use tepui_workload::results::{UPLOAD_PREFIX, check_upload_name};

const MAX_FILES: usize = 100_000;

const COLUMNS: &[TableColumn<Upload>] = &[
    ("NAME", |upload| upload.name.clone()),
    ("AGE", |upload| {
        output::format_age(Some(upload.uploaded_at as f64))
    }),
    ("SIZE", |upload| HumanBytes(upload.bytes).to_string()),
];

/// Local files, by their paths in the upload.
type Files = BTreeMap<PathBuf, (PathBuf, fs::Metadata)>;

/// Adds a file, or all in a directory. Links are followed; the kernel ends a loop of them.
fn collect(local: &Path, stored: PathBuf, files: &mut Files) -> Result<()> {
    let shown = || local.display().to_string();
    let metadata = fs::metadata(local).with_context(shown)?;
    if metadata.is_dir() {
        for entry in fs::read_dir(local).with_context(shown)? {
            let name = entry?.file_name();
            collect(&local.join(&name), stored.join(name), files)?;
        }
        return Ok(());
    }
    let refuse = |problem: &str| FailureKind::Usage.error(format!("{}: {problem}", shown()));
    ensure!(
        metadata.is_file(),
        refuse("only files and directories can be uploaded")
    );
    ensure!(
        files.len() < MAX_FILES,
        refuse("an upload has at most 100,000 files; pack them with tar")
    );
    let earlier = files.insert(stored, (local.to_owned(), metadata));
    ensure!(
        earlier.is_none(),
        refuse("another file has the same name; upload their common directory")
    );
    Ok(())
}

fn write_tar(files: Files, output: impl Write) -> Result<()> {
    let mut archive = tar::Builder::new(output);
    for (stored, (local, metadata)) in files {
        let shown = || local.display().to_string();
        let modified = metadata.mtime().try_into().unwrap_or(0);
        let mut header = pack::file_header(metadata.len(), metadata.mode() & 0o777, modified);
        let mut content = File::open(&local).with_context(shown)?.take(metadata.len());
        archive
            .append_data(&mut header, stored, &mut content)
            .with_context(shown)?;
        ensure!(
            content.limit() == 0,
            "{} has shrunk while it was read",
            shown()
        );
    }
    Ok(archive.into_inner()?.flush()?)
}

pub(super) async fn store(context: &Context, name: &str, paths: &[PathBuf]) -> Result<()> {
    check_upload_name(name).map_err(|error| FailureKind::Usage.error(error.to_string()))?;
    let (folder, mut files) = (Path::new(UPLOAD_FOLDER).join(name), Files::new());
    for path in paths {
        collect(
            path,
            folder.join(path.file_name().unwrap_or_default()),
            &mut files,
        )?;
    }
    let (count, size) = (
        files.len(),
        files.values().map(|(_, metadata)| metadata.len()).sum(),
    );
    ensure!(
        count > 0 && size < MAX_UPLOAD_PARTS * pack::PART_BYTES,
        FailureKind::Usage.error("an upload has at least one file, and less than 32 GiB")
    );
    let (api, id) = (context.api()?, uuid::Uuid::new_v4().to_string());
    let style = ProgressStyle::with_template("{bar:30} {bytes} of {total_bytes}, {eta} left")?;
    let progress = ProgressBar::new(size).with_style(style);
    let (pipe, chunks) = blocking_pipe::writer();
    let writer = tokio::task::spawn_blocking(move || write_tar(files, pipe));
    let mut tar = tokio_util::io::StreamReader::new(chunks.boxed());
    let mut bytes = 0;
    for number in 0.. {
        let mut part = Vec::new();
        let mut limited = tokio::io::AsyncReadExt::take(&mut tar, pack::PART_BYTES);
        if tokio::io::copy(&mut limited, &mut part).await? == 0 {
            break;
        }
        api.put_bytes(
            &format!("{UPLOADS_PATH}?name={name}&id={id}&part={number}"),
            &part,
        )
        .await?;
        bytes += part.len() as u64;
        progress.set_position(bytes);
    }
    writer.await??;
    let query = [("name", name), ("id", &id), ("bytes", &bytes.to_string())];
    api.request("POST", UPLOADS_PATH, &query, &Value::Null)
        .await?;
    progress.finish_and_clear();
    let message = format!(
        "uploaded {} with {}; a job gets them with `inputs: [\"{UPLOAD_PREFIX}{name}\"]`",
        output::format_count(count, "file"),
        HumanBytes(size)
    );
    output::print_result(
        context,
        &json!({"name": name, "files": count, "bytes": size}),
        &message,
    )
}

pub(super) async fn list(context: &Context) -> Result<()> {
    let response = context.api()?.master(UPLOADS_PATH, &[]).await?;
    let uploads = Vec::<Upload>::deserialize(&response["uploads"])?;
    output::print_table_or(context, &uploads, COLUMNS, "no uploads found")?;
    Ok(())
}

pub(super) async fn remove(context: &Context, name: &str) -> Result<()> {
    confirm::prompt(
        context,
        Impact::Normal,
        &format!("Delete the upload {name}?"),
    )?;
    context
        .api()?
        .request("DELETE", UPLOADS_PATH, &[("name", name)], &Value::Null)
        .await?;
    output::print_result(
        context,
        &json!({"removed": name}),
        &format!("deleted the upload {name}"),
    )
}
