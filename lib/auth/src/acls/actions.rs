//! The table of all actions that ACLs can authorize.

/// The kind of object that the rules of an action name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectKind {
    /// Principals of frameworks, reservations or volumes.
    Principals,
    /// Operating system users.
    Users,
    /// Roles; `a/%` matches all descendants of `a`.
    Roles,
    /// Names of secrets; `a/%` matches all names below `a`.
    Secrets,
    /// Endpoint paths, which must be in [`ENDPOINTS`](super::ENDPOINTS).
    Paths,
    /// Objects cannot be named: a rule must use `ANY` or `NONE`.
    AnyOrNone,
}

/// The daemons that authorize an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EnforcedBy {
    /// Masters only.
    Master,
    /// Agents only.
    Agent,
    /// Masters and agents.
    Both,
}

/// The policy for a request that no rule matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DefaultPolicy {
    /// As in Mesos: `permissive` decides, and without `--acls` everything is allowed.
    Permissive,
    /// With Mesos ACLs, `permissive` decides. Otherwise a principal may act only on its own objects
    /// and operators on all, because the action can stop the workloads of other principals.
    OwnerOrOperator,
    /// Only operators are allowed, regardless of `permissive`. The action is Tepui-specific, so
    /// ACLs written for Mesos do not cover it.
    OperatorsOnly,
    /// Only the owner of the secret store is allowed, regardless of `permissive`. Where frameworks
    /// do not authenticate there is no owner, and `permissive` decides. See
    /// [`Authorizer::authorize_secret`](super::Authorizer::authorize_secret).
    StoreOwnerOnly,
}

/// The static properties of an [`Action`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ActionInfo {
    /// The JSON key of the action's rules.
    pub key: &'static str,
    /// The rule field, next to `principals`, that names the objects.
    pub field: &'static str,
    /// The kind of those objects.
    pub objects: ObjectKind,
    /// The daemons that authorize the action.
    pub enforced_by: EnforcedBy,
    /// The policy if no rule matches.
    pub default_policy: DefaultPolicy,
    /// The calls and endpoints that require the action.
    pub description: &'static str,
}

macro_rules! actions {
    ($($name:ident: $key:literal, $field:literal $objects:ident, $side:ident, $unruled:ident, $about:literal;)*) => {
        /// An action that ACLs can allow or deny.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Action {
            $(#[doc = $about] $name,)*
        }

        impl Action {
            /// All actions.
            pub const ALL: &[Action] = &[$(Action::$name),*];

            /// Returns the static properties of the action.
            pub const fn row(self) -> ActionInfo {
                match self {
                    $(Action::$name => ActionInfo {
                        key: $key,
                        field: $field,
                        objects: ObjectKind::$objects,
                        enforced_by: EnforcedBy::$side,
                        default_policy: DefaultPolicy::$unruled,
                        description: $about,
                    },)*
                }
            }
        }
    };
}

