//! Mapping from Mesos metric names to Prometheus names, with one entry per name pattern.
//!
//! In a pattern, `{role}` matches any string and becomes a label, `{state:running|lost}` matches
//! one of the alternatives, and `{side:slave=agent}` matches `slave` and renames it to `agent`. The
//! Prometheus name may use the same variables. The first matching entry wins.

use super::encoder::MetricType::{self, Counter, Gauge};

/// Describes how a metric family is exported.
#[derive(Debug, Clone, Copy)]
pub(super) struct MetricSpec {
    pub(super) name: &'static str,
    /// Constant labels, in addition to those captured by the pattern.
    pub(super) labels: &'static [(&'static str, &'static str)],
    pub(super) kind: MetricType,
    /// Multiplier that converts from the Mesos unit to the Prometheus unit.
    pub(super) factor: f64,
    pub(super) help: &'static str,
}

/// A pattern and how to export the metrics that match it. `None` omits metrics that are redundant
/// or always zero.
pub(super) type MetricMapping = (&'static str, Option<MetricSpec>);

const MEGABYTES: f64 = 1_048_576.0;
const MILLISECONDS: f64 = 0.001;

const fn metric(kind: MetricType, name: &'static str, help: &'static str) -> Option<MetricSpec> {
    scaled(kind, name, 1.0, help)
}

const fn scaled(
    kind: MetricType,
    name: &'static str,
    factor: f64,
    help: &'static str,
) -> Option<MetricSpec> {
    labeled(kind, name, &[], factor, help)
}

const fn labeled(
    kind: MetricType,
    name: &'static str,
    labels: &'static [(&'static str, &'static str)],
    factor: f64,
    help: &'static str,
) -> Option<MetricSpec> {
    Some(MetricSpec {
        name,
        labels,
        kind,
        factor,
        help,
    })
}

const RESOURCE_HELP: &str = "Resource capacity, and the amount allocated to tasks.";
const QUOTA_HELP: &str =
    "Quota of a role including its subroles: consumed, guarantee, limit, and offered or allocated.";

/// Searched linearly for every metric, so the patterns that match the most names come first.
pub(super) const MAPPINGS: &[MetricMapping] = &[
    // Frameworks.
    (
        "master/frameworks/{framework}/{framework_id}/calls/{call}",
        metric(
            Counter,
            "tepui_framework_calls_total",
            "Calls received from a framework.",
        ),
    ),
    (
        "master/frameworks/{framework}/{framework_id}/events/{event}",
        metric(
            Counter,
            "tepui_framework_events_total",
            "Events sent to a framework.",
        ),
    ),
    (
        "master/frameworks/{framework}/{framework_id}/operations/{operation}",
        metric(
            Counter,
            "tepui_framework_operations_total",
            "Offer operations requested by a framework, including launches.",
        ),
    ),
    (
        "master/frameworks/{framework}/{framework_id}/offers/{fate}",
        metric(
            Counter,
            "tepui_framework_offers_total",
            "Offers sent to a framework, and those accepted, declined or rescinded.",
        ),
    ),
    (
        "master/frameworks/{framework}/{framework_id}/tasks/active/task_{state}",
        metric(
            Gauge,
            "tepui_framework_tasks",
            "Tasks of a framework in a non-terminal state.",
        ),
    ),
    (
        "master/frameworks/{framework}/{framework_id}/tasks/terminal/task_{state}",
        metric(
            Counter,
            "tepui_framework_tasks_ended_total",
            "Tasks of a framework that reached a terminal state.",
        ),
    ),
    (
        "master/frameworks/{framework}/{framework_id}/roles/{role}/suppressed",
        metric(
            Gauge,
            "tepui_framework_suppressed",
            "1 if the framework has suppressed offers for the role.",
        ),
    ),
    (
        "master/frameworks/{framework}/{framework_id}/subscribed",
        metric(
            Gauge,
            "tepui_framework_subscribed",
            "1 if the framework is subscribed.",
        ),
    ),
    // Redundant: sums of the metrics above.
    (
        "master/frameworks/{framework}/{framework_id}/{all:calls|events|operations}",
        None,
    ),
    // Roles.
    (
        "allocator/mesos/quota/roles/{role}/resources/{resource:cpus|gpus}/{figure}",
        metric(Gauge, "tepui_role_{resource}_{figure}", QUOTA_HELP),
    ),
    (
        "allocator/mesos/quota/roles/{role}/resources/{resource:mem=memory|disk}/{figure}",
        scaled(
            Gauge,
            "tepui_role_{resource}_{figure}_bytes",
            MEGABYTES,
            QUOTA_HELP,
        ),
    ),
    (
        "allocator/mesos/quota/roles/{role}/resources/{resource}/{figure}",
        metric(Gauge, "tepui_role_resource_{figure}", QUOTA_HELP),
    ),
    (
        "allocator/mesos/offer_filters/roles/{role}/active",
        metric(
            Gauge,
            "tepui_role_offer_filters",
            "Active offer filters of a role.",
        ),
    ),
    (
        "allocator/mesos/roles/{role}/shares/dominant",
        metric(
            Gauge,
            "tepui_role_dominant_share_ratio",
            "Dominant resource share of a role, divided by its weight.",
        ),
    ),
    // Allocator.
    (
        "allocator/mesos/allocation_runs",
        metric(Counter, "tepui_allocator_runs_total", "Allocation runs."),
    ),
    (
        "allocator/mesos/allocation_run_ms/{percentile:min|p50|p90|p95|p99|p999|p9999|max}",
        scaled(
            Gauge,
            "tepui_allocator_run_seconds",
            MILLISECONDS,
            "Duration of the last 1000 allocation runs.",
        ),
    ),
    (
        "allocator/mesos/allocation_run_latency_ms/{percentile:min|p50|p90|p95|p99|p999|p9999|max}",
        scaled(
            Gauge,
            "tepui_allocator_wait_seconds",
            MILLISECONDS,
            "Queueing delay of the last 1000 allocation runs.",
        ),
    ),
    (
        "registrar/state_store_ms/{percentile:min|p50|p90|p95|p99|p999|p9999|max}",
        scaled(
            Gauge,
            "tepui_log_commit_seconds",
            MILLISECONDS,
            "Commit latency of the last 1000 entries of the replicated log.",
        ),
    ),
    // Omitted: the latest sample and the sample count of each timer.
    (
        "allocator/mesos/{timer:allocation_run|allocation_run_latency}_ms",
        None,
    ),
    (
        "allocator/mesos/{timer:allocation_run|allocation_run_latency}_ms/count",
        None,
    ),
    ("registrar/state_store_ms", None),
    ("registrar/state_store_ms/count", None),
    // Redundant with the agent resource metrics below.
    ("allocator/mesos/resources/{resource}/{figure}", None),
    // Resources of the cluster (on a master) or of one agent.
    (
        "{side:master|slave=agent}/{resource:cpus|gpus}_{figure:total=capacity|used}",
        labeled(
            Gauge,
            "tepui_{side}_{resource}_{figure}",
            &[("revocable", "false")],
            1.0,
            RESOURCE_HELP,
        ),
    ),
    (
        "{side:master|slave=agent}/{resource:cpus|gpus}_revocable_{figure:total=capacity|used}",
        labeled(
            Gauge,
            "tepui_{side}_{resource}_{figure}",
            &[("revocable", "true")],
            1.0,
            RESOURCE_HELP,
        ),
    ),
    (
        "{side:master|slave=agent}/{resource:mem=memory|disk}_{figure:total=capacity|used}",
        labeled(
            Gauge,
            "tepui_{side}_{resource}_{figure}_bytes",
            &[("revocable", "false")],
            MEGABYTES,
            RESOURCE_HELP,
        ),
    ),
    (
        "{side:master|slave=agent}/{resource:mem=memory|disk}_revocable_{figure:total=capacity|used}",
        labeled(
            Gauge,
            "tepui_{side}_{resource}_{figure}_bytes",
            &[("revocable", "true")],
            MEGABYTES,
            RESOURCE_HELP,
        ),
    ),
    (
        "{side:master|slave}/{resource:cpus|gpus|mem|disk}_percent",
        None,
    ),
    (
        "{side:master|slave}/{resource:cpus|gpus|mem|disk}_revocable_percent",
        None,
    ),
    // Tasks.
    (
        "{side:master|slave=agent}/tasks_{state:staging|starting|running|killing|unreachable}",
        metric(
            Gauge,
            "tepui_{side}_tasks",
            "Tasks in a non-terminal state.",
        ),
    ),
    (
        "master/holds_{what:started|expired}",
        metric(
            Counter,
            "tepui_master_holds_{what}_total",
            "Holds of room for a waiting task, and those that ended before it could start.",
        ),
    ),
    (
        "master/accounting_overflows",
        metric(
            Counter,
            "tepui_master_accounting_overflows_total",
            "Flushes of usage accounting that summed some names as (other), because the day was full.",
        ),
    ),
    (
        "master/tasks_{what:launched|preempted}",
        metric(
            Counter,
            "tepui_master_tasks_{what}_total",
            "Tasks launched, or preempted by tasks of higher priority.",
        ),
    ),
    (
        "{side:master|slave=agent}/tasks_{state}",
        metric(
            Counter,
            "tepui_{side}_tasks_ended_total",
            "Tasks that reached a terminal state.",
        ),
    ),
    (
        "master/task_{state}/source_{source:master|slave=agent|executor}/reason_{reason}",
        metric(
            Counter,
            "tepui_master_tasks_ended_by_reason_total",
            "Tasks that reached a terminal state, by source and reason.",
        ),
    ),
    // Agents and frameworks known to the master.
    (
        "master/slaves_{state}",
        metric(
            Gauge,
            "tepui_master_agents_{state}",
            "Agents by state. Each is connected or disconnected, and active or inactive; \
             unreachable agents are counted separately.",
        ),
    ),
    (
        "master/frameworks_{state}",
        metric(
            Gauge,
            "tepui_master_frameworks_{state}",
            "Frameworks by state. Each is connected or disconnected, and active or inactive.",
        ),
    ),
    (
        "master/slave_removals/reason_{reason}",
        metric(
            Counter,
            "tepui_master_agent_removals_total",
            "Agents removed, by reason.",
        ),
    ),
    ("master/slave_removals", None),
    (
        "master/slave_unreachable_{step}",
        metric(
            Counter,
            "tepui_master_agent_unreachable_total",
            "Agent transitions to unreachable: scheduled, canceled or completed.",
        ),
    ),
    ("master/slave_shutdowns_{step}", None),
    (
        "master/slave_{what:registrations|reregistrations}",
        metric(
            Counter,
            "tepui_master_agent_{what}_total",
            "Agent registrations or reregistrations.",
        ),
    ),
    ("master/recovery_slave_removals", None),
    // Master activity.
    (
        "master/offers_made",
        metric(
            Counter,
            "tepui_master_offers_made_total",
            "Offers sent to frameworks.",
        ),
    ),
    (
        "master/offers_rescinded",
        metric(
            Counter,
            "tepui_master_offers_rescinded_total",
            "Offers rescinded.",
        ),
    ),
    (
        "master/offers_rescinded_hoarded",
        metric(
            Counter,
            "tepui_master_offers_rescinded_hoarded_total",
            "Idle offers rescinded because other frameworks were waiting for resources.",
        ),
    ),
    (
        "master/offer_shortlists",
        metric(
            Counter,
            "tepui_master_offer_shortlists_total",
            "Times that a role was offered only the best agents for its requests.",
        ),
    ),
    (
        "master/offer_shortlists_widened",
        metric(
            Counter,
            "tepui_master_offer_shortlists_widened_total",
            "Shortlists that did not serve the requests, so that all agents were offered.",
        ),
    ),
    (
        "master/outstanding_offers",
        metric(Gauge, "tepui_master_offers", "Outstanding offers."),
    ),
    (
        "master/operations/{operation}/{state:pending|recovering|unreachable}",
        metric(
            Gauge,
            "tepui_master_operations",
            "Resource operations in a non-terminal state.",
        ),
    ),
    ("master/operations/{operation}/total", None),
    (
        "master/operations/{operation}/{state}",
        metric(
            Counter,
            "tepui_master_operations_ended_total",
            "Resource operations that reached a terminal state.",
        ),
    ),
    ("master/operations/{state}", None),
    (
        "master/dropped_messages",
        metric(
            Counter,
            "tepui_master_messages_dropped_total",
            "v0 messages that this master dropped because it was not the leader.",
        ),
    ),
    (
        "master/messages_{message}",
        metric(
            Counter,
            "tepui_master_messages_total",
            "Messages received from frameworks and agents.",
        ),
    ),
    (
        "master/valid_{message}",
        labeled(
            Counter,
            "tepui_master_messages_checked_total",
            &[("valid", "true")],
            1.0,
            "Messages by validation result.",
        ),
    ),
    (
        "master/invalid_{message}",
        labeled(
            Counter,
            "tepui_master_messages_checked_total",
            &[("valid", "false")],
            1.0,
            "Messages by validation result.",
        ),
    ),
    (
        "master/elected",
        metric(
            Gauge,
            "tepui_master_leader",
            "1 if this master is the leader.",
        ),
    ),
    (
        "{side:master|slave=agent}/uptime_secs",
        metric(
            Gauge,
            "tepui_{side}_uptime_seconds",
            "Time since the process started serving.",
        ),
    ),
    (
        "master/operator_event_stream_subscribers",
        metric(
            Gauge,
            "tepui_master_event_subscribers",
            "Subscribers to the operator event stream.",
        ),
    ),
    (
        "master/event_queue_dispatches",
        metric(
            Gauge,
            "tepui_master_inputs_waiting",
            "Calls and messages queued for the master's state machine.",
        ),
    ),
    (
        "master/panics_survived",
        metric(
            Counter,
            "tepui_master_panics_survived_total",
            "Panics after which the master recovered its state from the log; each indicates a bug.",
        ),
    ),
    (
        "master/contradictions",
        metric(
            Counter,
            "tepui_master_contradictions_total",
            "Invariant violations in the master's state; each indicates a bug.",
        ),
    ),
    (
        "master/{zero:event_queue_http_requests|event_queue_messages|http_cache_hits}",
        None,
    ),
    (
        "allocator/{zero:event_queue_dispatches|mesos/event_queue_dispatches}",
        None,
    ),
    (
        "registrar/{zero:queued_operations|log/recovered|log/ensemble_size}",
        None,
    ),
    // Replicated log.
    (
        "tepui/log/writes",
        metric(
            Counter,
            "tepui_log_writes_total",
            "Synchronous disk writes of the replicated log.",
        ),
    ),
    (
        "tepui/log/entries",
        metric(
            Counter,
            "tepui_log_entries_total",
            "Entries written to the replicated log.",
        ),
    ),
    (
        "tepui/log/bytes",
        metric(
            Counter,
            "tepui_log_written_bytes_total",
            "Bytes written to the replicated log.",
        ),
    ),
    (
        "tepui/raft/term",
        metric(
            Gauge,
            "tepui_log_term",
            "Current Raft term; increases with each election.",
        ),
    ),
    (
        "tepui/raft/elections/{cause}",
        metric(
            Counter,
            "tepui_log_elections_total",
            "Elections started by this master and leaderships it lost, by cause.",
        ),
    ),
    (
        "tepui/cluster_version",
        metric(
            Gauge,
            "tepui_master_cluster_version",
            "Version of the replicated state; `tepui master upgrade` raises it.",
        ),
    ),
    (
        "frameworks/{principal}/messages_received",
        metric(
            Counter,
            "tepui_principal_calls_received_total",
            "Scheduler calls received from the frameworks of a principal.",
        ),
    ),
    (
        "frameworks/{principal}/messages_processed",
        metric(
            Counter,
            "tepui_principal_calls_processed_total",
            "Scheduler calls of a principal that have passed `--rate_limits`.",
        ),
    ),
    (
        "tepui/agent_removal/paused",
        metric(
            Gauge,
            "tepui_master_agent_removal_paused",
            "1 while `--recovery_agent_removal_limit` stops agents from being marked unreachable.",
        ),
    ),
    (
        "tepui/agent_removal/queued",
        metric(
            Gauge,
            "tepui_master_agent_removals_queued",
            "Agents that wait for `--agent_removal_rate_limit` before they are marked unreachable.",
        ),
    ),
    (
        "tepui/agents/silent",
        metric(
            Gauge,
            "tepui_master_agents_silent",
            "Admitted agents that do not answer pings.",
        ),
    ),
    (
        "tepui/agents/host_down",
        metric(
            Gauge,
            "tepui_master_agents_host_down",
            "Silent agents whose hosts do not answer probes either.",
        ),
    ),
    (
        "tepui/agents/disk_pressure",
        metric(
            Gauge,
            "tepui_master_agents_disk_pressure",
            "Agents that get no new tasks because a disk is nearly full.",
        ),
    ),
    (
        "tepui/agents/engine_down",
        metric(
            Gauge,
            "tepui_master_agents_engine_down",
            "Agents whose Docker engine does not answer.",
        ),
    ),
    (
        "tepui/agents/gpu_fault",
        metric(
            Gauge,
            "tepui_master_agents_gpu_fault",
            "Agents with a GPU that has disappeared or reports a fault.",
        ),
    ),
    (
        "tepui/alerts/{kind}/{level:error|warning}",
        metric(
            Gauge,
            "tepui_master_alerts",
            "The leader's alerts in `tepui status`, as far as the client may see them. Not in the snapshot.",
        ),
    ),
    (
        "tepui/partition_suspected",
        metric(
            Gauge,
            "tepui_master_partition_suspected",
            "1 while so many agents are silent or unreachable that the network is the likely cause.",
        ),
    ),
    (
        "tepui/raft/diverged",
        metric(
            Gauge,
            "tepui_master_state_diverged",
            "1 while this master's state differs from the leader's and it waits for a snapshot.",
        ),
    ),
    (
        "tepui/auth/enforced",
        metric(Gauge, "tepui_master_auth_enforced", "1 if teams are on."),
    ),
    (
        "tepui/auth/{what:teams|users|tokens}",
        metric(
            Gauge,
            "tepui_master_auth_{what}",
            "Teams, tokens, and the users and groups that have a password or grants.",
        ),
    ),
    (
        "tepui/shares/{team}/{pool}/used",
        metric(
            Gauge,
            "tepui_team_share_used",
            "What a team uses of a shared pool.",
        ),
    ),
    (
        "tepui/shares/{team}/{pool}/limit",
        metric(
            Gauge,
            "tepui_team_share_limit",
            "What a team may use of a shared pool.",
        ),
    ),
    (
        "tepui/auth/tokens_expiring",
        metric(
            Gauge,
            "tepui_master_auth_tokens_expiring",
            "Tokens of at least 30 days that expire within a week.",
        ),
    ),
    (
        "tepui/sso/sign_ins/{outcome}",
        metric(
            Counter,
            "tepui_master_sso_sign_ins_total",
            "Sign-ins through the provider that have succeeded or failed at this master.",
        ),
    ),
    (
        "tepui/sso/provider_down",
        metric(
            Gauge,
            "tepui_master_sso_provider_down",
            "1 if this master leads, and cannot refresh the keys of the sign-in provider.",
        ),
    ),
    (
        "tepui/raft/encrypted",
        metric(
            Gauge,
            "tepui_master_state_encrypted",
            "1 if this master encrypts its log, state and backups.",
        ),
    ),
    (
        "tepui/raft/state_replacements",
        metric(
            Counter,
            "tepui_master_state_replacements_total",
            "Diverged states that this master replaced with a snapshot.",
        ),
    ),
    // Agent activity.
    (
        "slave/registered",
        metric(
            Gauge,
            "tepui_agent_registered",
            "1 if the agent is registered with a master.",
        ),
    ),
    (
        "tepui/open",
        metric(
            Gauge,
            "tepui_agent_open",
            "1 if the agent API listens beyond loopback and requires no authentication.",
        ),
    ),
    (
        "tepui/disk_pressure",
        metric(
            Gauge,
            "tepui_agent_disk_pressure",
            "1 if the disk of the work directory or of Docker's data root is nearly full.",
        ),
    ),
    (
        "tepui/dns_relay_down",
        metric(
            Gauge,
            "tepui_agent_dns_relay_down",
            "1 if the agent cannot run the relay of --cluster_dns.",
        ),
    ),
    (
        "tepui/networks_down",
        metric(
            Gauge,
            "tepui_agent_networks_down",
            "Virtual networks that the agent cannot join.",
        ),
    ),
    (
        "tepui/service_addresses",
        metric(
            Gauge,
            "tepui_agent_service_addresses",
            "Addresses of services that the agent knows, counted once for each network.",
        ),
    ),
    (
        "tepui/gpus_busy",
        metric(
            Gauge,
            "tepui_agent_gpus_busy",
            "GPUs that compute, as the sum of their utilization.",
        ),
    ),
    (
        "tepui/gpu_memory_used_bytes",
        metric(
            Gauge,
            "tepui_agent_gpu_memory_used_bytes",
            "Memory in use on the agent's GPUs.",
        ),
    ),
    (
        "tepui/gpus_faulty",
        metric(
            Gauge,
            "tepui_agent_gpus_faulty",
            "GPUs that get no work because they have disappeared or report a fault.",
        ),
    ),
    (
        "tepui/engine_down",
        metric(
            Gauge,
            "tepui_agent_engine_down",
            "1 if the agent uses a Docker engine that does not answer.",
        ),
    ),
    (
        "tepui/disk_reserve_bytes",
        metric(
            Gauge,
            "tepui_agent_disk_reserve_bytes",
            "Disk space that the agent holds for a full disk.",
        ),
    ),
    (
        "tepui/tasks_evicted",
        metric(
            Counter,
            "tepui_agent_tasks_evicted_total",
            "Tasks and executors that were stopped under disk pressure, or for their team's limit of disk.",
        ),
    ),
    (
        "tepui/released_volumes",
        metric(
            Gauge,
            "tepui_agent_released_volumes",
            "Destroyed volumes whose data is kept for --volume_retention.",
        ),
    ),
    (
        "tepui/released_volume_bytes",
        metric(
            Gauge,
            "tepui_agent_released_volume_bytes",
            "Disk space that the data of released volumes takes.",
        ),
    ),
    (
        "tepui/images_removed",
        metric(
            Counter,
            "tepui_agent_images_removed_total",
            "Unused images that the agent pulled and has removed.",
        ),
    ),
    (
        "tepui/registrations_failed",
        metric(
            Counter,
            "tepui_agent_registrations_failed_total",
            "Failed registration attempts.",
        ),
    ),
    (
        "slave/recovery_time_secs",
        metric(
            Gauge,
            "tepui_agent_recovery_seconds",
            "Time that the agent took to recover its tasks at startup.",
        ),
    ),
    (
        "slave/frameworks_active",
        metric(
            Gauge,
            "tepui_agent_frameworks",
            "Frameworks with tasks on this agent.",
        ),
    ),
    ("slave/executors_preempted", None),
    (
        "slave/executors_terminating",
        metric(
            Gauge,
            "tepui_agent_executors_terminating",
            "Executors that are shutting down.",
        ),
    ),
    (
        "slave/executors_terminated",
        metric(
            Counter,
            "tepui_agent_containers_ended_total",
            "Containers that have terminated.",
        ),
    ),
    (
        "slave/executors_{state:registering=starting|running}",
        metric(Gauge, "tepui_agent_containers", "Containers by state."),
    ),
    (
        "slave/container_launch_errors",
        metric(
            Counter,
            "tepui_agent_container_launch_errors_total",
            "Containers that failed to launch.",
        ),
    ),
    (
        "slave/valid_status_updates",
        metric(
            Counter,
            "tepui_agent_status_updates_total",
            "Task status updates.",
        ),
    ),
    (
        "slave/executor_directory_max_allowed_age_secs",
        metric(
            Gauge,
            "tepui_agent_sandbox_age_allowed_seconds",
            "Age at which sandboxes of terminated tasks are garbage collected; decreases as the \
             disk fills.",
        ),
    ),
    (
        "gc/path_removals_pending",
        metric(
            Gauge,
            "tepui_agent_sandboxes_waiting",
            "Sandboxes scheduled for garbage collection.",
        ),
    ),
    (
        "gc/path_removals_{outcome}",
        metric(
            Counter,
            "tepui_agent_sandbox_removals_total",
            "Sandbox removals, by outcome.",
        ),
    ),
    (
        "slave/invalid_status_updates",
        metric(
            Counter,
            "tepui_agent_invalid_status_updates_total",
            "Status updates from executors that are malformed or for an unknown task.",
        ),
    ),
    (
        "slave/{outcome:valid=forwarded|invalid=dropped}_framework_messages",
        metric(
            Counter,
            "tepui_agent_framework_messages_total",
            "Messages between frameworks and executors, by outcome.",
        ),
    ),
    (
        "containerizer/mesos/container_destroy_errors",
        metric(
            Counter,
            "tepui_agent_container_removal_errors_total",
            "Failed attempts to remove a container.",
        ),
    ),
    (
        "containerizer/docker/image_pull_ms/{percentile:min|p50|p90|p95|p99|p999|p9999|max}",
        scaled(
            Gauge,
            "tepui_agent_image_pull_seconds",
            MILLISECONDS,
            "Duration of the last 1000 successful image pulls.",
        ),
    ),
    ("containerizer/docker/image_pull_ms", None),
    ("containerizer/docker/image_pull_ms/count", None),
    (
        "containerizer/fetcher/cache_size_{figure:total=capacity|used}_bytes",
        metric(
            Gauge,
            "tepui_agent_fetcher_cache_{figure}_bytes",
            "Capacity of the fetcher cache, and the amount in use.",
        ),
    ),
    (
        "containerizer/fetcher/task_fetches_{outcome}",
        metric(
            Counter,
            "tepui_agent_fetches_total",
            "Tasks that fetched URIs, by outcome.",
        ),
    ),
    ("slave/recovery_errors", None),
    ("resource_provider_manager/{what}", None),
    // Certificates, backups and hosts.
    (
        "tepui/certificate/expiry_secs",
        metric(
            Gauge,
            "tepui_certificate_expiry_timestamp_seconds",
            "When the first of this server's certificates or CA files expires; 0 without TLS.",
        ),
    ),
    (
        "tepui/certificate/managed",
        metric(
            Gauge,
            "tepui_certificate_managed",
            "1 if the cluster renews that certificate by itself.",
        ),
    ),
    (
        "tepui/backup/interval_secs",
        metric(
            Gauge,
            "tepui_master_backup_interval_seconds",
            "Time between this master's scheduled backups; 0 if it takes none.",
        ),
    ),
    (
        "tepui/backup/time_secs",
        metric(
            Gauge,
            "tepui_master_backup_timestamp_seconds",
            "When this master took its newest scheduled backup; 0 if it has none.",
        ),
    ),
    (
        "tepui/backup/failed",
        metric(
            Gauge,
            "tepui_master_backup_failed",
            "1 if this master's last scheduled backup or its command failed.",
        ),
    ),
    (
        "tepui/disk/free_bytes",
        metric(
            Gauge,
            "tepui_master_disk_free_bytes",
            "Free space at this master's work directory.",
        ),
    ),
    (
        "tepui/disk/reserve_bytes",
        metric(
            Gauge,
            "tepui_master_disk_reserve_bytes",
            "Disk space that this master holds for writes on a full disk.",
        ),
    ),
    (
        "tepui/disk/slow",
        metric(
            Gauge,
            "tepui_master_disk_slow",
            "1 if each of the last three syncs of this master's log took over half a second.",
        ),
    ),
    (
        "tepui/hosts/{state}",
        metric(
            Gauge,
            "tepui_master_hosts",
            "Hosts that have joined, by the state of their certificates.",
        ),
    ),
    (
        "tepui/route_certificates/{state}",
        metric(
            Gauge,
            "tepui_master_route_certificates",
            "Certificates of the load balancers, and routes that lack one, by state.",
        ),
    ),
    (
        "tepui/archive/used_bytes",
        metric(
            Gauge,
            "tepui_master_archive_used_bytes",
            "What the archive held when the leader last counted it.",
        ),
    ),
    (
        "tepui/archive/size_bytes",
        metric(
            Gauge,
            "tepui_master_archive_size_bytes",
            "How much the archive may hold; 0 without one.",
        ),
    ),
    (
        "tepui/archive/masters_backup_time_secs",
        metric(
            Gauge,
            "tepui_master_archive_backup_timestamp_seconds",
            "When the newest backup of the masters was stored in the archive.",
        ),
    ),
    (
        "tepui/archive/missed_volume_backups",
        metric(
            Gauge,
            "tepui_master_missed_volume_backups",
            "Instances whose volumes have missed a scheduled backup.",
        ),
    ),
    (
        "tepui/archive/uploaded_bytes",
        metric(
            Counter,
            "tepui_agent_archive_uploaded_bytes_total",
            "Bytes that the agent has written to the archive.",
        ),
    ),
    (
        "tepui/archive/upload_failures",
        metric(
            Counter,
            "tepui_agent_archive_upload_failures_total",
            "Failed writes to the archive, which are repeated.",
        ),
    ),
    (
        "tepui/archive/behind_secs",
        metric(
            Gauge,
            "tepui_agent_archive_behind_seconds",
            "For how long the oldest upload has been due, in steps of 20 seconds.",
        ),
    ),
    (
        "tepui/archive/unsent_outputs",
        metric(
            Gauge,
            "tepui_agent_archive_unsent_outputs",
            "Ended tasks whose outputs are not in the archive yet.",
        ),
    ),
    (
        "tepui/archive/dropped_bytes",
        metric(
            Counter,
            "tepui_agent_archive_dropped_bytes_total",
            "Bytes of logs that were rotated away before they reached the archive.",
        ),
    ),
    (
        "tepui/archive/dropped_tasks",
        metric(
            Counter,
            "tepui_agent_archive_dropped_tasks_total",
            "Tasks whose last logs or outputs could not be archived.",
        ),
    ),
    (
        "tepui/otlp/sent_lines",
        metric(
            Counter,
            "tepui_agent_otlp_sent_lines_total",
            "Lines that the OpenTelemetry collector has accepted.",
        ),
    ),
    (
        "tepui/otlp/failures",
        metric(
            Counter,
            "tepui_agent_otlp_failures_total",
            "Failed requests to the OpenTelemetry collector.",
        ),
    ),
    (
        "tepui/otlp/dropped_bytes",
        metric(
            Counter,
            "tepui_agent_otlp_dropped_bytes_total",
            "Bytes of logs that the collector has refused, or that were rotated away unsent.",
        ),
    ),
    (
        "tepui/time_secs",
        metric(Gauge, "tepui_machine_time_seconds", "The host's clock."),
    ),
    // Host.
    (
        "system/cpus_total",
        metric(Gauge, "tepui_machine_cpus", "Number of CPUs on the host."),
    ),
    (
        "system/load_{over:1min|5min|15min}",
        metric(Gauge, "tepui_machine_load", "Load average of the host."),
    ),
    (
        "system/mem_total_bytes",
        metric(
            Gauge,
            "tepui_machine_memory_bytes",
            "Total memory of the host.",
        ),
    ),
    (
        "system/mem_free_bytes",
        metric(
            Gauge,
            "tepui_machine_memory_free_bytes",
            "Free memory of the host.",
        ),
    ),
];
