# Alert rules for Prometheus. Each has a case in alerts-test.yml: `promtool test rules alerts-test.yml`.
# They expect the jobs tepui-master and tepui-agent (metrics.md).
groups:
  - name: tepui-masters
    rules:
      - alert: TepuiNoLeader
        expr: (sum(tepui_master_leader) or vector(0)) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: No master leads
          description: >-
            Tasks go on, and nothing new starts. `tepui master list` says who is missing: more than half of the
            masters have to run and reach each other.
      - alert: TepuiMasterDown
        expr: up{job="tepui-master"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Master {{ $labels.instance }} does not answer
          description: The others go on without it as long as they are more than half.
      - alert: TepuiLeaderChangesOften
        expr: max(tepui_log_term) - max(tepui_log_term offset 10m) > 3
        labels: { severity: warning }
        annotations:
          summary: The masters had {{ $value }} elections in ten minutes
          description: The log says in one line each what began them; docs/operating.md, "Why did the leader change?", what helps.
      - alert: TepuiCommitsSlow
        expr: tepui_log_commit_seconds{percentile="p99"} > 0.5 and on(instance) tepui_master_leader == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A write of the masters' log takes {{ $value | humanizeDuration }}
          description: Every decision waits for it. The disk of a majority of the masters, or the network between them, is slow.
      - alert: TepuiMasterDiverged
        expr: tepui_master_state_diverged == 1 or increase(tepui_master_state_replacements_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: The state of master {{ $labels.instance }} diverged from the leader's
          description: It replaces its state with a snapshot. See "State divergence" in docs/high-availability.md.
      - alert: TepuiMasterMistake
        expr: increase(tepui_master_panics_survived_total[1h]) + increase(tepui_master_contradictions_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: Master {{ $labels.instance }} has found a mistake of its own
          description: It went on. Its log has what the developers need.
      - alert: TepuiAllocationSlow
        expr: tepui_allocator_run_seconds{percentile="p99"} > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: An allocation takes {{ $value | humanizeDuration }}
          description: Frameworks wait that long for their offers.
  - name: tepui-agents
    rules:
      - alert: TepuiAgentsUnreachable
        expr: tepui_master_agents_unreachable > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} agents are unreachable"
          description: Their tasks may go on or not. `tepui agents` names them.
      - alert: TepuiAgentNotRegistered
        expr: tepui_agent_registered == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Agent {{ $labels.instance }} runs and is registered nowhere
          description: Its log says why. It gets no tasks meanwhile.
      - alert: TepuiContainersDoNotStart
        expr: increase(tepui_agent_container_launch_errors_total[10m]) > 5
        labels: { severity: warning }
        annotations:
          summary: Containers do not start on {{ $labels.instance }}
          description: The Docker engine, the registry or the disk of this agent fails; the tasks' messages say which.
      - alert: TepuiSandboxesGoEarly
        expr: tepui_agent_sandbox_age_allowed_seconds < 3600
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The disk of {{ $labels.instance }} fills up
          description: Sandboxes of ended tasks are removed after {{ $value | humanizeDuration }} to make room.
  - name: tepui-tasks
    rules:
      - alert: TepuiTasksFail
        expr: >-
          sum(increase(tepui_master_tasks_ended_total{state=~"failed|lost|error"}[10m])) > 10
          and sum(increase(tepui_master_tasks_ended_total{state=~"failed|lost|error"}[10m]))
          > 0.2 * sum(increase(tepui_master_tasks_ended_total[10m]))
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} tasks failed in ten minutes, more than a fifth of those that ended"
          description: Where it was more than the exit status of a program, tepui_master_tasks_ended_by_reason_total has the reason.
      - alert: TepuiFrameworkDisconnected
        expr: tepui_master_frameworks_disconnected > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} frameworks are disconnected"
          description: Their tasks end when the failover timeout of the framework does.
      - alert: TepuiClusterFull
        expr: >-
          tepui_master_cpus_used{revocable="false"} > 0.95 * tepui_master_cpus_capacity{revocable="false"}
          or tepui_master_memory_used_bytes{revocable="false"} > 0.95 * tepui_master_memory_capacity_bytes{revocable="false"}
        for: 30m
        labels: { severity: info }
        annotations:
          summary: Tasks have been given nearly all processors, or all memory
          description: New ones will wait. `tepui explain` says for what.
