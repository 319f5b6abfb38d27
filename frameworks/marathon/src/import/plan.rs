//! Chooses the import action for each app, and formats the plan for the user.

use super::source::SourceApp;
use serde_json::{Value, json};
use std::{collections::BTreeMap, fmt::Write as _};

/// The action taken for one app.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum ImportAction {
    /// Create the app, or scale it up from zero, with this many instances.
    Start(u64),
    /// Create the app with zero instances, for the given reason.
    Define(&'static str),
    /// Replace the app's definition and keep its current instance count.
    Replace(u64),
    /// The app is already up to date on the target.
    Unchanged,
    /// Leave the app unchanged, for the given reason.
    Skip(String),
    /// The app cannot be imported, for the given reason.
    Reject(String),
}

/// The command-line options that apply to every app.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ImportPolicy {
    /// `--suspended`: create apps with zero instances.
    pub suspended: bool,
    /// `--replace`: replace definitions that differ on the target.
    pub replace: bool,
}

impl ImportPolicy {
    /// Returns the instance count for an app that does not exist on the target, and the reason if
    /// it is zero.
    fn initial_instances(self, app: &SourceApp) -> (u64, &'static str) {
        match () {
            () if app.instances == 0 => (0, "suspended on the source"),
            () if app.has_stateful_volumes() => (0, "volume data is not imported"),
            () if self.suspended => (0, "--suspended"),
            () => (app.instances, ""),
        }
    }

    /// Returns the definition to send to the target. `target_instances` is the app's instance count
    /// there, if it exists.
    pub fn request_body(self, app: &SourceApp, target_instances: Option<u64>) -> Value {
        let mut body = app.body.clone();
        let instances = target_instances.unwrap_or_else(|| self.initial_instances(app).0);
        let (key, value) = if app.is_pod() {
            ("scaling", json!({"kind": "fixed", "instances": instances}))
        } else {
            ("instances", instances.into())
        };
        body.insert(key.to_owned(), value);
        Value::Object(body)
    }

    /// Chooses the action for an app. `dry_run` is whether the definition differs from the
    /// target's, or the reason why the target rejected it.
    pub fn choose_action(
        self,
        app: &SourceApp,
        target_instances: Option<u64>,
        dry_run: Result<bool, String>,
    ) -> ImportAction {
        let differs = match dry_run {
            Ok(differs) => differs,
            Err(reason) => return ImportAction::Reject(reason),
        };
        let (desired, reason) = self.initial_instances(app);
        let Some(target_instances) = target_instances else {
            return match desired {
                0 => ImportAction::Define(reason),
                _ => ImportAction::Start(desired),
            };
        };
        match (differs, target_instances) {
            (true, _) if self.replace => ImportAction::Replace(target_instances),
            (true, _) => ImportAction::Skip(
                "definition differs on the target; use --replace to overwrite it".into(),
            ),
            (false, 0) if desired > 0 => ImportAction::Start(desired),
            (false, _) if target_instances == app.instances || target_instances == desired => {
                ImportAction::Unchanged
            }
            (false, _) => ImportAction::Skip(format!(
                "has {} on the target and {} on the source",
                format_instance_count(target_instances),
                app.instances
            )),
        }
    }
}

impl ImportAction {
    /// Returns the app's instance count after the action, or `None` if nothing is changed.
    pub fn instances(&self) -> Option<u64> {
        match self {
            ImportAction::Start(count) | ImportAction::Replace(count) => Some(*count),
            ImportAction::Define(_) => Some(0),
            ImportAction::Unchanged | ImportAction::Skip(_) | ImportAction::Reject(_) => None,
        }
    }

    /// Returns the verb and the details for the app's line in the plan.
    fn columns(&self) -> (&'static str, String) {
        match self {
            ImportAction::Start(instances) => ("start", format_instance_count(*instances)),
            ImportAction::Define(reason) => ("define", format!("0 instances: {reason}")),
            ImportAction::Replace(instances) => (
                "replace",
                format!("keeps {}", format_instance_count(*instances)),
            ),
            ImportAction::Unchanged => ("same", String::new()),
            ImportAction::Skip(reason) => ("leave", reason.clone()),
            ImportAction::Reject(reason) => ("cannot", reason.clone()),
        }
    }
}

fn format_instance_count(instances: u64) -> String {
    match instances {
        1 => "1 instance".to_owned(),
        count => format!("{count} instances"),
    }
}

/// Formats the plan: one line per app, except for unchanged apps, which are only counted.
pub(super) fn format_actions(actions: &BTreeMap<String, ImportAction>) -> String {
    let listed = actions
        .iter()
        .filter(|(_, it)| **it != ImportAction::Unchanged);
    let width = listed.clone().map(|(id, _)| id.len()).max().unwrap_or(0);
    let mut text = String::new();
    for (id, action) in listed {
        let (verb, details) = action.columns();
        let line = format!("  {verb:8}{id:width$}  {details}");
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "{}", line.trim_end());
    }
    let unchanged = actions
        .values()
        .filter(|it| **it == ImportAction::Unchanged)
        .count();
    if unchanged > 0 {
        let _ = writeln!(text, "  {unchanged} already imported");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn app(instances: u64, container: Value) -> SourceApp {
        let body = json!({"container": container});
        SourceApp {
            body: body.as_object().cloned().unwrap_or_default(),
            instances,
        }
    }

    #[test]
    fn existing_apps_are_not_changed_without_replace() {
        let (same, differs) = (false, true);
        let (plain, disk) = (json!({}), json!({"volumes": [{"persistent": {}}]}));
        let policy = |suspended, replace| ImportPolicy { suspended, replace };
        let check =
            |policy: ImportPolicy, app: &SourceApp, target_instances, dry_run, expected: &str| {
                let (verb, details) = policy
                    .choose_action(app, target_instances, Ok(dry_run))
                    .columns();
                assert_eq!(format!("{verb} {details}").trim(), expected);
            };
        let (three, none) = (app(3, plain.clone()), app(0, plain));
        let default_policy = policy(false, false);
        check(default_policy, &three, None, differs, "start 3 instances");
        check(default_policy, &three, Some(0), same, "start 3 instances");
        check(default_policy, &three, Some(3), same, "same");
        check(
            default_policy,
            &three,
            Some(5),
            same,
            "leave has 5 instances on the target and 3 on the source",
        );
        check(
            default_policy,
            &none,
            Some(5),
            same,
            "leave has 5 instances on the target and 0 on the source",
        );
        check(
            default_policy,
            &none,
            None,
            differs,
            "define 0 instances: suspended on the source",
        );
        check(
            policy(true, false),
            &three,
            None,
            differs,
            "define 0 instances: --suspended",
        );
        check(policy(true, false), &three, Some(0), same, "same");
        check(
            policy(false, true),
            &three,
            Some(5),
            differs,
            "replace keeps 5 instances",
        );
        let rejected = default_policy.choose_action(&three, None, Err("/cpus: too few".into()));
        assert_eq!(rejected, ImportAction::Reject("/cpus: too few".into()));
        let disk = app(1, disk);
        let expected_for_volumes = "define 0 instances: volume data is not imported";
        check(default_policy, &disk, None, differs, expected_for_volumes);
        // The import never starts an app with volumes, whether or not its data has been copied.
        check(default_policy, &disk, Some(0), same, "same");
        check(default_policy, &disk, Some(1), same, "same");
        assert_eq!(default_policy.request_body(&disk, None)["instances"], 0);
        assert_eq!(default_policy.request_body(&three, Some(5))["instances"], 5);
    }
}
