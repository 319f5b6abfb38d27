//! Tests of every action in the table, and of ACL matching and validation.

use super::{
    Acls, Action, Authorizer, DefaultPolicy, ENDPOINTS, EnforcedBy, ObjectKind, OperatorSet,
};
use crate::Principal;

fn authorizer(acls: &str) -> Authorizer {
    let (acls, ignored) = Acls::parse(acls).unwrap_or_else(|error| panic!("{acls}: {error}"));
    assert!(ignored.is_empty(), "{ignored:?}");
    Authorizer::new(Some(acls), operator_set(&[]))
}

fn operator_set(operators: &[&str]) -> OperatorSet {
    OperatorSet::Named(operators.iter().map(|it| (*it).to_owned()).collect())
}

fn is_allowed(rules: &Authorizer, principal_name: &str, action: Action, object: &str) -> bool {
    let principal = (!principal_name.is_empty()).then(|| Principal::from(principal_name));
    let object = (!object.is_empty()).then_some(object);
    let result = rules.authorize(principal.as_ref(), action, object);
    let is_authorized = rules.is_authorized(principal.as_ref(), action, object);
    assert_eq!(result.is_ok(), is_authorized);
    result.is_ok()
}

/// The ACL keys of Mesos 1.11, each with its object field and whether a rule can name objects.
const MESOS_ACTIONS: &[(&str, &str, bool)] = &[
    ("register_frameworks", "roles", true),
    ("run_tasks", "users", true),
    ("reserve_resources", "roles", true),
    ("unreserve_resources", "reserver_principals", true),
    ("create_volumes", "roles", true),
    ("destroy_volumes", "creator_principals", true),
    ("teardown_frameworks", "framework_principals", true),
    ("update_weights", "roles", true),
    ("get_endpoints", "paths", true),
    ("get_quotas", "roles", true),
    ("update_quotas", "roles", true),
    ("view_frameworks", "users", true),
    ("view_tasks", "users", true),
    ("view_executors", "users", true),
    ("access_sandboxes", "users", true),
    ("access_mesos_logs", "logs", false),
    ("view_roles", "roles", true),
    ("view_flags", "flags", false),
    ("launch_nested_containers_as_user", "users", true),
    (
        "launch_nested_containers_under_parent_with_user",
        "users",
        true,
    ),
    ("kill_nested_containers", "users", true),
    ("wait_nested_containers", "users", true),
    ("launch_nested_container_sessions_as_user", "users", true),
    (
        "launch_nested_container_sessions_under_parent_with_user",
        "users",
        true,
    ),
    ("attach_containers_input", "users", true),
    ("attach_containers_output", "users", true),
    ("view_containers", "users", true),
    ("set_log_level", "level", false),
    ("remove_nested_containers", "users", true),
    ("register_agents", "agents", false),
    ("update_maintenance_schedules", "machines", false),
    ("get_maintenance_schedules", "machines", false),
    ("start_maintenances", "machines", false),
    ("stop_maintenances", "machines", false),
    ("get_maintenance_statuses", "machines", false),
    ("drain_agents", "agents", false),
    ("deactivate_agents", "agents", false),
    ("reactivate_agents", "agents", false),
    ("mark_agents_gone", "agents", false),
    ("launch_standalone_containers", "users", false),
    ("kill_standalone_containers", "users", false),
    ("wait_standalone_containers", "users", false),
    ("remove_standalone_containers", "users", false),
    ("view_standalone_containers", "users", false),
    (
        "modify_resource_provider_configs",
        "resource_providers",
        false,
    ),
    ("mark_resource_providers_gone", "resource_providers", false),
    ("view_resource_providers", "resource_providers", false),
    ("prune_images", "images", false),
    ("resize_volumes", "roles", true),
    ("create_block_disks", "roles", true),
    ("destroy_block_disks", "roles", true),
    ("create_mount_disks", "roles", true),
    ("destroy_mount_disks", "roles", true),
    ("destroy_raw_disks", "roles", true),
];