actions! {
    RegisterFrameworks: "register_frameworks", "roles" Roles, Master, Permissive,
        "SUBSCRIBE and UPDATE_FRAMEWORK, for each role of the framework";
    RunTasks: "run_tasks", "users" Users, Both, Permissive,
        "LAUNCH and LAUNCH_GROUP, for each user that the task names or runs as";
    ReserveResources: "reserve_resources", "roles" Roles, Master, Permissive,
        "RESERVE, RESERVE_RESOURCES, `/reserve`";
    UnreserveResources: "unreserve_resources", "reserver_principals" Principals, Master, Permissive,
        "UNRESERVE, UNRESERVE_RESOURCES, `/unreserve`, and a RESERVE that takes from another role";
    CreateVolumes: "create_volumes", "roles" Roles, Master, Permissive,
        "CREATE, CREATE_VOLUMES, `/create-volumes`";
    DestroyVolumes: "destroy_volumes", "creator_principals" Principals, Master, Permissive,
        "DESTROY, DESTROY_VOLUMES, `/destroy-volumes`";
    ResizeVolumes: "resize_volumes", "roles" Roles, Master, Permissive,
        "GROW_VOLUME, SHRINK_VOLUME";
    CreateBlockDisks: "create_block_disks", "roles" Roles, Master, Permissive,
        "CREATE_DISK of type BLOCK";
    DestroyBlockDisks: "destroy_block_disks", "roles" Roles, Master, Permissive,
        "DESTROY_DISK of type BLOCK";
    CreateMountDisks: "create_mount_disks", "roles" Roles, Master, Permissive,
        "CREATE_DISK of type MOUNT";
    DestroyMountDisks: "destroy_mount_disks", "roles" Roles, Master, Permissive,
        "DESTROY_DISK of type MOUNT";
    DestroyRawDisks: "destroy_raw_disks", "roles" Roles, Master, Permissive,
        "DESTROY_DISK of type RAW";
    TeardownFrameworks: "teardown_frameworks", "framework_principals" Principals, Master, OwnerOrOperator,
        "TEARDOWN in the operator API, `/teardown`, and `/tepui/v1/kill` for single tasks";
    UpdateWeights: "update_weights", "roles" Roles, Master, Permissive,
        "UPDATE_WEIGHTS, PUT `/weights`, for each role";
    GetQuotas: "get_quotas", "roles" Roles, Master, Permissive,
        "GET_QUOTA, `/quota`: unauthorized entries are omitted";
    UpdateQuotas: "update_quotas", "roles" Roles, Master, Permissive,
        "UPDATE_QUOTA, SET_QUOTA, REMOVE_QUOTA, POST and DELETE `/quota`, for each role";
    ViewFrameworks: "view_frameworks", "users" Users, Both, Permissive,
        "frameworks and their objects in responses and events: unauthorized entries are omitted";
    ViewTasks: "view_tasks", "users" Users, Both, Permissive,
        "tasks in responses and events: unauthorized entries are omitted";
    ViewExecutors: "view_executors", "users" Users, Both, Permissive,
        "executors in responses: unauthorized entries are omitted";
    ViewRoles: "view_roles", "roles" Roles, Both, Permissive,
        "roles, their weights and reservations, and operations on them: unauthorized entries are \
         omitted";
    ViewFlags: "view_flags", "flags" AnyOrNone, Both, Permissive,
        "GET_FLAGS and `/flags`; `/state` omits the flags if unauthorized";
    GetEndpoints: "get_endpoints", "paths" Paths, Both, Permissive,
        "requests to the named endpoint";
    AccessSandboxes: "access_sandboxes", "users" Users, Both, Permissive,
        "LIST_FILES, READ_FILE, `/files` and `/tepui/v1/output` in sandboxes";
    AccessMesosLogs: "access_mesos_logs", "logs" AnyOrNone, Both, Permissive,
        "reading the master or agent log through the file API";
    SetLogLevel: "set_log_level", "level" AnyOrNone, Both, Permissive,
        "SET_LOGGING_LEVEL";
    RegisterAgents: "register_agents", "agents" AnyOrNone, Master, Permissive,
        "agent registration";
    DrainAgents: "drain_agents", "agents" AnyOrNone, Master, OwnerOrOperator,
        "DRAIN_AGENT, `/tepui/v1/drain`";
    DeactivateAgents: "deactivate_agents", "agents" AnyOrNone, Master, Permissive,
        "DEACTIVATE_AGENT";
    ReactivateAgents: "reactivate_agents", "agents" AnyOrNone, Master, Permissive,
        "REACTIVATE_AGENT";
    MarkAgentsGone: "mark_agents_gone", "agents" AnyOrNone, Master, OwnerOrOperator,
        "MARK_AGENT_GONE";
    UpdateMaintenanceSchedules: "update_maintenance_schedules", "machines" AnyOrNone, Master, Permissive,
        "UPDATE_MAINTENANCE_SCHEDULE, POST `/maintenance/schedule`";
    GetMaintenanceSchedules: "get_maintenance_schedules", "machines" AnyOrNone, Master, Permissive,
        "GET_MAINTENANCE_SCHEDULE, `/maintenance/schedule`: empty if unauthorized";
    StartMaintenances: "start_maintenances", "machines" AnyOrNone, Master, OwnerOrOperator,
        "START_MAINTENANCE, `/machine/down`";
    StopMaintenances: "stop_maintenances", "machines" AnyOrNone, Master, Permissive,
        "STOP_MAINTENANCE, `/machine/up`";
    GetMaintenanceStatuses: "get_maintenance_statuses", "machines" AnyOrNone, Master, Permissive,
        "GET_MAINTENANCE_STATUS, `/maintenance/status`: empty if unauthorized";
    ViewContainers: "view_containers", "users" Users, Agent, Permissive,
        "GET_CONTAINERS, `/containers`, `/monitor/statistics`: unauthorized entries are omitted";
    LaunchNestedContainersAsUser: "launch_nested_containers_as_user", "users" Users, Agent, Permissive,
        "LAUNCH_NESTED_CONTAINER, for the user of its command";
    LaunchNestedContainersUnderParentWithUser: "launch_nested_containers_under_parent_with_user", "users" Users, Agent, Permissive,
        "LAUNCH_NESTED_CONTAINER, for the user of the parent container";
    LaunchNestedContainerSessionsAsUser: "launch_nested_container_sessions_as_user", "users" Users, Agent, Permissive,
        "LAUNCH_NESTED_CONTAINER_SESSION, for the user of its command";
    LaunchNestedContainerSessionsUnderParentWithUser: "launch_nested_container_sessions_under_parent_with_user", "users" Users, Agent, Permissive,
        "LAUNCH_NESTED_CONTAINER_SESSION, for the user of the parent container";
    KillNestedContainers: "kill_nested_containers", "users" Users, Agent, Permissive,
        "KILL_NESTED_CONTAINER";
    WaitNestedContainers: "wait_nested_containers", "users" Users, Agent, Permissive,
        "WAIT_NESTED_CONTAINER";
    RemoveNestedContainers: "remove_nested_containers", "users" Users, Agent, Permissive,
        "REMOVE_NESTED_CONTAINER";
    AttachContainersInput: "attach_containers_input", "users" Users, Agent, Permissive,
        "ATTACH_CONTAINER_INPUT";
    AttachContainersOutput: "attach_containers_output", "users" Users, Agent, Permissive,
        "ATTACH_CONTAINER_OUTPUT";
    LaunchStandaloneContainers: "launch_standalone_containers", "users" AnyOrNone, Agent, Permissive,
        "LAUNCH_CONTAINER";
    KillStandaloneContainers: "kill_standalone_containers", "users" AnyOrNone, Agent, Permissive,
        "KILL_CONTAINER";
    WaitStandaloneContainers: "wait_standalone_containers", "users" AnyOrNone, Agent, Permissive,
        "WAIT_CONTAINER";
    RemoveStandaloneContainers: "remove_standalone_containers", "users" AnyOrNone, Agent, Permissive,
        "REMOVE_CONTAINER";
    ViewStandaloneContainers: "view_standalone_containers", "users" AnyOrNone, Agent, Permissive,
        "GET_CONTAINERS with `show_standalone`: unauthorized entries are omitted";
    ModifyResourceProviderConfigs: "modify_resource_provider_configs", "resource_providers" AnyOrNone, Agent, Permissive,
        "ADD_, UPDATE_ and REMOVE_RESOURCE_PROVIDER_CONFIG";
    MarkResourceProvidersGone: "mark_resource_providers_gone", "resource_providers" AnyOrNone, Agent, Permissive,
        "MARK_RESOURCE_PROVIDER_GONE";
    ViewResourceProviders: "view_resource_providers", "resource_providers" AnyOrNone, Agent, Permissive,
        "GET_RESOURCE_PROVIDERS";
    PruneImages: "prune_images", "images" AnyOrNone, Agent, Permissive,
        "PRUNE_IMAGES";
    UseVariables: "use_variables", "variables" AnyOrNone, Master, Permissive,
        "the state service (`tepui.state.v1`), where each principal has its own variables";
    BackupState: "backup_state", "state" AnyOrNone, Master, OperatorsOnly,
        "`/tepui/v1/backup`: the entire master state, including task secrets";
    ManageMasters: "manage_masters", "masters" AnyOrNone, Master, OperatorsOnly,
        "`/tepui/v1/masters/add`, `remove`, `transfer` and `upgrade`; `/tepui/v1/certificates/acme`; `/tepui/v1/networks/update`; `/tepui/v1/panic`; `/tepui/v1/preemption/update`";
    UseSecrets: "use_secrets", "secrets" Secrets, Master, StoreOwnerOnly,
        "LAUNCH and LAUNCH_GROUP, for each secret that a task or its executor refers to";
}

impl Action {
    /// Returns whether Mesos does not have the action.
    pub(super) fn is_tepui_specific(self) -> bool {
        use DefaultPolicy::{OperatorsOnly, StoreOwnerOnly};
        self == Action::UseVariables
            || matches!(self.row().default_policy, OperatorsOnly | StoreOwnerOnly)
    }
}
