//! Client command handling: computes the new definitions and creates the deployment that rolls them
//! out.

use super::{
    MarathonScheduler, activity,
    app_state::{AppState, AppTarget},
    cancel::CANCELED_REASON,
    plan, records,
};
use crate::{
    CommandRejection, CommandReply, Deployment, DeploymentId, MarathonCommand, PathId, Version,
    command::{RequestedChange, SecretValue},
    event::{MarathonEvent, PodChange},
    shares,
    state::{self, RootGroupChanges},
    teams,
    update::{self, RejectedUpdate, RootGroupUpdate},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tepui_auth::teams::Access;
use tepui_framework_machine::{RecordWrite, StoredRecord, Timestamp};

/// Options that control how a change is deployed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DeployOptions<'a> {
    /// Cancel conflicting deployments.
    pub force: bool,
    /// Wait for conflicting deployments.
    pub queue: bool,
    /// Only return the plan.
    pub dry_run: bool,
    /// The deployment that this change rolls back, and the reason.
    pub rollback_of: Option<(DeploymentId, &'a str)>,
    /// The earlier version that the client asked to restore.
    pub restores: Option<Version>,
    /// Who asks for the change, unless the scheduler makes it by itself.
    pub access: Option<&'a Access>,
}

impl DeployOptions<'_> {
    /// Returns the options that a client's command asks for.
    pub fn of(command: &MarathonCommand) -> DeployOptions<'_> {
        DeployOptions {
            force: command.force,
            queue: command.queue,
            dry_run: command.dry_run,
            rollback_of: None,
            restores: activity::restored_version(&command.change),
            access: Some(&command.origin.access),
        }
    }
}

impl MarathonScheduler {
    pub(super) fn handle_command(&mut self, command: &MarathonCommand) -> CommandReply {
        let access = &command.origin.access;
        if let Err(rejection) = teams::authorize_command(access, &self.state, &command.change) {
            return CommandReply::Rejected(rejection);
        }
        let options = DeployOptions::of(command);
        match &command.change {
            RequestedChange::Kill {
                instances,
                scale: true,
                ..
            } => self.kill_and_scale(instances, command, options),
            RequestedChange::Kill {
                instances, wipe, ..
            } => self.kill_instances(instances, *wipe),
            RequestedChange::CancelDeployment(id) => self.cancel_deployment(*id, command.force),
            RequestedChange::ResetDelay(id) => {
                if self.reset_launch_backoff(id) {
                    CommandReply::Done
                } else {
                    let message = format!("Application {id} not found in tasks queue.");
                    CommandReply::Rejected(CommandRejection::NotFound(message))
                }
            }
            RequestedChange::SetSecret(name, value) => self.set_secret(access, name, value.clone()),
            RequestedChange::ReportDrained { balanced, drained } => {
                self.handle_drain_status(balanced.as_deref(), drained);
                CommandReply::Done
            }
            RequestedChange::ReportAgentFailures(report) => {
                self.handle_agent_failures(report);
                CommandReply::Done
            }
            RequestedChange::DiscardOrphans(id) => self.discard_orphans(id),
            RequestedChange::ReportMeasurements(measurements) => {
                self.autoscale(measurements);
                CommandReply::Done
            }
            RequestedChange::ReportTraffic(id, version, traffic) => {
                self.handle_traffic(id, *version, *traffic);
                CommandReply::Done
            }
            RequestedChange::Promote(id) => self.promote(id, command.force),
            RequestedChange::Move(id, step) => self.step_move(id, step, command.force),
            RequestedChange::RestoreVolumes(id, released) => {
                self.restore_volumes(id, released, command)
            }
            _ => self.apply_definition_change(command, options),
        }
    }

    /// Returns the version for the next change. Versions increase strictly, even if the clock goes
    /// backward.
    pub(super) fn next_version(&self) -> Version {
        let after_last = self.state.version.after(Duration::from_millis(1));
        self.now.wall.max(after_last)
    }

