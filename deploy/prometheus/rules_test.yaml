# promtool test rules rules_test.yaml. Node n1 has every problem that there is an alert for, and n2 of
# the same cluster runs an older version.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - name: every alert is raised
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", instance="n1"}', values: "0x720"}
      - {series: 'up{job="quorate", instance="n2"}', values: "1x720"}
      - {series: 'quorate_ready{job="quorate", instance="n1"}', values: "0x720"}
      - {series: 'quorate_ready{job="quorate", instance="n2"}', values: "1x720"}
      - {series: 'quorate_cluster_nodes{job="quorate", instance="n1"}', values: "3x720"}
      - {series: 'quorate_cluster_nodes_up{job="quorate", instance="n1"}', values: "2x720"}
      - {series: 'quorate_member_up{job="quorate", instance="n1", member="n3"}', values: "0x720"}
      - {series: 'quorate_member_up{job="quorate", instance="n1", member="n2"}', values: "1x720"}
      - {series: 'quorate_stores{job="quorate", instance="n1"}', values: "10x720"}
      - {series: 'quorate_stores_without_leader{job="quorate", instance="n1"}', values: "3x720"}
      - {series: 'quorate_leader_changes_total{job="quorate", instance="n1"}', values: "0+10x720"}
      - {series: 'quorate_replicas{job="quorate", instance="n1", state="damaged"}', values: "1x720"}
      - {series: 'quorate_replicas{job="quorate", instance="n1", state="not_open"}', values: "1x720"}
      - {series: 'quorate_disk_full{job="quorate", instance="n1"}', values: "1x720"}
      - {series: 'quorate_certificate_end_timestamp_seconds{job="quorate", instance="n1"}', values: "1000000x720"}
      - {series: 'quorate_hub_connected{job="quorate", instance="n1"}', values: "0x720"}
      - {series: 'quorate_disk_size_bytes{job="quorate", instance="n1"}', values: "100000x720"}
      - {series: 'quorate_disk_free_bytes{job="quorate", instance="n1"}', values: "9000-10x720"}
      - {series: 'quorate_log_write_duration_seconds_bucket{job="quorate", instance="n1", le="0.1"}', values: "0+90x720"}
      - {series: 'quorate_log_write_duration_seconds_bucket{job="quorate", instance="n1", le="0.25"}', values: "0+100x720"}
      - {series: 'quorate_log_write_duration_seconds_bucket{job="quorate", instance="n1", le="+Inf"}', values: "0+100x720"}
      - {series: 'quorate_append_duration_seconds_bucket{job="quorate", instance="n1", le="1"}', values: "0+90x720"}
      - {series: 'quorate_append_duration_seconds_bucket{job="quorate", instance="n1", le="2.5"}', values: "0+100x720"}
      - {series: 'quorate_append_duration_seconds_bucket{job="quorate", instance="n1", le="+Inf"}', values: "0+100x720"}
      - {series: 'quorate_errors_total{job="quorate", instance="n1", name="no_leader"}', values: "0+60x720"}
      - {series: 'quorate_errors_total{job="quorate", instance="n1", name="wrong_expected_version"}', values: "0+60x720"}
      - {series: 'quorate_subscription_parked_events{job="quorate", instance="n1", store="orders", subscription="mail"}', values: "2x720"}
      - {series: 'quorate_subscription_failing_events{job="quorate", instance="n1", store="orders", subscription="mail"}', values: "3x715"}
      - {series: 'quorate_subscription_failing_events{job="quorate", instance="n2", store="orders", subscription="mail"}', values: "_x716 3x4"}
      - {series: 'quorate_subscription_erasure_owed_seconds{job="quorate", instance="n1", store="orders", subscription="mail"}', values: "0+60x720"}
      - {series: 'quorate_subscription_lag_events{job="quorate", instance="n1", store="orders", subscription="mail"}', values: "0+100x720"}
      - {series: 'quorate_slow_consumers_total{job="quorate", instance="n1"}', values: "0+1x720"}
      - {series: 'quorate_transport_refused_connections_total{job="quorate", instance="n1"}', values: "0+1x720"}
      - {series: 'quorate_build_info{job="quorate", instance="n1", version="0.2.0"}', values: "1x720"}
      - {series: 'quorate_build_info{job="quorate", instance="n2", version="0.1.0"}', values: "1x720"}
      - {series: 'quorate_alerts{job="quorate", instance="n1", kind="migration"}', values: "1x720"}
      - {series: 'quorate_alerts{job="quorate", instance="n2", kind="migration"}', values: "1x720"}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 12h
        exp_samples:
          - {labels: '{alertname="QuorateStoreWithoutLeader", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateNoNodeToSpare"}', value: 1}
          - {labels: '{alertname="QuorateMostNodesDown"}', value: 1}
          - {labels: '{alertname="QuorateNodeDown", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateDiskFull", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateCertificateEnds", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateHubNotConnected", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateNodeNotReady", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateMemberNotHeard", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateReplicaDamaged", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateReplicaNotOpen", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateDiskNearlyFull", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateDiskFillsUp", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateDiskSlow", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateAppendsSlow", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateErrors", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateLeadersMove", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateEventsParked", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateEventsFailing"}', value: 1}
          - {labels: '{alertname="QuorateErasureOwed"}', value: 1}
          - {labels: '{alertname="QuorateSubscriptionFallsBehind", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateClientsCut", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateStrangers", instance="n1"}', value: 1}
          - {labels: '{alertname="QuorateVersionsDiffer"}', value: 1}
          - {labels: '{alertname="QuorateClusterAlert"}', value: 1}

  - name: a sound cluster raises none
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", instance="n1"}', values: "1x720"}
      - {series: 'quorate_ready{job="quorate", instance="n1"}', values: "1x720"}
      - {series: 'quorate_cluster_nodes{job="quorate", instance="n1"}', values: "3x720"}
      - {series: 'quorate_cluster_nodes_up{job="quorate", instance="n1"}', values: "3x720"}
      - {series: 'quorate_cluster_nodes{job="lone", instance="l1"}', values: "1x720"}
      - {series: 'quorate_cluster_nodes_up{job="lone", instance="l1"}', values: "1x720"}
      - {series: 'quorate_member_up{job="quorate", instance="n1", member="n2"}', values: "1x720"}
      - {series: 'quorate_stores{job="quorate", instance="n1"}', values: "10x720"}
      - {series: 'quorate_stores_without_leader{job="quorate", instance="n1"}', values: "0x300 10 0x419"}
      - {series: 'quorate_leader_changes_total{job="quorate", instance="n1"}', values: "10x300 20x420"}
      - {series: 'quorate_replicas{job="quorate", instance="n1", state="damaged"}', values: "0x720"}
      - {series: 'quorate_replicas{job="quorate", instance="n1", state="not_open"}', values: "0x720"}
      - {series: 'quorate_disk_full{job="quorate", instance="n1"}', values: "0x720"}
      - {series: 'quorate_certificate_end_timestamp_seconds{job="quorate", instance="n1"}', values: "2000000x720"}
      - {series: 'quorate_hub_connected{job="quorate", instance="n1"}', values: "1x720"}
      - {series: 'quorate_disk_size_bytes{job="quorate", instance="n1"}', values: "100000x720"}
      - {series: 'quorate_disk_free_bytes{job="quorate", instance="n1"}', values: "40000-10x720"}
      - {series: 'quorate_log_write_duration_seconds_bucket{job="quorate", instance="n1", le="0.1"}', values: "0+100x720"}
      - {series: 'quorate_log_write_duration_seconds_bucket{job="quorate", instance="n1", le="+Inf"}', values: "0+100x720"}
      - {series: 'quorate_append_duration_seconds_bucket{job="quorate", instance="n1", le="1"}', values: "0+100x720"}
      - {series: 'quorate_append_duration_seconds_bucket{job="quorate", instance="n1", le="+Inf"}', values: "0+100x720"}
      - {series: 'quorate_errors_total{job="quorate", instance="n1", name="wrong_expected_version"}', values: "0+600x720"}
      - {series: 'quorate_errors_total{job="quorate", instance="n1", name="no_leader"}', values: "0x300 20x420"}
      - {series: 'quorate_subscription_parked_events{job="quorate", instance="n1", store="orders", subscription="mail"}', values: "0x720"}
      - {series: 'quorate_subscription_failing_events{job="quorate", instance="n1", store="orders", subscription="mail"}', values: "0x295 3x10 0x413"}
      - {series: 'quorate_subscription_erasure_owed_seconds{job="quorate", instance="n1", store="orders", subscription="mail"}', values: "0x255 0+60x55 0x408"}
      - {series: 'quorate_subscription_lag_events{job="quorate", instance="n1", store="orders", subscription="mail"}', values: "90000-100x720"}
      - {series: 'quorate_slow_consumers_total{job="quorate", instance="n1"}', values: "5x720"}
      - {series: 'quorate_transport_refused_connections_total{job="quorate", instance="n1"}', values: "5x720"}
      - {series: 'quorate_build_info{job="quorate", instance="n1", version="0.2.0"}', values: "1x720"}
      - {series: 'quorate_build_info{job="quorate", instance="n2", version="0.2.0"}', values: "1x720"}
      - {series: 'quorate_alerts{job="quorate", instance="n1", kind="migration"}', values: "0x720"}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5h2m, exp_samples: []}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5h10m, exp_samples: []}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 12h, exp_samples: []}

  - name: all nodes are down, or refuse Prometheus
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", instance="n1"}', values: "0x30"}
      - {series: 'up{job="quorate", instance="n2"}', values: "0x30"}
      - {series: 'up{job="quorate", instance="n3"}', values: "0x30"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="QuorateMostNodesDown"}', value: 1}

  - name: one of three nodes is down
    interval: 1m
    input_series:
      - {series: 'up{job="quorate", instance="n1"}', values: "0x30"}
      - {series: 'up{job="quorate", instance="n2"}', values: "1x30"}
      - {series: 'up{job="quorate", instance="n3"}', values: "1x30"}
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="QuorateNodeDown", severity="warning"}', value: 1}

  - name: Prometheus asks no node
    interval: 1m
    input_series:
      - {series: 'up{job="another", instance="x"}', values: "1x30"}
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="QuorateNotWatched", severity="critical"}', value: 1}
