//! Carries the data of a backup between an agent and the archive. The leader encrypts and decrypts it, so
//! no agent has the key.

use super::{
    Archive, now, require,
    volumes::{Backup, Target},
};
use crate::api::{context::AppContext, volume_copies::post_to};
use anyhow::{Context as _, Result, anyhow, bail};
use axum::body::Body;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{
    io::{self, Read, Write},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tepui_archive::volume_backup::{DATA_EXTENSION, MANIFEST_EXTENSION, Manifest, SavedVolume};
use tepui_archive_store::encryption;
use tepui_master_machine::model::AgentId;
use tepui_protocol::volumes::{
    BACKUP_ROUTE, BackupRequest, RECEIVE_ROUTE, copy_record::Kind, read_record, write_record,
};
use tepui_service::{
    http::{api_error::ApiError, blocking_pipe, common_endpoints::run_blocking},
    security::access::ClientIdentity,
    tunnel::percent_encode,
};
use tepui_workload::{backup_policy::DEFAULT_KEEP, services::id::instance_index};
use tokio_util::io::{StreamReader, SyncIoBridge};

/// An agent may sync a whole disk before it sends more.
const STALL_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const BYTES_PER_MEGABYTE: f64 = 1_048_576.0;

fn from_agent(error: ApiError) -> anyhow::Error {
    anyhow!("{}", error.message.trim_end())
}

/// Takes a backup, reads it back, and stores its manifest.
pub(super) async fn take(
    app: &AppContext,
    archive: &Archive,
    target: &Target,
    id: String,
) -> Result<()> {
    let key = app.peers.keys.current.as_ref();
    let key =
        key.context("backups are encrypted, and the masters have no --encryption_key_file")?;
    let request = BackupRequest {
        role: target.volumes[0].role.clone(),
        volumes: target
            .volumes
            .iter()
            .map(|volume| volume.id.clone())
            .collect(),
        command: target
            .policy
            .as_ref()
            .and_then(|policy| policy.command.clone()),
    };
    let manifest = Manifest {
        id,
        service: target.service.clone(),
        instance: target.instance.clone(),
        index: instance_index(&target.instance),
        taken_at: now(),
        keep: backups_to_keep(archive, target).await?,
        key_id: key.id().to_string(),
        passes: request.passes(),
        ..Manifest::default()
    };
    let mut backup = Backup {
        owner: target.owner.clone(),
        manifest,
    };
    let data = post_to(
        app,
        &target.agent,
        BACKUP_ROUTE,
        serde_json::to_vec(&request)?.into(),
    );
    let data = data.await.map_err(from_agent)?;
    let size_mb: f64 = target.volumes.iter().map(|volume| volume.size_mb).sum();
    let max_bytes = (size_mb * BYTES_PER_MEGABYTE) as u64 * u64::from(request.passes());
    let data_key = backup.key(DATA_EXTENSION);
    backup.manifest.stored_bytes =
        store_encrypted(archive, &data_key, max_bytes, key.passphrase(), data).await?;
    let sizes = verify(app, archive, &backup, target.volumes.len()).await;
    if sizes.is_err() {
        let _ = archive.store.delete(&[data_key]).await;
    }
    let volumes = target
        .volumes
        .iter()
        .zip(sizes?)
        .map(|(volume, bytes)| SavedVolume {
            container_path: volume.container_path.clone(),
            // A sparse file counts with its whole size.
            used_mb: (bytes as f64 / BYTES_PER_MEGABYTE).min(volume.size_mb),
        });
    backup.manifest.volumes = volumes.collect();
    archive
        .new_bytes
        .fetch_add(backup.manifest.stored_bytes, Relaxed);
    Ok(archive
        .store
        .put(
            &backup.key(MANIFEST_EXTENSION),
            serde_json::to_vec(&backup.manifest)?,
        )
        .await?)
}

/// The policy is a label of the running task. A stopped instance takes `keep` from its newest backup.
async fn backups_to_keep(archive: &Archive, target: &Target) -> Result<u32> {
    if let Some(policy) = &target.policy {
        return Ok(policy.keep);
    }
    let (backups, _) = archive.read_catalog().await?;
    let manifests = backups.iter().map(|backup| &backup.manifest);
    let own = manifests.filter(|manifest| manifest.instance == target.instance);
    let newest = own.max_by_key(|manifest| manifest.taken_at);
    Ok(newest.map_or(DEFAULT_KEEP, |manifest| manifest.keep))
}

/// Returns the size of the object.
async fn store_encrypted(
    archive: &Archive,
    key: &str,
    max_bytes: u64,
    passphrase: String,
    data: Body,
) -> Result<u64> {
    let data = stream::try_unfold(data.into_data_stream(), |mut data| async move {
        let chunk = tokio::time::timeout(STALL_TIMEOUT, data.try_next()).await?;
        io::Result::Ok(
            chunk
                .map_err(|error| io::Error::other(error.to_string()))?
                .map(|chunk| (chunk, data)),
        )
    });
    let ((mut plain, feed), (output, encrypted)) =
        (blocking_pipe::reader(data), blocking_pipe::writer());
    let encrypt = run_blocking(move || {
        let mut output = encryption::encrypt(&passphrase, output)?;
        io::copy(&mut plain, &mut output)?;
        output.finish()?.flush()
    });
    let mut object = archive.store.writer(key, max_bytes)?;
    let store = async {
        let (mut encrypted, mut bytes) = (encrypted.boxed(), 0);
        while let Some(chunk) = encrypted.try_next().await? {
            bytes += chunk.len() as u64;
            object.put(chunk).await?;
        }
        anyhow::Ok(bytes)
    };
    let ((), encrypted, stored) = tokio::join!(feed, encrypt, store);
    match stored.and_then(|bytes| Ok(encrypted.map(|()| bytes)?)) {
        Ok(bytes) => Ok(tokio::io::AsyncWriteExt::shutdown(&mut object)
            .await
            .map(|()| bytes)?),
        Err(error) => {
            let _ = object.abort().await;
            Err(error)
        }
    }
}

/// Returns the passes of a backup, for a blocking thread to read.
async fn open(
    app: &AppContext,
    archive: &Archive,
    backup: &Backup,
) -> Result<impl Read + Send + use<>> {
    let (keys, wanted) = (&app.peers.keys, &backup.manifest.key_id);
    let key = keys
        .current
        .iter()
        .chain(&keys.previous)
        .find(|key| key.id().to_string() == *wanted);
    let key = key.with_context(|| {
        format!("it is encrypted with key {wanted}; add that to the masters' --encryption_key_file")
    })?;
    let pieces = archive
        .store
        .read(&backup.key(DATA_EXTENSION), backup.manifest.stored_bytes);
    let encrypted = SyncIoBridge::new(StreamReader::new(pieces.map_err(io::Error::other).boxed()));
    let passphrase = key.passphrase();
    Ok(run_blocking(move || encryption::decrypt(&passphrase, encrypted)).await?)
}

/// Copies one pass over one volume, and returns the size of its files.
fn copy_pass(input: &mut impl Read, output: &mut impl Write) -> Result<u64> {
    let mut bytes = 0_u64;
    loop {
        let record = read_record(input)?;
        let is_end = matches!(record, Kind::End(_));
        match &record {
            Kind::Failure(reason) => bail!("{reason}"),
            Kind::Entry(entry) => bytes = bytes.saturating_add(entry.size),
            Kind::Piece(_) | Kind::End(_) => {}
        }
        write_record(output, record)?;
        if is_end {
            return Ok(output.flush().map(|()| bytes)?);
        }
    }
}

/// Checks that the archive returns every pass whole. Returns the size of each volume's files.
async fn verify(
    app: &AppContext,
    archive: &Archive,
    backup: &Backup,
    volumes: usize,
) -> Result<Vec<u64>> {
    let (mut input, passes) = (open(app, archive, backup).await?, backup.manifest.passes);
    run_blocking(move || {
        let mut sizes = vec![0; volumes];
        for _ in 0..passes {
            for size in &mut sizes {
                *size = copy_pass(&mut input, &mut io::sink())?;
            }
        }
        Ok(sizes)
    })
    .await
}

/// New volumes on one agent, one for each of a backup.
#[derive(Clone, Copy)]
pub(in crate::api) struct NewVolumes<'a> {
    pub agent: &'a AgentId,
    pub role: &'a str,
    pub ids: &'a [String],
}