    pub(super) fn apply_definition_change(
        &mut self,
        command: &MarathonCommand,
        options: DeployOptions<'_>,
    ) -> CommandReply {
        let version = self.next_version();
        let gate = &self.storage_quota.feature_gate;
        let gives_short_names = gate.check(&crate::features::SHORT_NAMES).is_ok();
        let computed = update::compute_update(
            &self.state,
            &self.settings,
            command,
            version,
            gives_short_names,
        );
        let next = match computed {
            Ok(next) => next,
            Err(RejectedUpdate {
                rejection,
                group: group_id,
            }) => {
                if let Some(group) = group_id.filter(|_| !options.dry_run) {
                    self.emit_event(MarathonEvent::GroupChangeFailed(
                        group,
                        version,
                        rejection.to_string(),
                    ));
                }
                return CommandReply::Rejected(rejection);
            }
        };
        let access = &command.origin.access;
        let decision = teams::authorize_changes(access, &self.state, &self.settings, &next.changes);
        if let Err(rejection) = decision {
            return CommandReply::Rejected(rejection);
        }
        if matches!(command.change, RequestedChange::PatchGroup(..)) && !options.dry_run {
            return self.patch_groups(next);
        }
        let defined = match &command.change {
            RequestedChange::CreateApp(_) => next.created_app.clone(),
            RequestedChange::UpdateApp { app, .. } => next.tree.apps.get(app).cloned(),
            _ => None,
        };
        let changes = next.changes.apps.values();
        let pod_changes: Vec<PodChange> = changes.filter_map(PodChange::of).collect();
        let reply = self.accept_deployment(next, options);
        if let CommandReply::DeploymentStarted { .. } = reply {
            if let Some(app) = defined.filter(|it| !it.is_pod()) {
                self.emit_event(MarathonEvent::ApiPost(command.origin.clone(), app));
            }
            for change in pod_changes {
                self.emit_event(MarathonEvent::PodChanged(command.origin.clone(), change));
            }
        }
        reply
    }

    /// Applies a change of group settings to the current version, without a deployment.
    fn patch_groups(&mut self, next: RootGroupUpdate) -> CommandReply {
        let existing = self.state.history.changes.get(&next.version);
        let mut merged =
            existing.map_or_else(RootGroupChanges::default, |it| RootGroupChanges::clone(it));
        for (id, change) in next.changes.groups {
            let from = match merged.groups.remove(&id) {
                Some(earlier) => earlier.from,
                None => change.from,
            };
            let to = change.to;
            merged.groups.insert(id, state::ValueChange { from, to });
        }
        let writes = records::writes_for_changes(next.version, &merged);
        if let Err(error) = self.storage_quota.check_writes(&writes) {
            return CommandReply::Rejected(error.into());
        }
        self.out.writes.extend(writes);
        self.state.groups = next.tree.groups;
        let changes = &mut self.state.history.changes;
        changes.insert(next.version, Arc::new(merged));
        CommandReply::Done
    }

