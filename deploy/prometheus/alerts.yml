# Alerts for OllamaMax. Most of them repeat what the cluster itself calls a fault; `ollamamax faults` has the cause and the remedy.
#
# These raise no alert: slow answers, a long queue, a drained machine, a machine that was stopped properly, and a laptop that is away.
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
          summary: "{{ $labels.machine }} stopped answering"
          description: Check its power and its network. If it is gone for good, run `ollamamax remove {{ $labels.machine }}`.

      # Prometheus cannot tell why. Remove this rule if all machines that it asks may be off or asleep at the same time.
      - alert: ClusterDown
        expr: max by (job) (up{job=~"ollamamax.*"}) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus gets metrics from no machine
          description: The machines are off or cannot be reached, or the key is not valid. Prometheus's list of targets has the error.

      - alert: NetworkSplit
        expr: |
          max by (job, machine) (ollamamax_fault{class=~"node_dead|partition", severity!="notice"})
          and on (job, machine) ollamamax_machine_up == 1
          unless on (job, machine) ollamamax_machine_drained == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.machine }} runs, but has lost other machines"
          description: A link has failed, or all other machines went off at once. Run `ollamamax doctor` on {{ $labels.machine }}.

      - alert: NoQuorum
        expr: |
          max by (job) (ollamamax_quorum) == 0
          and on (job) ollamamax_fault{class=~"node_dead|partition|quorum_at_risk", severity!="notice"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The cluster cannot agree on changes
          description: It still answers prompts. Start the missing machines; `ollamamax status` names them.

      - alert: EngineDown
        expr: max by (job, machine) (ollamamax_fault{class=~"engine_crashed|engine_frozen", severity!="notice"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The engine on {{ $labels.machine }} does not answer
          description: Run `ollamamax faults` for the cause and the remedy.

      # All other faults, such as a full disk, a lost graphics card, or a model without a good copy. The severity is the fault's own.
      - alert: ClusterFault
        expr: |
          max by (job, machine, class, severity) (
            ollamamax_fault{class!~"node_dead|partition|quorum_at_risk|engine_crashed|engine_frozen|slow|overload", severity!="notice"})
          unless on (job, machine) ollamamax_machine_drained == 1
        for: 5m
        annotations:
          summary: '{{ or $labels.machine "The cluster" }} has the fault {{ $labels.class }}'
          description: Run `ollamamax faults` for the cause and the remedy.

      - alert: PromptsFail
        expr: |
          sum by (job) (increase(ollamamax_prompts_total{result="failed"}[15m])) > 3
          > 0.05 * sum by (job) (increase(ollamamax_prompts_total[15m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: More than 5 % of the prompts fail
          description: Run `ollamamax faults`. The log of the asked machine has a line for each failed prompt.