/// Tepui-specific actions.
const TEPUI_ACTIONS: &[(&str, &str, bool)] = &[
    ("use_variables", "variables", false),
    ("backup_state", "state", false),
    ("manage_masters", "masters", false),
    ("use_secrets", "secrets", true),
];

#[test]
fn every_action_follows_its_rules() {
    assert_eq!(Action::ALL.len(), MESOS_ACTIONS.len() + TEPUI_ACTIONS.len());
    for (key, field, names_objects) in MESOS_ACTIONS.iter().chain(TEPUI_ACTIONS) {
        let action = Action::ALL.iter().find(|it| it.row().key == *key);
        let action = *action.unwrap_or_else(|| panic!("{key} is missing"));
        assert_eq!(action.row().field, *field, "{key}");
        let (one, other) = match action.row().objects {
            ObjectKind::Paths => (ENDPOINTS[0], ENDPOINTS[1]),
            _ => ("one", "other"),
        };
        // Only `a` is allowed, and only on `one` if objects can be named.
        let object = if *names_objects {
            format!(r#"{{"values": ["{one}"]}}"#)
        } else {
            r#"{"type": "ANY"}"#.to_owned()
        };
        let allow_only_a = format!(
            r#"{{"permissive": false, "{key}": [
                {{"principals": {{"values": ["a"]}}, "{field}": {object}}}]}}"#
        );
        let allow_only_a = authorizer(&allow_only_a);
        assert!(is_allowed(&allow_only_a, "a", action, one), "{key}");
        assert!(!is_allowed(&allow_only_a, "b", action, one), "{key}");
        assert!(!is_allowed(&allow_only_a, "", action, one), "{key}");
        assert_eq!(
            is_allowed(&allow_only_a, "a", action, other),
            !names_objects,
            "{key}"
        );
        assert_eq!(
            is_allowed(&allow_only_a, "a", action, ""),
            !names_objects,
            "{key}"
        );
        // A `NONE` rule denies all other principals.
        let deny_others = format!(
            r#"{{"{key}": [
                {{"principals": {{"values": ["a"]}}, "{field}": {{"type": "ANY"}}}},
                {{"principals": {{"type": "NONE"}}, "{field}": {{"type": "ANY"}}}}]}}"#
        );
        let deny_others = authorizer(&deny_others);
        assert!(is_allowed(&deny_others, "a", action, one), "{key}");
        assert!(!is_allowed(&deny_others, "b", action, one), "{key}");
        assert!(!is_allowed(&deny_others, "", action, ""), "{key}");
        // Naming objects is a parse error if the action does not support it.
        let named = format!(
            r#"{{"{key}": [{{"principals": {{"type": "ANY"}}, "{field}": {{"values": ["{one}"]}}}}]}}"#
        );
        match Acls::parse(&named) {
            Ok(_) => assert!(names_objects, "{key}"),
            Err(error) => {
                assert!(!names_objects, "{key}: {error}");
                let prefix = format!("line 1: {key}[0].{field}: ");
                assert!(error.to_string().starts_with(&prefix), "{error}");
            }
        }
    }
}

#[test]
fn first_matching_rule_decides() {
    let text = r#"{"run_tasks": [
        {"principals": {"values": ["a", "b"]}, "users": {"values": ["nobody"]}},
        {"principals": {"values": ["a"]}, "users": {"type": "NONE"}},
        {"principals": {"type": "NONE"}, "users": {"values": ["root"]}}]}"#;
    let rules = authorizer(text);
    for (principal_name, user, expected) in [
        ("a", "nobody", true),
        ("a", "root", false),
        ("a", "games", false),
        ("b", "nobody", true),
        ("b", "root", false),
        // No rule matches, and `permissive` defaults to true.
        ("b", "games", true),
        ("", "root", false),
        ("", "nobody", true),
        // An unspecified user matches only `ANY` and `NONE`.
        ("a", "", false),
        ("b", "", true),
    ] {
        let permitted = is_allowed(&rules, principal_name, Action::RunTasks, user);
        assert_eq!(permitted, expected, "{principal_name:?} as {user:?}");
    }
}

