//! Reads local files, and sends them along as a service's `files`.

use crate::{
    Local, LocalFile, MAX_LOCAL_BYTES, MAX_SENT_FILES, Place, Report, Result, Workspace,
    service::{Service, push},
    tree::Item,
};
use serde_json::json;

const MAX_FILE_BYTES: usize = 64 << 10;
const MAX_TOTAL_BYTES: usize = 128 << 10;

pub(crate) fn read(workspace: &dyn Workspace, path: &str, place: &Place) -> Result<Local> {
    workspace
        .read(path)
        .map_err(|error| place.problem(format!("cannot read {path}: {error}")))
}

pub(crate) fn read_file(workspace: &dyn Workspace, path: &str, place: &Place) -> Result<Vec<u8>> {
    match read(workspace, path, place)? {
        Local::File(file) if file.bytes.len() <= MAX_LOCAL_BYTES => Ok(file.bytes),
        Local::File(_) => {
            Err(place.problem(format!("{path} has more than {} MB", MAX_LOCAL_BYTES >> 20)))
        }
        Local::Directory(_) => Err(place.problem(format!("{path} is a directory; name a file"))),
        Local::Absent => Err(place.problem(format!("{path} does not exist; create it"))),
    }
}

/// Makes the local file `source` appear at `target`, in place of one that was sent there before.
pub(crate) fn send(
    service: &mut Service<'_>,
    item: &Item,
    source: &str,
    target: &str,
    file: &LocalFile,
    report: &mut Report,
) -> Result<()> {
    let refuse = |reason: &str| {
        item.problem(format!(
            "cannot send {source} along: {reason}. Copy code into the image. For existing data, mount a named \
             volume and fill it with `tepui cp`, or mount the absolute path of a host that has the data"
        ))
    };
    if let Some(sent) = service.app["files"].as_array_mut() {
        sent.retain(|other| other["path"] != target);
    }
    let sent = service.app["files"]
        .as_array()
        .map_or(&[][..], Vec::as_slice);
    let sent_bytes: usize = sent
        .iter()
        .filter_map(|other| other["content"].as_str())
        .map(str::len)
        .sum();
    if sent.len() >= MAX_SENT_FILES
        || file.bytes.len() > MAX_FILE_BYTES
        || sent_bytes + file.bytes.len() > MAX_TOTAL_BYTES
    {
        let (each, total) = (MAX_FILE_BYTES >> 10, MAX_TOTAL_BYTES >> 10);
        return Err(refuse(&format!(
            "a service takes {MAX_SENT_FILES} files, of {each} KB each and {total} KB in all"
        )));
    }
    let text = str::from_utf8(&file.bytes)
        .ok()
        .filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| refuse("it is not UTF-8 text"))?;
    if file.is_executable {
        report
            .warnings
            .push(item.problem(format!("{source} will not be executable; run it with sh")));
    }
    push(
        &mut service.app["files"],
        json!({"path": target, "content": text}),
    );
    Ok(())
}
