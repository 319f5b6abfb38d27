//! Finds the dangerous actions that ACLs allow to every account. Mesos ACLs allow whatever they do
//! not mention, and most were written before some of these actions existed.

use super::{
    Acls,
    Action::{self, *},
    EnforcedBy,
};

/// The requests that stop or enter the workloads of others, each with the actions that it needs.
const DANGEROUS_REQUESTS: &[&[Action]] = &[
    &[TeardownFrameworks],
    &[DrainAgents],
    &[MarkAgentsGone],
    &[StartMaintenances],
    &[
        LaunchNestedContainersAsUser,
        LaunchNestedContainersUnderParentWithUser,
    ],
    &[
        LaunchNestedContainerSessionsAsUser,
        LaunchNestedContainerSessionsUnderParentWithUser,
    ],
    &[AttachContainersInput],
    &[KillNestedContainers],
    &[LaunchStandaloneContainers],
    &[KillStandaloneContainers],
];

/// What to do about [`Acls::open_actions_problem`].
pub const OPEN_ACTIONS_REMEDY: &str = "allow these actions to named principals only, and end the rules of \
                                       each with one for principals of type NONE";

impl Acls {
    /// Returns a sentence that names the dangerous actions which `daemon` allows, on at least one
    /// object, to an account that no rule lists.
    pub fn open_actions_problem(&self, daemon: EnforcedBy) -> Option<String> {
        let permissive = self.permissive?;
        let is_open = |action: &Action| {
            // A master also authorizes the calls that it forwards to agents.
            let applies =
                daemon != EnforcedBy::Agent || action.row().enforced_by != EnforcedBy::Master;
            applies && self.decide_for_some(None, *action).unwrap_or(permissive)
        };
        let keys: Vec<&str> = DANGEROUS_REQUESTS
            .iter()
            .filter(|actions| actions.iter().all(is_open))
            .map(|actions| actions[0].row().key)
            .collect();
        (!keys.is_empty()).then(|| {
            format!(
                "every account can stop or enter the tasks of others through {}",
                keys.join(", ")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acls::{Authorizer, DefaultPolicy, OperatorSet};
    use serde_json::{Value, json};

    fn authorizer(acls: Option<&Value>) -> Authorizer {
        let acls = acls.map(|acls| Acls::parse(&acls.to_string()).unwrap().0);
        Authorizer::new(acls, OperatorSet::Named(["ops".to_owned()].into()))
    }

    fn warning(acls: &Value, daemon: EnforcedBy) -> String {
        authorizer(Some(acls))
            .open_actions_problem(daemon)
            .unwrap_or_default()
    }

    #[test]
    fn rules_for_tepui_actions_keep_the_default_permissions() {
        let defaults = authorizer(None);
        for own in [UseVariables, BackupState, ManageMasters, UseSecrets] {
            let rule =
                json!({"principals": {"values": ["eve"]}, own.row().field: {"type": "NONE"}});
            let acls = json!({"comment": "a note", own.row().key: [rule]});
            let rules = authorizer(Some(&acls));
            assert!(!rules.replaces_defaults());
            assert!(!rules.is_authorized(Some(&"eve".into()), own, None));
            assert_eq!(warning(&acls, EnforcedBy::Master), "");
            for action in Action::ALL {
                for principal in [None, Some("ops".into()), Some("a".into()), Some("b".into())] {
                    assert_eq!(
                        rules.authorize(principal.as_ref(), *action, Some("a")),
                        defaults.authorize(principal.as_ref(), *action, Some("a")),
                    );
                }
            }
        }
    }

    #[test]
    fn mesos_acls_keep_their_meaning_and_name_what_they_open() {
        for acls in [
            json!({}),
            json!({"use_secrets": [], "permissive": true}),
            json!({"use_secrets": [], "run_tasks": []}),
            json!({"use_secrets": [], "set_quotas": []}),
        ] {
            for action in Action::ALL {
                if action.row().default_policy == DefaultPolicy::OwnerOrOperator {
                    let rules = authorizer(Some(&acls));
                    assert!(rules.is_authorized(Some(&"a".into()), *action, Some("b")));
                    assert!(warning(&acls, EnforcedBy::Master).contains(action.row().key));
                    assert!(!warning(&acls, EnforcedBy::Agent).contains(action.row().key));
                }
            }
        }
        assert_eq!(
            warning(&json!({"permissive": false}), EnforcedBy::Master),
            ""
        );
    }

    #[test]
    fn an_action_is_open_unless_unlisted_accounts_are_denied_every_object() {
        let (any, none) = (json!({"type": "ANY"}), json!({"type": "NONE"}));
        let named = json!({"values": ["root"]});
        let rule = |principals, users| json!({"principals": principals, "users": users});
        for (permissive, rules, is_open) in [
            (true, vec![rule(&named, &any)], true),
            (true, vec![rule(&none, &named)], true),
            (true, vec![rule(&named, &any), rule(&none, &any)], false),
            (true, vec![rule(&any, &none)], false),
            (false, vec![rule(&named, &any)], false),
            (false, vec![rule(&any, &named)], true),
        ] {
            let acls = json!({
                "permissive": permissive,
                "launch_nested_container_sessions_as_user": [rule(&any, &any)],
                "launch_nested_container_sessions_under_parent_with_user": rules,
            });
            for daemon in [EnforcedBy::Master, EnforcedBy::Agent] {
                assert_eq!(
                    warning(&acls, daemon).contains("sessions"),
                    is_open,
                    "{acls}"
                );
            }
        }
    }
}