#[test]
fn unknown_object_requires_access_to_all_objects() {
    let own = r#"{"principals": {"values": ["bob"]}, "users": {"values": ["bob"]}}"#;
    let ops = r#"{"principals": {"values": ["ops"]}, "users": {"type": "ANY"}}"#;
    let others = r#"{"principals": {"type": "NONE"}, "users": {"values": ["alice"]}}"#;
    for (acls, principal_name, expected) in [
        (format!("[{ops}, {others}]"), "ops", true),
        (format!("[{ops}, {others}]"), "bob", false),
        (format!("[{own}, {others}]"), "bob", false),
        (format!("[{own}]"), "bob", true),
        ("[]".to_owned(), "bob", true),
    ] {
        let rules = authorizer(&format!(r#"{{"view_tasks": {acls}}}"#));
        let principal_name = Principal::from(principal_name);
        let permitted = rules.authorize_all(Some(&principal_name), Action::ViewTasks);
        assert_eq!(permitted.is_ok(), expected, "{acls} {principal_name}");
    }
    let strict = authorizer(&format!(
        r#"{{"permissive": false, "view_tasks": [{own}]}}"#
    ));
    let bob = Principal::from("bob");
    assert!(strict.authorize_all(Some(&bob), Action::ViewTasks).is_err());
}

#[test]
fn authorized_for_any_needs_one_allowed_object() {
    let json = r#"{
        "permissive": false,
        "teardown_frameworks": [
            {"principals": {"values": ["web"]}, "framework_principals": {"values": ["web"]}},
            {"principals": {"values": ["ops"]}, "framework_principals": {"type": "ANY"}}
        ],
        "update_quotas": [
            {"principals": {"type": "NONE"}, "roles": {"values": ["fixed"]}},
            {"principals": {"values": ["ops"]}, "roles": {"type": "ANY"}}
        ]
    }"#;
    let with_acls = authorizer(json);
    let without_acls = Authorizer::new(None, operator_set(&["ops"]));
    for (principal_name, action, expected) in [
        ("web", Action::TeardownFrameworks, [true, true]),
        ("ops", Action::TeardownFrameworks, [true, true]),
        ("batch", Action::TeardownFrameworks, [false, true]),
        ("ops", Action::UpdateQuotas, [true, true]),
        ("web", Action::UpdateQuotas, [false, true]),
        ("web", Action::DrainAgents, [false, false]),
        ("ops", Action::ManageMasters, [false, true]),
        ("web", Action::ManageMasters, [false, false]),
    ] {
        let principal = Principal::from(principal_name);
        let actual = [&with_acls, &without_acls]
            .map(|it| it.is_authorized_for_any(Some(&principal), action));
        assert_eq!(actual, expected, "{principal_name} {action:?}");
    }
}

#[test]
fn role_wildcard_matches_only_descendants() {
    let text = r#"{"permissive": false, "register_frameworks": [
        {"principals": {"type": "ANY"}, "roles": {"values": ["a/%", "b", "c/d/%"]}}]}"#;
    let rules = authorizer(text);
    for (role, expected) in [
        ("a", false),
        ("a/x", true),
        ("a/x/y", true),
        ("ab/x", false),
        ("b", true),
        ("b/x", false),
        ("c/d", false),
        ("c/d/e", true),
        ("*", false),
    ] {
        let permitted = is_allowed(&rules, "p", Action::RegisterFrameworks, role);
        assert_eq!(permitted, expected, "{role}");
    }
    // User names are not hierarchical.
    let text = r#"{"permissive": false, "run_tasks": [
        {"principals": {"type": "ANY"}, "users": {"values": ["a/%"]}}]}"#;
    assert!(!is_allowed(
        &self::authorizer(text),
        "p",
        Action::RunTasks,
        "a/x"
    ));
}

