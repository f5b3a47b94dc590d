# Alerts for a Quorate cluster. docs/metrics.md says how to load them. They want the scrape job to be
# named quorate. With several clusters, give the targets of each the label cluster.
#
# critical: writes are refused, or soon will be. warning: look at it today.
groups:
  - name: quorate
    rules:
      - alert: QuorateStoreWithoutLeader
        expr: quorate_stores_without_leader > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} knows no leader of {{ $value }} stores, and their writes are refused: start the nodes that are down, or repair the network between them."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#stores-have-no-leader

      - alert: QuorateNoNodeToSpare
        expr: min by (job, cluster) (quorate_cluster_nodes_up - 1 - floor(quorate_cluster_nodes / 2)) <= 0 and max by (job, cluster) (quorate_cluster_nodes) > 2
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "If one more node is lost, writes are refused: start the nodes that are down, or replace them."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#a-node-is-down

      - alert: QuorateMostNodesDown
        expr: sum by (job, cluster) (up{job="quorate"}) <= count by (job, cluster) (up{job="quorate"}) / 2
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Only {{ $value }} nodes answer Prometheus, and without a majority writes are refused: start the others, in any order. If they run, Prometheus lacks a token or https, and its page Targets says which."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#nodes-do-not-answer

      - alert: QuorateNotWatched
        expr: absent(up{job="quorate"})
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus has no target in the job quorate, and no other alert can be raised: write the --http addresses of the nodes into its configuration."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#nodes-do-not-answer

      - alert: QuorateNodeDown
        expr: up{job="quorate"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus: start it again, or replace it if its disk is lost. If it runs, Prometheus lacks a token or https."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#nodes-do-not-answer

      - alert: QuorateNodeNotReady
        expr: quorate_ready == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} runs and is not ready: /readyz says what it waits for."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#a-node-is-not-ready

      - alert: QuorateMemberNotHeard
        expr: quorate_member_up == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not hear {{ $labels.member }}: start that node, or look at the network between the two if it runs."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#a-node-is-down

      - alert: QuorateReplicaDamaged
        expr: quorate_replicas{state="damaged"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} are damaged and have not been recopied yet: /readyz names them and says why; check the disk."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#a-replica-is-damaged

      - alert: QuorateReplicaNotOpen
        expr: quorate_replicas{state="not_open"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} cannot be opened: /readyz names them and says why."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#a-replica-is-damaged

      - alert: QuorateDiskFull
        expr: quorate_disk_full > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is below its reserve, and stores refuse appends once most of their disks are: enlarge it, or make room."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#the-disk-fills-up

      - alert: QuorateDiskNearlyFull
        expr: quorate_disk_free_bytes / quorate_disk_size_bytes < 0.1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} left, and a node whose disk is full ends: enlarge it, or make room."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#the-disk-fills-up

      - alert: QuorateDiskFillsUp
        expr: predict_linear(quorate_disk_free_bytes[6h], 86400) < 0 and quorate_disk_free_bytes / quorate_disk_size_bytes < 0.5
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is full within a day at this rate: enlarge it, or make room."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#the-disk-fills-up

      - alert: QuorateDiskSlow
        expr: histogram_quantile(0.99, sum by (job, cluster, instance, le) (rate(quorate_log_write_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "One in a hundred writes to the disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} or more, and appends wait for it: look for what else uses the disk, or use a faster one."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#is-the-disk-the-bottleneck

      - alert: QuorateAppendsSlow
        expr: histogram_quantile(0.99, sum by (job, cluster, instance, le) (rate(quorate_append_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "One in a hundred appends at {{ $labels.instance }} takes {{ $value | humanizeDuration }} or more: the stages of appends say where the time goes."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#where-does-the-time-of-an-append-go

      - alert: QuorateErrors
        expr: sum by (job, cluster, instance, name) (rate(quorate_errors_total{name=~"internal|unknown_entry|outcome_unknown|no_leader|replica_damaged|disk_behind|overloaded|store_full"}[5m])) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} answers {{ $value | humanize }} requests a second with {{ $labels.name }}: the manual says what each error asks for."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#what-are-clients-answered

      - alert: QuorateLeadersMove
        expr: increase(quorate_leader_changes_total[15m]) > 3 * (max_over_time(quorate_stores_awake[15m]) or quorate_stores)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The stores of {{ $labels.instance }} have changed leaders {{ $value | humanize }} times in a quarter of an hour, and writes wait each time: look for nodes that restart, a busy disk or a network that loses packets."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#leaders-change-too-often

      - alert: QuorateEventsParked
        expr: quorate_subscription_parked_events > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Subscription {{ $labels.subscription }} of store {{ $labels.store }} has given up {{ $value }} events: repair its consumer, then replay them."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#do-consumers-keep-up

      - alert: QuorateEventsFailing
        expr: max by (job, cluster, store, subscription) (quorate_subscription_failing_events) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} events of subscription {{ $labels.subscription }} of store {{ $labels.store }} have failed and are still owed: repair its consumer or receiver before they are parked."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#do-consumers-keep-up

      - alert: QuorateErasureOwed
        expr: max by (job, cluster, store, subscription) (quorate_subscription_erasure_owed_seconds) > 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.subscription }} of store {{ $labels.store }} has owed an erasure for {{ $value | humanizeDuration }}, and may still have the data: start or repair it, or delete its subscription if it is out of use."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#do-consumers-keep-up

      - alert: QuorateSubscriptionFallsBehind
        expr: quorate_subscription_lag_events > 1000 and deriv(quorate_subscription_lag_events[30m]) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Subscription {{ $labels.subscription }} of store {{ $labels.store }} is {{ $value }} events behind, and more every minute: start more consumers, or delete it if nobody needs it."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#do-consumers-keep-up

      - alert: QuorateClientsCut
        expr: increase(quorate_slow_consumers_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has cut {{ $value | humanize }} clients that did not take what was sent to them: let them do less for each message, or listen to fewer subjects."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#do-clients-keep-up

      - alert: QuorateStrangers
        expr: increase(quorate_transport_refused_connections_total[10m]) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A client connects to the Raft port of {{ $labels.instance }} that is no node, or has no certificate that is trusted there: renew certificates, and keep the port to the nodes."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#who-else-connects

      - alert: QuorateCertificateEnds
        expr: quorate_certificate_end_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}, and others refuse the node from then on: renew its file. Restart the node only if it is an authority."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#who-else-connects

      - alert: QuorateHubNotConnected
        expr: quorate_hub_connected == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has no connection to the hub, and does not serve its clients: /readyz says why."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#who-else-connects

      - alert: QuorateVersionsDiffer
        expr: count by (job, cluster) (count by (job, cluster, version) (quorate_build_info)) > 1
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: "Nodes have run {{ $value }} versions for hours: upgrade the remaining nodes."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#what-runs-where

      - alert: QuorateClusterAlert
        expr: max by (job, cluster, kind) (quorate_alerts{kind=~"under_replicated|zone_at_risk|zone_missing|replica_behind|replicas_differ|not_serving|clock_wrong|backup_late|verification_late|follower_silent|migration|concentration"}) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The cluster has {{ $value }} alerts of the kind {{ $labels.kind }}: quorate cluster alerts names what they are about, and says what to do."
          runbook_url: https://github.com/quorate/quorate/blob/main/docs/metrics.md#what-does-the-cluster-itself-notice
