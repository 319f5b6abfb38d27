//! The preemption settings: those of `--preemption`, and the replicated overrides that
//! `tepui preemption` sets.

use core::time::Duration;

use serde_json::json;
use tepui_auth::acls::Action;
use tepui_model::id::Principal;
use tepui_model::role;
use tepui_state::{MASTER_VARIABLES_VERSION, master_variables};

use crate::config::{MAX_GRACE_SECONDS, PreemptionOverrides, RolePriority};
use crate::machine::Machine;

/// Maximum number of roles with overrides, and of bytes in the name of one.
const MAX_ROLES: usize = 1024;
const MAX_ROLE_BYTES: usize = 255;

impl RolePriority {
    /// Checks that the fields agree.
    ///
    /// # Errors
    /// Names the field that cannot apply.
    pub fn validate(&self) -> Result<(), &'static str> {
        if self.lends && !self.preempts {
            Err("lends: the role could not take its guarantee back; also set preempts")
        } else {
            Ok(())
        }
    }
}

impl Machine {
    fn preemption_overrides(&self) -> PreemptionOverrides {
        let stored = (self.state).variable(master_variables::OWNER, master_variables::PREEMPTION);
        let overrides = stored.and_then(|it| serde_json::from_slice(&it.value).ok());
        overrides.unwrap_or_default()
    }

    /// Combines the flag with the stored overrides.
    pub(crate) fn load_preemption(&mut self) {
        let overrides = self.preemption_overrides();
        self.preemption = self.config.preemption.clone();
        let roles = overrides.roles.into_iter();
        let roles = roles.filter_map(|(role, setting)| Some((role, setting?)));
        self.preemption.roles.extend(roles);
        if let Some(Ok(grace)) = overrides.grace_seconds.map(Duration::try_from_secs_f64) {
            self.preemption.grace_period = grace;
        }
    }

    /// Applies all of a change to the overrides, or none of it.
    pub(crate) fn update_preemption(&mut self, change: PreemptionOverrides) -> Result<(), String> {
        let version = self.state.cluster_version();
        if version < MASTER_VARIABLES_VERSION {
            return Err(format!(
                "preemption settings need cluster version {MASTER_VARIABLES_VERSION}, and the \
                 cluster is at version {version}: upgrade all masters, then run `tepui master upgrade`"
            ));
        }
        if (change.grace_seconds).is_some_and(|it| !(0.0..=MAX_GRACE_SECONDS).contains(&it)) {
            return Err(format!("grace_seconds: expected 0 to {MAX_GRACE_SECONDS}"));
        }
        let mut overrides = self.preemption_overrides();
        overrides.grace_seconds = change.grace_seconds.or(overrides.grace_seconds);
        for (name, setting) in &change.roles {
            if name.len() > MAX_ROLE_BYTES {
                return Err(format!("roles: a name has at most {MAX_ROLE_BYTES} bytes"));
            }
            role::validate(name).map_err(|error| format!("role '{name}': {error}"))?;
            match setting {
                Some(it) => {
                    it.validate().map_err(|it| format!("role '{name}': {it}"))?;
                    overrides.roles.insert(name.clone(), *setting);
                }
                None if overrides.roles.remove(name).is_some() => {}
                None if self.config.preemption.roles.contains_key(name) => {
                    return Err(format!(
                        "role '{name}': its settings come from the masters' --preemption; override \
                         them with `tepui preemption set --exempt`"
                    ));
                }
                None => {}
            }
        }
        if overrides.roles.len() > MAX_ROLES {
            return Err(format!(
                "roles: at most {MAX_ROLES} can have settings; set them on a parent role"
            ));
        }
        let json = serde_json::to_vec(&overrides).map_err(|it| it.to_string())?;
        self.write_master_variable(master_variables::PREEMPTION, Some(json));
        self.load_preemption();
        self.load_quotas(change.roles.into_keys());
        self.allocation_schedule.trigger(self.now);
        Ok(())
    }

    /// Returns the settings of the roles that the principal may view, in JSON.
    pub(crate) fn render_preemption(&self, principal: Option<&Principal>) -> String {
        let (overrides, rules) = (self.preemption_overrides(), &self.config.authorizer);
        let roles = self.preemption.roles.iter();
        let visible =
            roles.filter(|(it, _)| rules.is_authorized(principal, Action::ViewRoles, Some(it)));
        let roles = visible.map(|(role, setting)| {
            let mut row = json!(setting);
            row["role"] = json!(role);
            row["source"] = json!(if overrides.roles.contains_key(role) {
                "command"
            } else {
                "flag"
            });
            row
        });
        let grace_seconds = self.preemption.grace_period.as_secs_f64();
        json!({"grace_seconds": grace_seconds, "roles": Vec::from_iter(roles)}).to_string()
    }
}