#[test]
fn without_acls_destructive_actions_need_owner_or_operator() {
    let no_operators = Authorizer::new(None, operator_set(&[]));
    let with_operators = Authorizer::new(None, operator_set(&["ops"]));
    for rules in [&no_operators, &with_operators] {
        assert!(rules.allows_all_reads());
        assert!(is_allowed(rules, "a", Action::TeardownFrameworks, "a"));
        assert!(!is_allowed(rules, "a", Action::TeardownFrameworks, "b"));
        assert!(!is_allowed(rules, "a", Action::TeardownFrameworks, ""));
        assert!(!is_allowed(rules, "a", Action::MarkAgentsGone, ""));
        assert!(!is_allowed(rules, "a", Action::BackupState, ""));
        assert!(is_allowed(rules, "a", Action::UpdateQuotas, "b"));
        // Without authentication, clients cannot be told apart.
        assert!(is_allowed(rules, "", Action::TeardownFrameworks, "b"));
        assert!(is_allowed(rules, "", Action::BackupState, ""));
    }
    for action in Action::ALL {
        assert!(
            is_allowed(&with_operators, "ops", *action, "b"),
            "{action:?}"
        );
        assert!(
            is_allowed(&Authorizer::default(), "a", *action, "b"),
            "{action:?}"
        );
    }
    let denied = no_operators.authorize(Some(&"a".into()), Action::BackupState, None);
    let denied = denied.unwrap_err().to_string();
    assert!(
        denied.contains("backup_state") && denied.contains("--operators"),
        "{denied}"
    );
}