    /// Stores the new definitions and creates their deployment. Rejects the change if it conflicts
    /// with another deployment or exceeds the storage quota.
    pub(super) fn accept_deployment(
        &mut self,
        mut next: RootGroupUpdate,
        options: DeployOptions<'_>,
    ) -> CommandReply {
        let mut from_baselines = next.changes.clone();
        let is_forced_change = options.force && options.rollback_of.is_none();
        let rollback_versions = if is_forced_change {
            self.rebase(&mut from_baselines)
        } else {
            BTreeMap::new()
        };
        let steps = plan::plan_steps(&next.tree, &from_baselines);
        if options.dry_run {
            return CommandReply::Plan(steps, next.changes);
        }
        let mut deployment = Deployment {
            id: DeploymentId(self.ids.next_uuid(self.now.wall)),
            version: next.version,
            steps: steps.into(),
            current_step: 0,
            step_started_at: self.now.wall,
            changes: Arc::new(next.changes.clone()),
            waits_for: BTreeSet::new(),
            deadline: None,
            is_rollback: options.rollback_of.is_some(),
            rollback_versions,
            vacated_agents: BTreeMap::new(),
            pre_deploys: BTreeSet::new(),
            canaries: BTreeSet::new(),
            resizes: false,
        };
        deployment.hold_back(&from_baselines, next.is_rollback);
        (deployment.pre_deploys).retain(|it| !self.has_passed_pre_deploy(&next.tree.apps[it]));
        let conflicts =
            self.conflicting_deployments(&deployment, options.rollback_of.map(|(id, _)| id));
        if is_forced_change && self.take_over_held_apps(&conflicts, &mut next) {
            return self.accept_deployment(next, options);
        }
        // A change that waits behind a held version would deploy it even after its rollback.
        let builds_on_held = (self.held_apps(&conflicts).into_iter())
            .any(|it| next.changes.apps.contains_key(it) && options.rollback_of.is_none());
        if !conflicts.is_empty() && !options.force && (!options.queue || builds_on_held) {
            let rejection = CommandRejection::Locked(conflicts);
            let event =
                MarathonEvent::GroupChangeFailed(next.group, next.version, rejection.to_string());
            self.emit_event(event);
            return CommandReply::Rejected(rejection);
        }
        let writes = records::writes_for_changes(next.version, &next.changes);
        let deployment_writes =
            records::writes_for_deployment(deployment.id, None, Some(&deployment));
        let all_writes: Vec<RecordWrite> =
            writes.iter().cloned().chain(deployment_writes).collect();
        let changes = &next.changes;
        let is_removal = changes.apps.values().all(|it| it.to.is_none())
            && changes.groups.values().all(|it| it.to.is_none());
        let admitted = if is_removal {
            let checked = self.storage_quota.check_removal(&all_writes);
            checked.map_err(CommandRejection::from)
        } else {
            // A team that is over its share can still scale down.
            let charged = changes
                .apps
                .iter()
                .filter(|(_, it)| match (&it.from, &it.to) {
                    (Some(from), Some(to)) => {
                        to.instances >= from.instances
                            || to.version_info.configured_at != from.version_info.configured_at
                    }
                    (_, to) => to.is_some(),
                });
            let ids = charged.map(|it| it.0).chain(changes.groups.keys());
            self.check_storage(options.access, ids.map(PathId::as_str), &all_writes)
        };
        if let Err(rejection) = admitted {
            return CommandReply::Rejected(rejection);
        }
        if !deployment.is_rollback {
            deployment.deadline = self.deployment_deadline(&deployment);
        }
        let continued = self.continued_pre_deploy(&deployment, &next);
        self.out.writes.extend(writes);
        self.state.instance_count = self.state.instance_count_after(&next.changes);
        self.state.ports = next.ports;
        self.state.groups = next.tree.groups;
        self.state.apps = next.tree.apps;
        self.state.version = next.version;
        self.record_version(next.version, &deployment.changes);
        self.prune_autoscaling(&deployment.changes);
        self.register_deployment(&deployment);
        if let Some((id, _)) = options.rollback_of {
            self.undo_adoptions(id);
        }
        if options.force {
            // Abort the newest first, so that aborting one does not start another that is queued
            // behind it.
            for id in conflicts.into_iter().rev() {
                let reason = options.rollback_of.filter(|(it, _)| *it == id);
                let reason = reason.map_or(CANCELED_REASON, |(_, it)| it);
                self.abort_deployment_except(id, reason, continued.as_ref());
            }
        } else {
            // The rollback of a deployment that has not started does not wait for that deployment,
            // but does wait for the ones ahead of it.
            let rolled_back = options.rollback_of.map(|(id, _)| id);
            let others = conflicts.into_iter().filter(|it| Some(*it) != rolled_back);
            let others: Vec<DeploymentId> = others.collect();
            if let Some((id, reason)) = options.rollback_of {
                self.abort_deployment(id, reason);
            }
            if !others.is_empty() {
                deployment.waits_for = others.iter().copied().collect();
                self.emit_event(MarathonEvent::DeploymentQueued(deployment.id, others));
            }
        }
        let id = deployment.id;
        self.report_accepted(&deployment, options);
        self.submit_deployment(deployment);
        self.emit_event(MarathonEvent::GroupChanged(next.group, next.version));
        CommandReply::DeploymentStarted {
            id,
            version: next.version,
            app: next.created_app,
            created: next.created,
        }
    }

    /// Registers a deployment with each app that it affects.
    fn register_deployment(&mut self, deployment: &Deployment) {
        let key = (deployment.version, deployment.id);
        for app in deployment.affected_apps() {
            let app_state = self.app_states.entry(app.clone()).or_insert_with(|| {
                // A new app has no definition or instances yet.
                AppState::new(None, AppTarget::Maintain(0), &self.settings)
            });
            app_state.deployments.insert(key);
        }
    }

