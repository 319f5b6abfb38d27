# Prometheus alert rules. Test them with `promtool test rules alerts-test.yml`.
# They expect the scrape jobs tepui-master and tepui-agent (see docs/operate/monitoring.md).
groups:
  - name: tepui-masters
    rules:
      - alert: TepuiNoLeader
        expr: (sum(tepui_master_leader) or vector(0)) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The cluster has no leader
          description: >-
            Running tasks continue, but new tasks cannot start. A majority of the masters must be running and
            connected. Run `tepui master list` to see which are unreachable.
      - alert: TepuiMasterDown
        expr: up{job="tepui-master"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Master {{ $labels.instance }} is down
          description: The cluster stays available as long as a majority of the masters is running.
      - alert: TepuiLeaderChangesOften
        expr: max(tepui_log_term) - max(tepui_log_term offset 10m) > 3
        labels: { severity: warning }
        annotations:
          summary: There were {{ $value }} leader elections in 10 minutes
          description: The masters log the cause of each election. See "The leader changes often" in docs/operate/troubleshooting.md.
      - alert: TepuiCommitsSlow
        expr: tepui_log_commit_seconds{percentile="p99"} > 0.5 and on(instance) tepui_master_leader == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The p99 Raft commit latency is {{ $value | humanizeDuration }}
          description: Every state change waits for a commit. Check the disks of the masters and the network between them.
      - alert: TepuiCertificateExpires
        expr: >-
          tepui_certificate_expiry_timestamp_seconds > 0 and tepui_certificate_managed == 0
          and tepui_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: A certificate of {{ $labels.instance }} expires within 14 days
          description: Replace the file that its --tls_* or --peer_tls_* flags name.
      - alert: TepuiHostsDoNotRenew
        expr: sum(tepui_master_hosts{state=~"silent|failing"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Hosts do not renew their certificates
          description: Run `tepui host list` to see which, and start their unit tepui-host or remove them.
      - alert: TepuiBackupFails
        expr: >-
          tepui_master_backup_failed == 1 or
          (tepui_master_backup_interval_seconds > 0 and time() - tepui_master_backup_timestamp_seconds > 2 * tepui_master_backup_interval_seconds)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The backups of {{ $labels.instance }} fail
          description: Its log has the reason. Check --backup_dir and --backup_command.
      - alert: TepuiMasterDiskLow
        expr: tepui_master_disk_free_bytes < 512 * 1024 * 1024
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Master {{ $labels.instance }} has less than 512 MiB of free disk space
          description: A master stops when its disk is full and its reserve is used up.
      - alert: TepuiMasterNotEncrypted
        expr: tepui_master_state_encrypted == 0 and on (job) tepui_master_state_encrypted == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: Master {{ $labels.instance }} does not encrypt its state, but others do
          description: Its disk and its backups hold secrets in plain text. Restart it with --encryption_key_file.
      - alert: TepuiMasterDiverged
        expr: tepui_master_state_diverged == 1 or increase(tepui_master_state_replacements_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: The state of master {{ $labels.instance }} diverged from the leader's
          description: The master replaces its state with a snapshot. See "State divergence" in docs/operate/high-availability.md.
      - alert: TepuiMasterMistake
        expr: increase(tepui_master_panics_survived_total[1h]) + increase(tepui_master_contradictions_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: Master {{ $labels.instance }} detected an internal error
          description: The master continued after a panic or an invariant violation. Include its log in a bug report.
      - alert: TepuiAllocationSlow
        expr: tepui_allocator_run_seconds{percentile="p99"} > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The p99 duration of allocation runs is {{ $value | humanizeDuration }}
          description: Offers to frameworks are delayed by this duration.
  - name: tepui-agents
    rules:
      - alert: TepuiAgentsUnreachable
        expr: tepui_master_agents_unreachable > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} agents are unreachable"
          description: The state of their tasks is unknown. Run `tepui agents` to list the agents.
      - alert: TepuiAgentSilent
        expr: tepui_master_agents_silent > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} agents do not answer pings"
          description: They get no new tasks. Run `tepui agents --where conditions=silent` to list them.
      - alert: TepuiAgentHostDown
        expr: tepui_master_agents_host_down > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The hosts of {{ $value }} agents are down"
          description: Their endpoints are withdrawn. Run `tepui agents --where conditions=host_down` to list them.
      - alert: TepuiAgentDiskPressure
        expr: tepui_master_agents_disk_pressure > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} agents are under disk pressure"
          description: They get no new tasks until disk space is freed. Run `tepui agents --where conditions=disk_pressure` to list them.
      - alert: TepuiAgentEngineDown
        expr: tepui_master_agents_engine_down > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Docker is down on {{ $value }} agents"
          description: They start no task that needs the engine. Run `tepui agents --where conditions=engine_down` to list them.
      - alert: TepuiAgentGpuFault
        expr: tepui_master_agents_gpu_fault > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} agents have a faulty GPU"
          description: It gets no new work. Run `tepui agents --where conditions=gpu_fault` to list them.
      - alert: TepuiAgentNetworkDown
        expr: tepui_agent_networks_down > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Agent {{ $labels.instance }} cannot join {{ $value }} virtual networks"
          description: It starts no tasks on them. Run `tepui network list` for the reason.
      - alert: TepuiPartitionSuspected
        expr: tepui_master_partition_suspected == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Most agents are silent or unreachable"
          description: Their tasks are replaced slowly. See "Suspected partitions" in docs/operate/agent-health.md.
      - alert: TepuiAgentRemovalPaused
        expr: tepui_master_agent_removal_paused == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Too many agents have not reregistered after a leader change
          description: Their tasks are not replaced until the agents return or are marked gone. See "Agent removal" in docs/operate/safety-limits.md.
      - alert: TepuiAgentNotRegistered
        expr: tepui_agent_registered == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Agent {{ $labels.instance }} is running but not registered
          description: The agent receives no tasks until it registers. Check its log for the reason.
      - alert: TepuiAgentOpen
        expr: tepui_agent_open == 1
        labels: { severity: critical }
        annotations:
          summary: Agent {{ $labels.instance }} is open to unauthenticated clients
          description: Its API runs commands on the host. Set --http_credentials and --authenticate_http_readwrite.
      - alert: TepuiContainersDoNotStart
        expr: increase(tepui_agent_container_launch_errors_total[10m]) > 5
        labels: { severity: warning }
        annotations:
          summary: Containers are failing to launch on {{ $labels.instance }}
          description: Check the Docker engine, the registry and the disk of this agent. The status messages of the tasks give the cause.
      - alert: TepuiSandboxesGoEarly
        expr: tepui_agent_sandbox_age_allowed_seconds < 3600
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Agent {{ $labels.instance }} is low on disk space
          description: Sandboxes of terminated tasks are garbage collected after {{ $value | humanizeDuration }} to free space.
  - name: tepui-discovery
    rules:
      - alert: TepuiEndpointTableStale
        expr: tepui_discovery_table_stale == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} serves a stale endpoint table"
          description: It may send clients to tasks that have ended. Check its log and its connection to the masters.
      - alert: TepuiOtherClusterAnswers
        expr: tepui_discovery_other_cluster == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} keeps its table because another cluster answers"
          description: Bring the old masters back, or run the `tepui discovery accept` command from its log.
      - alert: TepuiEndpointTableNotSaved
        expr: tepui_discovery_save_failing == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot save its endpoint table"
          description: After a restart without a master it would serve an old table, or none. Check its disk and --work_dir.
  - name: tepui-tasks
    rules:
      - alert: TepuiTasksFail
        expr: >-
          sum(increase(tepui_master_tasks_ended_total{state=~"failed|lost|error"}[10m])) > 10
          and sum(increase(tepui_master_tasks_ended_total{state=~"failed|lost|error"}[10m]))
          > 0.2 * sum(increase(tepui_master_tasks_ended_total[10m]))
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} tasks failed in 10 minutes, more than 20% of all terminated tasks"
          description: For causes other than a nonzero exit status, see tepui_master_tasks_ended_by_reason_total.
      - alert: TepuiFrameworkDisconnected
        expr: tepui_master_frameworks_disconnected > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} frameworks are disconnected"
          description: The tasks of a disconnected framework are killed when its failover timeout expires.
      - alert: TepuiClusterFull
        expr: >-
          tepui_master_cpus_used{revocable="false"} > 0.95 * tepui_master_cpus_capacity{revocable="false"}
          or tepui_master_memory_used_bytes{revocable="false"} > 0.95 * tepui_master_memory_capacity_bytes{revocable="false"}
        for: 30m
        labels: { severity: info }
        annotations:
          summary: More than 95% of CPU or memory is allocated
          description: New tasks may have to wait for resources. Run `tepui explain` for details.