/// ACLs written for Mesos allow the same actions as in Mesos, and none of the Tepui-specific ones.
#[test]
fn mesos_acls_do_not_grant_tepui_actions() {
    let rules = authorizer("{}");
    for action in Action::ALL {
        let expected = action.row().default_policy != DefaultPolicy::OperatorsOnly;
        assert_eq!(
            is_allowed(&rules, "a", *action, "b"),
            expected,
            "{action:?}"
        );
    }
    let (acls, _) = Acls::parse(r#"{"permissive": false}"#).unwrap();
    let strict = Authorizer::new(Some(acls), operator_set(&["ops"]));
    for action in Action::ALL {
        assert!(!is_allowed(&strict, "a", *action, "a"), "{action:?}");
        assert!(!is_allowed(&strict, "", *action, ""), "{action:?}");
        let expected = action.row().default_policy == DefaultPolicy::OperatorsOnly;
        assert_eq!(
            is_allowed(&strict, "ops", *action, "b"),
            expected,
            "{action:?}"
        );
    }
}

#[test]
fn secrets_need_a_rule_unless_they_are_the_principals_own() {
    let may_use = |rules: &Authorizer, principal: &str, name: &str, owner: Option<&str>| {
        let owner = owner.map(Into::into);
        let result = rules.authorize_secret(Some(&principal.into()), name, owner.as_ref());
        result.is_ok()
    };
    let owner = Some("marathon");
    let strict = authorizer(r#"{"permissive": false}"#);
    for rules in [&Authorizer::default(), &authorizer("{}"), &strict] {
        assert!(may_use(rules, "marathon", "db", owner));
        assert!(!may_use(rules, "a", "db", owner));
        assert_eq!(may_use(rules, "a", "db", None), *rules != strict);
    }
    let rule = |name: &str| {
        let objects = format!(r#""secrets": {{"values": ["{name}"]}}"#);
        format!(r#"{{"use_secrets": [{{"principals": {{"values": ["a"]}}, {objects}}}]}}"#)
    };
    let rules = authorizer(&rule("db/%"));
    assert!(may_use(&rules, "a", "db/x/y", owner));
    for (principal, name) in [("a", "db"), ("a", "db2/x"), ("b", "db/x")] {
        assert!(!may_use(&rules, principal, name, owner), "{name}");
    }
    for mistake in ["/db/x", "db/", "db/*", "db%", "%", "/%"] {
        let error = Acls::parse(&rule(mistake)).unwrap_err().to_string();
        assert!(error.contains("use_secrets[0].secrets"), "{error}");
    }
}

#[test]
fn comments_and_keys_of_older_mesos_versions_are_accepted() {
    let text = "// rules\n{\"_comment\": \"x\",\n\"set_quotas\": 5, \"run_tasks\": []}";
    let (_, warnings) = Acls::parse(text).unwrap();
    assert_eq!(
        warnings,
        ["line 3: set_quotas is ignored, as in Mesos 1.11; use update_quotas"]
    );
}

#[test]
fn rules_that_would_be_lost_or_misread_are_refused_with_their_line() {
    let rule = |users: &str| {
        format!(r#""run_tasks": [{{"principals": {{"type": "NONE"}}, "users": {users}}}]"#)
    };
    for (fields, cause) in [
        (
            r#""run_task": []"#.to_owned(),
            "run_task: unknown key; did you mean run_tasks?",
        ),
        (
            r#""Permissive": false"#.to_owned(),
            "did you mean permissive?",
        ),
        (r#""acls": {}"#.to_owned(), "unknown key"),
        (
            r#""run_tasks": [], "run_tasks": []"#.to_owned(),
            "occurs twice",
        ),
        (
            rule(r#"{"type": "ANY"}, "roles": {}"#),
            "expected principals or users",
        ),
        (rule(r#"{"value": ["root"]}"#), "did you mean values?"),
        (
            rule(r#"{"type": "ANY", "values": ["a"]}"#),
            "remove type or values",
        ),
        (rule(r#"{"type": "none"}"#), r#"type is "none""#),
        (rule("{}"), "users: expected"),
        (rule(r#"{"values": ["*"]}"#), "not a wildcard"),
        (rule(r#"{"values": ["root "]}"#), "remove the spaces"),
    ] {
        let error = Acls::parse(&format!("{{\n{fields}}}"))
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with("line 2") && error.contains(cause),
            "{error}"
        );
    }
}

#[test]
fn errors_name_the_location() {
    for (text, prefix) in [
        ("", "line 1, column 0: "),
        ("{\n\"run_tasks\": [}", "line 2, column "),
        ("[]", "acls: expected a JSON object"),
        (
            r#"{"permissive": "no"}"#,
            "permissive: expected true or false",
        ),
        (r#"{"run_tasks": {}}"#, "run_tasks: expected an array"),
        (r#"{"run_tasks": [5]}"#, "run_tasks[0]: expected an object"),
        (
            r#"{"run_tasks": [{}]}"#,
            "run_tasks[0].principals: missing field",
        ),
        (
            r#"{"run_tasks": [{"principals": {"type": "ANY"}}]}"#,
            "run_tasks[0].users: missing field",
        ),
        (
            r#"{"run_tasks": [{"principals": {"type": "ALL"}, "users": {}}]}"#,
            r#"run_tasks[0].principals: type is "ALL""#,
        ),
        (
            r#"{"run_tasks": [{"principals": {"values": "a"}, "users": {}}]}"#,
            "run_tasks[0].principals: values is not an array of strings",
        ),
        (
            r#"{"get_endpoints": [{"principals": {"type": "ANY"}, "paths": {"values": ["/state"]}}]}"#,
            r#"get_endpoints[0].paths: "/state" is not one of /containers, "#,
        ),
    ] {
        let error = Acls::parse(text).unwrap_err().to_string();
        let error = error.strip_prefix("line 1: ").unwrap_or(&error);
        assert!(error.starts_with(prefix), "{text}: {error}");
    }
}

/// `docs/operate/authorization.md` must contain the current action table.
#[test]
fn action_reference_is_current() {
    let rows = Action::ALL.iter().map(|action| {
        let info = action.row();
        let side = match info.enforced_by {
            EnforcedBy::Master => "master",
            EnforcedBy::Agent => "agent",
            EnforcedBy::Both => "both",
        };
        let objects = match info.objects {
            ObjectKind::AnyOrNone => format!("`{}`: ANY or NONE", info.field),
            _ => format!("`{}`", info.field),
        };
        format!(
            "| `{}` | {objects} | {side} | {} |\n",
            info.key, info.description
        )
    });
    let rows: String = rows.collect();
    let table = format!("| Key | Objects | Enforced by | Applies to |\n|---|---|---|---|\n{rows}");
    tepui_format_test::assert_generated("docs/operate/authorization.md", "actions", &table);
}