    fn submit_deployment(&mut self, deployment: Deployment) {
        // Definitions of apps that no step affects take effect immediately.
        let unaffected = deployment.changes.apps.keys();
        let affected = deployment.affected_apps();
        let unaffected: Vec<PathId> = unaffected
            .filter(|it| !affected.contains(it))
            .cloned()
            .collect();
        for app in unaffected {
            let has_no_deployments = self
                .app_states
                .get(&app)
                .is_none_or(|it| it.deployments.is_empty());
            if has_no_deployments {
                let (definition, target) = self.default_target(&app);
                self.set_app_target(&app, definition, target, None);
            }
        }
        let deployment = self.put_deployment(deployment);
        self.start_deployment(&deployment);
    }

    /// Returns the deployments that affect any of the same apps, plus `extra`, in the order they
    /// were accepted.
    fn conflicting_deployments(
        &self,
        deployment: &Deployment,
        extra: Option<DeploymentId>,
    ) -> Vec<DeploymentId> {
        let affected = deployment.affected_apps().into_iter();
        let app_states = affected.filter_map(|it| self.app_states.get(it));
        let deployments = app_states.flat_map(|it| &it.deployments).copied();
        let extra = extra.and_then(|it| Some((self.state.deployments.get(&it)?.version, it)));
        let all: BTreeSet<(Version, DeploymentId)> = deployments.chain(extra).collect();
        all.into_iter().map(|(_, id)| id).collect()
    }

    /// Returns the deadline of a deployment, from the smallest `deadlineSeconds` among its apps.
    fn deployment_deadline(&self, deployment: &Deployment) -> Option<Timestamp> {
        let affected = deployment.affected_apps();
        let changes = deployment.changes.apps.iter();
        let changes = changes.filter(|(id, _)| affected.contains(id));
        let apps = changes.filter_map(|(_, change)| change.to.as_ref());
        let seconds = apps.filter_map(|it| it.upgrade.deadline_seconds).min()?;
        Some(self.now.wall.after(Duration::from_secs(seconds.into())))
    }

    /// Checks that writes fit into the storage quota, and into the share of each team that has one of
    /// the `paths`. Those who deploy in all teams are not held to shares.
    fn check_storage<'a>(
        &self,
        access: Option<&'a Access>,
        paths: impl IntoIterator<Item = &'a str>,
        writes: &[RecordWrite],
    ) -> Result<(), CommandRejection> {
        let quota = &self.storage_quota;
        let limited = access.filter(|access| access.deployed_teams().is_some());
        if let Some(directory) = limited.and_then(Access::directory) {
            let teams = paths
                .into_iter()
                .filter_map(|path| directory.team_of_path(path));
            for team in BTreeSet::from_iter(teams) {
                let share = shares::of_storage(quota.usage(), &self.settings, team, directory);
                let checked = share.check(team, quota.usage_after(share.used, writes));
                checked.map_err(|error| CommandRejection::QuotaExceeded(error.to_string()))?;
            }
        }
        Ok(quota.check_writes(writes)?)
    }

    fn set_secret(
        &mut self,
        access: &Access,
        name: &str,
        value: Option<SecretValue>,
    ) -> CommandReply {
        let record_name = records::secret_record_name(name);
        let write = match &value {
            Some(value) => RecordWrite::Put(StoredRecord {
                name: record_name,
                value: value.0.clone(),
            }),
            None => RecordWrite::Remove(record_name),
        };
        let admitted = self.check_storage(Some(access), [name], std::slice::from_ref(&write));
        if let Err(rejection) = admitted {
            return CommandReply::Rejected(rejection);
        }
        match value {
            Some(value) => drop(self.secrets.insert(name.to_owned(), value)),
            None => drop(self.secrets.remove(name)),
        }
        self.out.writes.push(write);
        self.retry_blocked_launches();
        CommandReply::Done
    }

    /// Lets the apps try again that a missing secret or the removal of their team has blocked.
    pub(super) fn retry_blocked_launches(&mut self) {
        let blocked = self
            .app_states
            .iter_mut()
            .filter(|(_, app_state)| app_state.launch_blocker.is_some());
        for (id, app_state) in blocked {
            app_state.launch_blocker = None;
            self.dirty_apps.insert(id.clone());
        }
    }
}