/// Fills new volumes from a backup that the client may read. `count` is told of the bytes as they pass.
pub(in crate::api) async fn restore(
    app: &AppContext,
    client: &ClientIdentity,
    id: &str,
    volumes: NewVolumes<'_>,
    count: Arc<dyn Fn(usize) + Send + Sync>,
) -> Result<()> {
    let archive = require(app).map_err(from_agent)?;
    let backup = archive
        .find_backup(app, client, id)
        .await
        .map_err(from_agent)?;
    let (passes, saved) = (backup.manifest.passes, backup.manifest.volumes.len());
    anyhow::ensure!(
        saved == volumes.ids.len(),
        "the backup has {saved} volumes, not {}",
        volumes.ids.len()
    );
    let mut input = open(app, &archive, &backup)
        .await
        .context("cannot read the backup")?;
    for pass in 1..=passes {
        for volume in volumes.ids {
            let [role, volume] = [volumes.role, volume].map(percent_encode);
            let route = format!(
                "{RECEIVE_ROUTE}?role={role}&id={volume}&last={}",
                pass == passes
            );
            let ((mut output, records), count) = (blocking_pipe::writer(), count.clone());
            let records = Body::from_stream(records.inspect_ok(move |chunk| count(chunk.len())));
            let copy = run_blocking(move || {
                let copied = copy_pass(&mut input, &mut output);
                // The agent then answers with the reason.
                if let Err(error) = &copied {
                    let _ =
                        write_record(&mut output, Kind::Failure(format!("the backup: {error:#}")));
                }
                (copied, input)
            });
            let (received, (copied, rest)) =
                tokio::join!(post_to(app, volumes.agent, &route, records), copy);
            received.map(drop).map_err(from_agent)?;
            (_, input) = (copied?, rest);
        }
    }
    Ok(())
}
