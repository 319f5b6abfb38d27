//! Serves [`BACKUP_ROUTE`](tepui_protocol::volumes::BACKUP_ROUTE): the passes of a backup of one instance.
//!
//! The last pass is written to a local file while the instance is frozen, so a slow archive never keeps
//! it frozen.

use super::{
    context::ApiContext,
    volume_copies::{require_master, volume_dir},
};
use crate::shell::volume_copy::{self, Manifest};
use axum::{body::Body, response::Response};
use http::StatusCode;
use std::{
    fs::File,
    io::{self, BufWriter, Seek as _, Write},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};
use tepui_agent_machine::model::wire::CommandInfo;
use tepui_protocol::volumes::{BackupRequest, copy_record::Kind, write_record};
use tepui_service::http::{
    api_error::ApiError,
    blocking_pipe,
    body::{self, HttpRejection},
    common_endpoints::run_blocking,
    routing::RoutedRequest,
};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(3600);
const MAX_FROZEN_TIME: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error("the instance cannot be frozen: {0}")]
    Freeze(#[from] tepui_containerizer::FreezeError),
    #[error("its latest changes could not be read within 30 seconds; give its backup a command")]
    TooSlow,
    #[error(transparent)]
    Copy(#[from] io::Error),
}

pub(super) async fn handle(
    app: Arc<ApiContext>,
    request: RoutedRequest,
) -> Result<Response, HttpRejection> {
    require_master(&request.parts, "tepui volume backup")?;
    let backup = serde_json::from_slice(&body::read(&request.parts.headers, request.body).await?);
    let backup: BackupRequest = backup.map_err(|error| ApiError::bad_request(error.to_string()))?;
    let conflict = |reason| ApiError::new(StatusCode::CONFLICT, reason);
    let mut volumes = Vec::new();
    for id in &backup.volumes {
        let dir = volume_dir(&app, &backup.role, id).await?;
        app.volumes.check_data(&dir).map_err(conflict)?;
        volumes.push(dir);
    }
    let users = app.containerizer.users_of_volumes(&volumes);
    if let Some(command) = backup.command.clone() {
        let not_running = || {
            conflict(
                "the backup's command cannot run, because the instance has not started".to_owned(),
            )
        };
        let container = users.first().ok_or_else(not_running)?;
        let command = CommandInfo {
            value: Some(command),
            ..CommandInfo::default()
        };
        match app
            .containerizer
            .exec(container, &command, Some(COMMAND_TIMEOUT))
            .await
        {
            Ok(exit) if exit.is_success() => {}
            Ok(exit) => {
                return Err(conflict(format!("the backup's command has failed ({exit:?})")).into());
            }
            Err(error) => return Err(conflict(tepui_errors::chain(&error)).into()),
        }
    }
    let (mut output, stream) = blocking_pipe::writer();
    tokio::spawn(run_blocking(move || {
        if let Err(error) = write_passes(&app, &backup, &volumes, &mut output) {
            // The master reads no further than the first failure, or is gone.
            let _ = write_record(&mut output, Kind::Failure(error.to_string()));
        }
        let _ = output.flush();
    }));
    Ok(Response::new(Body::from_stream(stream)))
}

/// Writes one pass over each volume, as a difference to those that `sent` describes.
fn write_pass(
    volumes: &[PathBuf],
    sent: Vec<Manifest>,
    is_frozen: bool,
    output: &mut (impl Write + Send),
) -> io::Result<Vec<Manifest>> {
    let mut sent = sent.into_iter();
    let send =
        |dir: &PathBuf| volume_copy::send(dir, sent.next().unwrap_or_default(), is_frozen, output);
    volumes.iter().map(send).collect()
}

/// Blocks.
fn write_passes(
    app: &ApiContext,
    backup: &BackupRequest,
    volumes: &[PathBuf],
    output: &mut (impl Write + Send),
) -> Result<(), BackupError> {
    let (needs_freeze, mut sent) = (backup.command.is_none(), Vec::new());
    for _ in 0..backup.passes() - u32::from(needs_freeze) {
        sent = write_pass(volumes, sent, false, output)?;
    }
    if needs_freeze {
        let last_pass = spool_while_frozen(app, volumes.to_vec(), sent);
        let mut spool = tokio::runtime::Handle::current().block_on(last_pass)?;
        spool.rewind()?;
        io::copy(&mut spool, output)?;
    }
    Ok(())
}

/// Thaws in time even if the volume's disk hangs.
async fn spool_while_frozen(
    app: &ApiContext,
    volumes: Vec<PathBuf>,
    sent: Vec<Manifest>,
) -> Result<File, BackupError> {
    let work_dir = &app.settings.work_dir;
    let file = tempfile::tempfile_in(work_dir)?;
    let room = tepui_safe_fs::writable_bytes(work_dir).unwrap_or_default() / 2;
    let users = app.containerizer.users_of_volumes(&volumes);
    let _frozen = app.containerizer.freeze(&users).await?;
    let mut spool = BufWriter::new(Spool {
        file: file.try_clone()?,
        room,
        deadline: Instant::now() + MAX_FROZEN_TIME,
    });
    let copy = run_blocking(move || write_pass(&volumes, sent, true, &mut spool));
    tokio::time::timeout(MAX_FROZEN_TIME, copy)
        .await
        .map_err(|_| BackupError::TooSlow)??;
    Ok(file)
}

/// A file that takes a limited amount, for a limited time.
struct Spool {
    file: File,
    room: u64,
    deadline: Instant,
}

impl Write for Spool {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if Instant::now() > self.deadline {
            return Err(io::Error::other(BackupError::TooSlow));
        }
        let too_large =
            || io::Error::other("the latest changes need more than half of the agent's free disk");
        self.room = self
            .room
            .checked_sub(data.len() as u64)
            .ok_or_else(too_large)?;
        self.file.write_all(data).map(|()| data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
