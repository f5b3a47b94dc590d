# promtool test rules clusters_test.yaml. Three clusters share the job, and their nodes share names.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - name: one cluster is down, one has a single node, and one is healthy
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", cluster="down", instance="n1"}', values: "0x10"}
      - {series: 'up{job="quorate", cluster="down", instance="n2"}', values: "0x10"}
      - {series: 'up{job="quorate", cluster="single", instance="n1"}', values: "1x10"}
      - {series: 'up{job="quorate", cluster="healthy", instance="n1"}', values: "1x10"}
      - {series: 'up{job="quorate", cluster="healthy", instance="n2"}', values: "1x10"}
      - {series: 'up{job="quorate", cluster="healthy", instance="n3"}', values: "1x10"}
      - {series: 'quorate_cluster_nodes{job="quorate", cluster="single", instance="n1"}', values: "1x10"}
      - {series: 'quorate_cluster_nodes_up{job="quorate", cluster="single", instance="n1"}', values: "1x10"}
      - {series: 'quorate_cluster_nodes{job="quorate", cluster="healthy", instance="n1"}', values: "3x10"}
      - {series: 'quorate_cluster_nodes_up{job="quorate", cluster="healthy", instance="n1"}', values: "3x10"}
      - {series: 'quorate_build_info{job="quorate", cluster="single", instance="n1", version="0.2.0"}', values: "1x10"}
      - {series: 'quorate_build_info{job="quorate", cluster="healthy", instance="n1", version="0.3.0"}', values: "1x10"}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS)
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="QuorateMostNodesDown", cluster="down"}', value: 1}
          - {labels: '{alertname="QuorateNodeDown", cluster="down"}', value: 2}

  - name: alerts that aggregate name their cluster
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", cluster="a", instance="n1"}', values: "1x10"}
      - {series: 'quorate_cluster_nodes{job="quorate", cluster="a", instance="n1"}', values: "3x10"}
      - {series: 'quorate_cluster_nodes_up{job="quorate", cluster="a", instance="n1"}', values: "2x10"}
      - {series: 'quorate_log_write_duration_seconds_bucket{job="quorate", cluster="a", instance="n1", le="2.5"}', values: "0+90x10"}
      - {series: 'quorate_log_write_duration_seconds_bucket{job="quorate", cluster="a", instance="n1", le="+Inf"}', values: "0+90x10"}
      - {series: 'quorate_append_duration_seconds_bucket{job="quorate", cluster="a", instance="n1", le="2.5"}', values: "0+90x10"}
      - {series: 'quorate_append_duration_seconds_bucket{job="quorate", cluster="a", instance="n1", le="+Inf"}', values: "0+90x10"}
      - {series: 'quorate_errors_total{job="quorate", cluster="a", instance="n1", name="no_leader"}', values: "0+60x10"}
      - {series: 'quorate_build_info{job="quorate", cluster="a", instance="n1", version="0.2.0"}', values: "1x10"}
      - {series: 'quorate_build_info{job="quorate", cluster="a", instance="n2", version="0.3.0"}', values: "1x10"}
      - {series: 'quorate_alerts{job="quorate", cluster="a", instance="n1", kind="migration"}', values: "1x10"}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS)
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="QuorateNoNodeToSpare", cluster="a"}', value: 1}
          - {labels: '{alertname="QuorateDiskSlow", cluster="a"}', value: 1}
          - {labels: '{alertname="QuorateAppendsSlow", cluster="a"}', value: 1}
          - {labels: '{alertname="QuorateErrors", cluster="a"}', value: 1}
          - {labels: '{alertname="QuorateVersionsDiffer", cluster="a"}', value: 1}
          - {labels: '{alertname="QuorateClusterAlert", cluster="a"}', value: 1}
