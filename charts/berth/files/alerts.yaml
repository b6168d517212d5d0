# The alerts of the release `berth` in namespace `berth`. The chart puts in the names of its own release.
groups:
  - name: berth
    rules:
      - alert: BerthHasNoLeader
        expr: (sum(berth_leader{job="berth-metrics",namespace="berth"}) or vector(0)) < 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Berth has no leader.
          description: Nothing is scheduled. Check Berth's Pods and their logs. `berth-server doctor` names the holder of the Lease.
          runbook: docs/tasks/alerts.md#berthhasnoleader
      - alert: BerthStandsStill
        expr: >-
          max(berth_pending{queue="active",job="berth-metrics",namespace="berth"}) > 0
          and sum(increase(kruntimes_scheduler_sync_total{job="berth-metrics",namespace="berth"}[5m])) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Berth has items in its queue but makes no scheduling attempts.
          description: "`berth doctor` says whether the driver is missing. If so, check the driver's Pods and their logs."
          runbook: docs/tasks/alerts.md#berthstandsstill
      - alert: BerthBindsNothing
        # A key leaves its reason during each retry, so one scrape may not show it.
        expr: >-
          max(max_over_time(berth_waiting{reason=~"BindRefused|Brake|PluginFailed|Error|StaleView",job="berth-metrics",namespace="berth"}[2m])) > 0
          unless sum(increase(kruntimes_scheduler_sync_total{result="scheduled",job="berth-metrics",namespace="berth"}[5m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Berth has work but binds nothing, because its attempts fail.
          description: >-
            `berth why -A` and Berth's log have the reason. Check Berth's rights, admission policies and webhooks
            on bindings, and custom plugins.
          runbook: docs/tasks/alerts.md#berthbindsnothing
      - alert: BerthFails
        expr: >-
          (sum(rate(kruntimes_scheduler_sync_total{result=~"error|selection_error",job="berth-metrics",namespace="berth"}[5m])) > 0)
          or (sum(rate(grpc_server_handled_total{grpc_code="INTERNAL",job="berth-metrics",namespace="berth"}[5m])) > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Berth's scheduling attempts or gRPC calls are failing.
          description: Berth logs a warning for each write that the API server refuses. A line of level error is a bug; please report it.
          runbook: docs/tasks/alerts.md#berthfails
      - alert: BerthViewIsOld
        expr: max(berth_snapshot_age_seconds{job="berth-metrics",namespace="berth"}) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A Berth replica has received nothing from the API server for a minute.
          description: The replica's view of the cluster is stale. Check that its Node can reach the API server.
          runbook: docs/tasks/alerts.md#berthviewisold
      - alert: BerthReservationIsStuck
        expr: max(berth_binding_oldest_age_seconds{job="berth-metrics",namespace="berth"}) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Berth has been binding a reservation for at least five minutes.
          description: A write of unknown outcome is not settled, or a volume or device is not ready. `berth get reservations -A` shows the state.
          runbook: docs/tasks/alerts.md#berthreservationisstuck
      - alert: BerthMissedAWakeUp
        expr: sum(increase(berth_queue_activations_total{cause="sweep",job="berth-metrics",namespace="berth"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Berth's periodic sweep found an item that an event should have requeued.
          description: The item was requeued, but this is a bug. Please report it with the log of that time.
          runbook: docs/tasks/alerts.md#berthmissedawakeup
      - alert: BerthDecidesSlowly
        expr: >-
          histogram_quantile(0.99, sum by (le)
          (rate(berth_scheduling_cycle_duration_seconds_bucket{phase="decide",job="berth-metrics",namespace="berth"}[5m]))) > 0.1
          or histogram_quantile(0.9, sum by (le)
          (rate(berth_scheduling_cycle_duration_seconds_bucket{phase="decide_group",job="berth-metrics",namespace="berth"}[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The 99th percentile of Berth's decisions exceeds 0.1 s, or the 90th for groups exceeds 0.5 s.
          description: Berth has too little CPU for this cluster. Raise the container's CPU request and remove any CPU limit.
          runbook: docs/tasks/alerts.md#berthdecidesslowly
      - alert: BerthEventLoopStalls
        expr: >-
          sum(increase(berth_event_loop_lag_seconds_count{job="berth-metrics",namespace="berth"}[15m]))
          - sum(increase(berth_event_loop_lag_seconds_bucket{le="2.5",job="berth-metrics",namespace="berth"}[15m])) > 0.5
        labels: {severity: warning}
        annotations:
          summary: Berth's event loop was blocked for more than 2.5 s.
          description: A leader that is blocked until its renew deadline exits. Remove any CPU limit, and check custom plugins.
          runbook: docs/tasks/alerts.md#bertheventloopstalls
      - alert: BerthNearsItsMemoryLimit
        expr: >-
          max(process_resident_memory_bytes{job="berth-metrics",namespace="berth"}
          / (berth_memory_limit_bytes{job="berth-metrics",namespace="berth"} > 0)) > 0.75
        labels: {severity: warning}
        annotations:
          summary: A Berth replica uses over three quarters of its memory limit.
          description: All replicas hold the whole cluster, so at the limit all are killed and nothing is scheduled. Raise resources.limits.memory.
          runbook: docs/tasks/alerts.md#berthnearsitsmemorylimit
      - alert: BerthCandidatesAreOvercommitted
        expr: max(berth_overcommitted_candidates{job="berth-metrics",namespace="berth"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The use of a Runtime Pod or Node exceeds its capacity.
          description: Its capacity was lowered, or a second scheduler assigns to it. `berth get nodes` or `berth get candidates -A` shows which one.
          runbook: docs/tasks/alerts.md#berthcandidatesareovercommitted
      - alert: BerthGroupIsPartlyBound
        expr: max(berth_partly_bound_oldest_age_seconds{job="berth-metrics",namespace="berth"}) > 600
        labels: {severity: warning}
        annotations:
          summary: A gang has been bound below its minimum for ten minutes.
          description: Its members hold capacity and may be unable to work. `berth get groups -A` shows which gang.
          runbook: docs/tasks/alerts.md#berthgroupispartlybound
      - alert: BerthFoundADeviceInTwoClaims
        expr: max(berth_device_conflicts{job="berth-metrics",namespace="berth"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: An exclusive device is allocated to two ResourceClaims.
          description: Two schedulers probably allocate from one pool. Berth's log names the device and the claims.
          runbook: docs/tasks/alerts.md#berthfoundadeviceintwoclaims
      - alert: BerthCannotReadObjects
        expr: max(berth_undecodable_objects{job="berth-metrics",namespace="berth"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Berth cannot decode some objects.
          description: Berth does not give out what these objects may hold. Its log names them; fix the objects or their CRD.
          runbook: docs/tasks/alerts.md#berthcannotreadobjects
      - alert: BerthPreemptsInVain
        expr: sum(increase(berth_preemptions_limited_total{limit="repeats",job="berth-metrics",namespace="berth"}[30m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A Pod or group has preempted several times and is still not scheduled.
          description: Berth has paused its preemptions. Another scheduler may be filling the freed capacity, or victims do not terminate.
          runbook: docs/tasks/alerts.md#berthpreemptsinvain
      - alert: BerthEvictsAtItsLimit
        expr: sum(increase(berth_preemptions_limited_total{limit="rate",job="berth-metrics",namespace="berth"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Berth is evicting as many Pods as its rate limit allows.
          description: Further preemptions are delayed. `berth watch decisions -A` shows the preemptors; check that their priority is intended.
          runbook: docs/tasks/alerts.md#berthevictsatitslimit
      - alert: BerthCannotEvict
        expr: sum(increase(berth_preemptions_total{result=~"failed|timed_out",job="berth-metrics",namespace="berth"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A preemption failed, or its victims did not terminate.
          description: Berth's log has the API server's reason. Check its right to delete Pods, admission webhooks, and Pods that stay Terminating.
          runbook: docs/tasks/alerts.md#berthcannotevict
      - alert: BerthRunsWaitLong
        # The gauges of the pools name the runtime, but exist only with kinds.run.poolMetrics.
        expr: >-
          max by (runtime_namespace, runtime) (berth_pool_oldest_wait_seconds{job="berth-metrics",namespace="berth"}) > 600
          or (max(berth_oldest_run_wait_seconds{job="berth-metrics",namespace="berth"}) > 600
          unless on () berth_pool_oldest_wait_seconds{job="berth-metrics",namespace="berth"})
          or max(berth_oldest_unclaimed_run_seconds{job="berth-metrics",namespace="berth"}) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Runs have been waiting for over ten minutes to get a Runtime Pod, or to start on it.
          description: >-
            `berth why -A` says what the Runs lack, and how many more Runtime Pods would start them. With
            kinds.run.poolMetrics, the labels name the runtime.
          runbook: docs/tasks/alerts.md#berthrunswaitlong
      - alert: BerthTeamWaitsLong
        # The gauge is 0 for a team that queues behind its own Runs.
        expr: max by (runtime_namespace, runtime, team) (berth_pool_team_wait_below_share_seconds{job="berth-metrics",namespace="berth"}) > 300
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: A team has been waiting for over five minutes, and holds less than its share of a runtime.
          description: The labels name the team and the runtime. `berth why -A` says what the Runs of that team wait for.
          runbook: docs/tasks/alerts.md#berthteamwaitslong
      - alert: BerthPodStaysPaused
        # In a quiet pool a pause lapses after ten minutes, and the next failure renews it.
        expr: max(max_over_time(berth_paused_runtime_pods{job="berth-metrics",namespace="berth"}[5m])) > 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: A Runtime Pod stays paused, because its Runs keep failing.
          description: "`berth get candidates -A` shows the Pod as Paused. Read its logs, and repair or delete it."
          runbook: docs/tasks/alerts.md#berthpodstayspaused
      - alert: BerthGuardLostRuns
        expr: max(increase(berth_guard_lost_runs_total{job="berth-guard",namespace="berth"}[30m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A Runtime Pod was removed with Runs, or in the middle of a job.
          description: "`kubectl get events -A --field-selector reason=RunsLost` names the Runs. If they have outlasted the timeout, raise guard.timeout."
          runbook: docs/tasks/alerts.md#berthguardlostruns
      - alert: BerthGuardIsDown
        expr: (sum(berth_guard_ready{job="berth-guard",namespace="berth"}) or vector(0)) < 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No replica of Berth's guard is ready.
          description: A drain or a rollout now fails the Runs of the Pods that it removes. Check the guard's StatefulSet and its logs.
          runbook: docs/tasks/alerts.md#berthguardisdown
