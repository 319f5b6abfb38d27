//! Counts what the archive holds, and deletes what is too old or does not fit. It lists only this
//! cluster's folder, and keeps no listing in memory.

use super::{Archive, current, is_in_charge, next_turn, now};
use crate::api::context::AppContext;
use futures_util::TryStreamExt as _;
use std::{
    collections::BTreeMap,
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};
use tepui_archive::{
    Kind, layout,
    retention::{Holder, Usage},
    volume_backup::{self, DATA_EXTENSION, Fate},
};
use tepui_archive_store::{Object, StoreError};
use tepui_service::observability::settled_clock;

const INTERVAL: Duration = Duration::from_secs(3600);
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// A full archive is swept again when this part of its size has been written.
const WRITTEN_PART: u64 = 20;
const DELETE_BATCH: usize = 1000;
/// After this, data without a manifest is not being verified any more.
const UNVERIFIED_SECONDS: u64 = 7 * 86_400;

/// The outcome of the last sweep.
#[derive(Debug, Default)]
pub(super) struct Swept {
    pub usage: Usage,
    /// In seconds since the epoch.
    pub counted_at: Option<u64>,
    pub problem: Option<String>,
    /// When each holder last lost something to the archive's size.
    pub cut_at: BTreeMap<Holder, u64>,
    next_at: Option<Instant>,
}

pub(super) async fn run(app: &AppContext) {
    loop {
        let archive = next_turn(app).await;
        if !archive.needs_sweep() {
            continue;
        }
        archive.new_bytes.store(0, Relaxed);
        let outcome = archive.sweep(app).await;
        let mut swept = archive.swept.lock();
        swept.next_at =
            Some(Instant::now() + outcome.as_ref().map_or(RETRY_INTERVAL, |()| INTERVAL));
        swept.problem = outcome.err().map(|error| error.to_string());
    }
}

/// Deletes objects in batches.
struct Deleter<'a> {
    app: &'a AppContext,
    archive: &'a Archive,
    keys: Vec<String>,
}

impl Deleter<'_> {
    async fn add(&mut self, key: String) -> Result<(), StoreError> {
        self.keys.push(key);
        if self.keys.len() >= DELETE_BATCH {
            self.flush().await?;
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), StoreError> {
        let keys = std::mem::take(&mut self.keys);
        if keys.is_empty() || !self.archive.may_delete(self.app) {
            return Ok(());
        }
        self.archive.store.delete(&keys).await
    }
}

impl Archive {
    /// A sweep may outlast the leadership, or the settings with which it began.
    fn may_delete(&self, app: &AppContext) -> bool {
        is_in_charge(app) && current(app).is_some_and(|archive| archive.settings == self.settings)
    }

    fn needs_sweep(&self) -> bool {
        let (swept, size, written) = (
            self.swept.lock(),
            self.settings.size_bytes(),
            self.new_bytes.load(Relaxed),
        );
        let may_be_full =
            swept.usage.total().saturating_add(written) > size && written > size / WRITTEN_PART;
        may_be_full || swept.next_at.is_none_or(|time| time <= Instant::now())
    }

    async fn sweep(&self, app: &AppContext) -> Result<(), StoreError> {
        let mut usage = self.delete_old(app, &BTreeMap::new()).await?;
        let cutoffs = usage.cutoffs(self.settings.size_bytes());
        if !cutoffs.is_empty() {
            usage = self.delete_old(app, &cutoffs).await?;
        }
        let mut swept = self.swept.lock();
        swept
            .cut_at
            .extend(cutoffs.into_keys().map(|holder| (holder, now())));
        (swept.usage, swept.counted_at) = (usage, Some(now()));
        Ok(())
    }

    /// Returns the time before which objects of a kind are too old.
    pub(super) fn oldest_kept(&self, kind: Kind) -> u64 {
        (settled_clock::earliest_now() as u64).saturating_sub(self.settings.retention(kind))
    }

    /// Deletes what is older than its kind's retention or its holder's cutoff, and counts the rest.
    async fn delete_old(
        &self,
        app: &AppContext,
        cutoffs: &BTreeMap<Holder, u64>,
    ) -> Result<Usage, StoreError> {
        let mut usage = Usage::default();
        let mut deleter = Deleter {
            app,
            archive: self,
            keys: Vec::new(),
        };
        let cutoff = |holder: &Holder| cutoffs.get(holder).copied().unwrap_or(0);
        let newest_backup = self.newest_masters_backup().await?;
        for kind in [Kind::Logs, Kind::Results, Kind::Masters] {
            let (oldest, mut objects) = (self.oldest_kept(kind), self.store.list(kind.name()));
            while let Some(Object {
                key,
                bytes,
                written_at,
            }) = objects.try_next().await?
            {
                let holder = layout::owner_of(&key);
                if newest_backup
                    .as_ref()
                    .is_some_and(|(_, newest)| *newest == key)
                {
                    usage.add(&holder, kind, bytes, None);
                } else if written_at < oldest.max(cutoff(&holder)) {
                    deleter.add(key).await?;
                } else {
                    usage.add(&holder, kind, bytes, Some(written_at));
                }
            }
        }
        let (backups, unverified) = self.read_catalog().await?;
        let manifests: Vec<_> = backups.iter().map(|backup| &backup.manifest).collect();
        let fates = volume_backup::fates(&manifests, self.oldest_kept(Kind::Volumes));
        for (backup, fate) in backups.iter().zip(fates) {
            let (holder, manifest) = (Some(backup.owner.clone()), &backup.manifest);
            let age = (fate != Fate::Protected).then_some(manifest.taken_at);
            if fate != Fate::Expired && age.is_none_or(|taken_at| taken_at >= cutoff(&holder)) {
                usage.add(&holder, Kind::Volumes, manifest.stored_bytes, age);
            } else if self.may_delete(app) {
                self.delete_backup(backup).await?;
            }
        }
        let abandoned_before =
            (settled_clock::earliest_now() as u64).saturating_sub(UNVERIFIED_SECONDS);
        for object in unverified {
            if object.key.ends_with(DATA_EXTENSION) && object.written_at < abandoned_before {
                deleter.add(object.key).await?;
            }
        }
        deleter.flush().await?;
        Ok(usage)
    }
}
