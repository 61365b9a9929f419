# Alerts for OllamaMax. Most of them mirror the faults that the cluster detects itself; `ollamamax faults` shows the cause and what to do.
#
# No alert fires for slow responses, a long queue, a drained node, a node that was shut down cleanly, or a laptop that is away.
groups:
  - name: ollamamax
    rules:
      - alert: NodeDown
        expr: |
          max by (job, machine) (ollamamax_fault{class=~"node_dead|partition", severity!="notice"})
          unless on (job, machine) (ollamamax_machine_up == 1 or ollamamax_machine_drained == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.machine }} is unreachable"
          description: Check its power and network. If it is permanently gone, run `ollamamax remove {{ $labels.machine }}`.

      # Prometheus cannot tell why. Remove this rule if all the nodes that it scrapes may be offline or asleep at the same time.
      - alert: ClusterDown
        expr: max by (job) (up{job=~"ollamamax.*"}) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape any node
          description: The nodes are offline or unreachable, or the API key is not valid. The Targets page of Prometheus shows the error.

      - alert: NetworkSplit
        expr: |
          max by (job, machine) (ollamamax_fault{class=~"node_dead|partition", severity!="notice"})
          and on (job, machine) ollamamax_machine_up == 1
          unless on (job, machine) ollamamax_machine_drained == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.machine }} is running, but cannot reach other nodes"
          description: A network link has failed, or all other nodes went down at once. Run `ollamamax doctor` on {{ $labels.machine }}.

      - alert: NoQuorum
        expr: |
          max by (job) (ollamamax_quorum) == 0
          and on (job) ollamamax_fault{class=~"node_dead|partition|quorum_at_risk", severity!="notice"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The cluster has no quorum
          description: It still serves requests, but cannot make configuration changes. Start the missing nodes; `ollamamax status` lists them.

      - alert: EngineDown
        expr: max by (job, machine) (ollamamax_fault{class=~"engine_crashed|engine_frozen", severity!="notice"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The engine on {{ $labels.machine }} is not responding
          description: Run `ollamamax faults` to see the cause and what to do.

      # All other faults, such as a full disk, a lost GPU, or a model without an intact replica. The severity is the fault's own.
      - alert: ClusterFault
        expr: |
          max by (job, machine, class, severity) (
            ollamamax_fault{class!~"node_dead|partition|quorum_at_risk|engine_crashed|engine_frozen|slow|overload", severity!="notice"})
          unless on (job, machine) ollamamax_machine_drained == 1
        for: 5m
        annotations:
          summary: '{{ or $labels.machine "The cluster" }} has the fault {{ $labels.class }}'
          description: Run `ollamamax faults` to see the cause and what to do.

      - alert: PromptsFail
        expr: |
          sum by (job) (increase(ollamamax_prompts_total{result="failed"}[15m])) > 3
          > 0.05 * sum by (job) (increase(ollamamax_prompts_total[15m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: More than 5 % of inference requests are failing
          description: Run `ollamamax faults`. The entry node's log has a line for each failed request.
