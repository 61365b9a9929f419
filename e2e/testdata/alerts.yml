# For `promtool test rules`. Each case lasts half an hour, and lists all alerts that fire in that time.
rule_files: [../../deploy/prometheus/alerts.yml]
tests:
  - name: a slow and overloaded cluster
    input_series:
      - {series: 'ollamamax_fault{job="ollamamax", instance="a", class="slow", severity="warning", machine="b"}', values: '1x30'}
      - {series: 'ollamamax_fault{job="ollamamax", instance="a", class="overload", severity="warning"}', values: '1x30'}
      - {series: 'ollamamax_prompts_total{job="ollamamax", result="failed"}', values: '0x30'}
      - {series: 'ollamamax_prompts_total{job="ollamamax", result="left"}', values: '0+50x30'}
      - {series: 'ollamamax_prompts_total{job="ollamamax", result="unavailable"}', values: '0+50x30'}
    promql_expr_test:
      - expr: &fired count by (alertname, machine) (max_over_time(ALERTS{alertstate="firing"}[30m]))
        eval_time: 30m
        exp_samples: []
  - name: the only voter is drained and switched off
    input_series:
      - {series: 'up{job="ollamamax", instance="a"}', values: '1x30'}
      - {series: 'up{job="ollamamax", instance="b"}', values: '0x30'}
      - {series: 'ollamamax_quorum{job="ollamamax", instance="a"}', values: '0x30'}
      - {series: 'ollamamax_machine_up{job="ollamamax", instance="a", machine="b"}', values: '0x30'}
      - {series: 'ollamamax_machine_drained{job="ollamamax", instance="a", machine="b"}', values: '1x30'}
      - {series: 'ollamamax_fault{job="ollamamax", instance="a", class="node_dead", severity="notice", machine="b"}', values: '1x30'}
      - {series: 'ollamamax_fault{job="ollamamax", instance="a", class="quorum_at_risk", severity="notice", machine="b"}', values: '1x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []
  - name: somebody works on a drained machine
    input_series:
      - {series: 'ollamamax_machine_drained{job="ollamamax", instance="a", machine="b"}', values: '1x30'}
      - {series: 'ollamamax_fault{job="ollamamax", instance="a", class="engine_crashed", severity="notice", machine="b"}', values: '1x30'}
      - {series: 'ollamamax_fault{job="ollamamax", instance="a", class="model_fails", severity="warning", machine="b"}', values: '1x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []
  - name: a machine is away for a minute
    input_series:
      - {series: 'ollamamax_fault{job="ollamamax", instance="a", class="node_dead", severity="critical", machine="b"}', values: '_x10 1 1 stale'}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []
  - name: one prompt of two fails
    input_series:
      - {series: 'ollamamax_prompts_total{job="ollamamax", result="failed"}', values: '0x10 1x20'}
      - {series: 'ollamamax_prompts_total{job="ollamamax", result="answered"}', values: '0x10 1x20'}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []
  - name: one prompt of a hundred fails
    input_series:
      - {series: 'ollamamax_prompts_total{job="ollamamax", result="failed"}', values: '0+1x30'}
      - {series: 'ollamamax_prompts_total{job="ollamamax", result="answered"}', values: '0+99x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: []
  - name: one prompt of ten fails
    input_series:
      - {series: 'ollamamax_prompts_total{job="ollamamax", result="failed"}', values: '0+1x30'}
      - {series: 'ollamamax_prompts_total{job="ollamamax", result="answered"}', values: '0+9x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: [{labels: '{alertname="PromptsFail"}', value: 1}]
  - name: two machines lose power, and one of them is drained
    input_series:
      - {series: 'ollamamax_quorum{job="ollamamax", instance="a"}', values: '0x30'}
      - {series: 'ollamamax_fault{job="ollamamax", instance="a", class="partition", severity="critical", machine="b"}', values: '1x30'}
      - {series: 'ollamamax_fault{job="ollamamax", instance="a", class="partition", severity="critical", machine="c"}', values: '1x30'}
      - {series: 'ollamamax_machine_up{job="ollamamax", instance="a", machine="b"}', values: '0x30'}
      - {series: 'ollamamax_machine_up{job="ollamamax", instance="a", machine="c"}', values: '0x30'}
      - {series: 'ollamamax_machine_drained{job="ollamamax", instance="a", machine="b"}', values: '0x30'}
      - {series: 'ollamamax_machine_drained{job="ollamamax", instance="a", machine="c"}', values: '1x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: [{labels: '{alertname="NodeDown", machine="b"}', value: 1}, {labels: '{alertname="NoQuorum"}', value: 1}]
  - name: one link fails
    input_series:
      - {series: 'ollamamax_fault{job="ollamamax", instance="a", class="partition", severity="critical", machine="b"}', values: '1x30'}
      - {series: 'ollamamax_machine_up{job="ollamamax", instance="a", machine="b"}', values: '0x30'}
      - {series: 'ollamamax_machine_up{job="ollamamax", instance="c", machine="b"}', values: '1x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: [{labels: '{alertname="NetworkSplit", machine="b"}', value: 1}]
  - name: no machine answers
    input_series:
      - {series: 'up{job="ollamamax", instance="a"}', values: '0x30'}
      - {series: 'up{job="ollamamax", instance="b"}', values: '0x30'}
      - {series: 'up{job="printer", instance="a"}', values: '0x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: [{labels: '{alertname="ClusterDown"}', value: 1}]
  - name: two machines report that one engine hangs
    input_series:
      - {series: 'ollamamax_fault{job="ollamamax", instance="a", class="engine_frozen", severity="critical", machine="b"}', values: '1x30'}
      - {series: 'ollamamax_fault{job="ollamamax", instance="c", class="engine_frozen", severity="critical", machine="b"}', values: '1x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: [{labels: '{alertname="EngineDown", machine="b"}', value: 1}]
  - name: a disk is full, and a model is lost
    input_series:
      - {series: 'ollamamax_fault{job="ollamamax", instance="a", class="disk_full", severity="warning", machine="b"}', values: '1x30'}
      - {series: 'ollamamax_fault{job="ollamamax", instance="a", class="replica_missing", severity="critical"}', values: '1x30'}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples: [{labels: '{alertname="ClusterFault", machine="b"}', value: 1}, {labels: '{alertname="ClusterFault"}', value: 1}]
