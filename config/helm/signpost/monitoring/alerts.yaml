# Alerting rules for Prometheus (`rule_files`), or the `spec` of a PrometheusRule. docs/operations.md explains each alert.
# They expect that the scrape job for /metrics has the name `signpost`, and an interval of 15 s.
#
# * An alert has the label `instance` only if its cause is in that instance. A new pod would otherwise raise it again.
#   `keep_firing_for` (Prometheus 2.42) bridges the time in which a restart leaves no series.
# * A rate that must last `for` some time covers one minute. With a longer range, the alert could begin long after its cause.
groups:
  - name: signpost
    interval: 15s
    rules:
      - alert: SignpostDown
        expr: up{job="signpost"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer its scrapes."
          runbook: docs/operations.md#signpostdown
      - alert: SignpostNameDown
        expr: max by (name) (signpost_name_down)
        for: 1m
        keep_firing_for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.name }} has no working cluster for some or all of its clients."
          runbook: docs/operations.md#signpostnamedown
      - alert: SignpostManyNamesDown
        expr: max(signpost_name_series_omitted{state="down"}) > 0
        for: 1m
        keep_firing_for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} more names are down, and have no alert of their own."
          runbook: docs/operations.md#signpostmanynamesdown
      - alert: SignpostClusterFailing
        expr: max by (cluster) (signpost_cluster_replaceable_names_failing / signpost_cluster_replaceable_names) > 0.5
        for: 1m
        keep_firing_for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} fails for {{ $value | humanizePercentage }} of its names that another cluster can serve."
          runbook: docs/operations.md#signpostclusterfailing
      - alert: SignpostNameOnLastCluster
        expr: max by (name) (signpost_name_on_last_cluster)
        for: 10m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} has only one working cluster left."
          runbook: docs/operations.md#signpostnameonlastcluster
      - alert: SignpostManyNamesOnLastCluster
        expr: max(signpost_name_series_omitted{state="on_last_cluster"}) > 0
        for: 10m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} more names have only one working cluster left, and no alert of their own."
          runbook: docs/operations.md#signpostmanynamesonlastcluster
      - alert: SignpostOverloadedWithoutRoom
        expr: max by (cluster, name) (signpost_overload_offered_ratio >= 0.1 and signpost_overload_taken_ratio == 0)
        for: 10m
        keep_firing_for: 2m
        # A load above the target can be harmless, and autoscalers count without any setup.
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} is overloaded for {{ $labels.name }}, and no other cluster takes its clients."
          runbook: docs/operations.md#signpostoverloadedwithoutroom
      - alert: SignpostPassingClientsOn
        expr: max by (cluster, name) (signpost_overload_taken_ratio > 0 and signpost_overload_offered_ratio >= 0.1)
        for: 30m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} is overloaded for {{ $labels.name }}, and passes {{ $value | humanizePercentage }} of its answers on."
          runbook: docs/operations.md#signpostpassingclientson
      - alert: SignpostServerFailures
        expr: >-
          sum by (instance) (rate(signpost_queries_total{rcode="SERVFAIL"}[1m]))
          > 0.01 * sum by (instance) (rate(signpost_queries_total[1m]))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than 1 % of the answers of {{ $labels.instance }} are SERVFAIL."
          runbook: docs/operations.md#signpostserverfailures
      - alert: SignpostClusterUnresponsive
        expr: max by (cluster) (signpost_cluster_contact_age_seconds) > 120
        for: 3m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "An instance has had no contact with {{ $labels.cluster }} for {{ $value | humanizeDuration }}. Its answers may be old."
          runbook: docs/operations.md#signpostclusterunresponsive
      - alert: SignpostPeerLinkDown
        expr: count by (cluster) (signpost_peer_link_up == 0)
        for: 2m
        keep_firing_for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} of the instances cannot read the peer {{ $labels.cluster }}. They miss failed pods, votes and drains there."
          runbook: docs/operations.md#signpostpeerlinkdown
      - alert: SignpostCredentialExpiring
        expr: min by (cluster, credential) (signpost_credential_expiry_timestamp_seconds and signpost_credential_expiring == 1)
        for: 2m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.credential }} for {{ $labels.cluster }} expires at {{ $value | humanizeTimestamp }}."
          runbook: docs/operations.md#signpostcredentialexpiring
      - alert: SignpostCertificateExpiring
        expr: min by (file) (signpost_certificate_expiry_timestamp_seconds and signpost_certificate_expiring == 1)
        for: 2m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.file }} expires at {{ $value | humanizeTimestamp }}."
          runbook: docs/operations.md#signpostcertificateexpiring
      - alert: SignpostCertificateRejected
        expr: signpost_certificate_files_rejected == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses previous certificates, because the current files are invalid."
          runbook: docs/operations.md#signpostcertificaterejected
      - alert: SignpostClusterMissing
        expr: count by (cluster) (signpost_cluster_synced == 0)
        for: 5m
        keep_firing_for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} of the instances have never read {{ $labels.cluster }}. Names that only this cluster has are NXDOMAIN."
          runbook: docs/operations.md#signpostclustermissing
      - alert: SignpostClusterFromSnapshot
        expr: count by (cluster) (signpost_cluster_from_snapshot == 1)
        for: 10m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} of the instances serve {{ $labels.cluster }} from a snapshot. They have not read the cluster since their start."
          runbook: docs/operations.md#signpostclusterfromsnapshot
      - alert: SignpostDeletionsHeld
        expr: max by (cluster, kind) (signpost_cluster_held_deletions) > 0
        for: 5m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Signpost holds {{ $value }} deletions of {{ $labels.kind }} in {{ $labels.cluster }} until a list confirms them."
          runbook: docs/operations.md#signpostdeletionsheld
      - alert: SignpostReadinessHeld
        expr: max by (cluster) (signpost_cluster_held_readiness) > 0
        for: 1m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} services of {{ $labels.cluster }} became unready at once. The cluster is in reserve."
          runbook: docs/operations.md#signpostreadinessheld
      - alert: SignpostFailingOpen
        expr: sum(rate(signpost_answers_failed_open_total[1m])) > 0
        for: 5m
        keep_firing_for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Answers contain addresses that are down, because no others exist."
          runbook: docs/operations.md#signpostfailingopen
      - alert: SignpostAddressesSuspect
        expr: max(signpost_health_addresses{health="suspect"}) > 0
        for: 5m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} of the addresses fail their probes but are not removed."
          runbook: docs/operations.md#signpostaddressessuspect
      - alert: SignpostVoteNotCounted
        expr: signpost_health_own_ballot_counted == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot read back its own ballot, so its vote is not counted."
          runbook: docs/operations.md#signpostvotenotcounted
      - alert: SignpostVoterMissing
        expr: count by (cluster) (signpost_health_voter_replicas == 0)
        for: 5m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} of the instances count no voter in {{ $labels.cluster }}. The cluster's vote counts as not down."
          runbook: docs/operations.md#signpostvotermissing
      - alert: SignpostConfigDiffers
        expr: count by (cluster) (signpost_health_voter_config_differs == 1)
        for: 10m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} of the instances have other settings for the traffic than an instance in {{ $labels.cluster }}."
          runbook: docs/operations.md#signpostconfigdiffers
      - alert: SignpostObjectsSkipped
        # The counter adds the problems that the gauge lacks, such as those of a whole manifest file. Each new process counts
        # the known problems again in its first list. `increase` would take them for new ones.
        expr: >-
          max by (cluster, reason) (
            signpost_objects_invalid > 0
            or (
              delta(signpost_objects_skipped_total[1m]) > 0
              unless on (instance, cluster) min_over_time(signpost_cluster_synced[1m]) == 0
              unless on (instance, cluster) max_over_time(signpost_cluster_from_snapshot[1m]) == 1
            )
          )
        keep_firing_for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Objects in {{ $labels.cluster }} are invalid, reason {{ $labels.reason }}. The log names them."
          runbook: docs/operations.md#signpostobjectsskipped
      - alert: SignpostClusterSecretRejected
        expr: max by (reason) (signpost_cluster_secrets_rejected) > 0
        for: 5m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Signpost rejects Secrets that register clusters, reason {{ $labels.reason }}."
          runbook: docs/operations.md#signpostclustersecretrejected
      - alert: SignpostClaimRejected
        expr: max by (reason) (signpost_names_omitted{reason=~"claim_not_allowed|claim_conflict"}) > 0
        for: 10m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Signpost ignores host names of routes or Ingresses, reason {{ $labels.reason }}."
          runbook: docs/operations.md#signpostclaimrejected
      - alert: SignpostReloadRejected
        expr: increase(signpost_config_reloads_total{result="rejected"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejected its new configuration. The log shows the error."
          runbook: docs/operations.md#signpostreloadrejected
      - alert: SignpostDownloadsFail
        # A failed download is repeated within 10 minutes, so only a success shows the end of the cause.
        expr: >-
          increase(signpost_location_downloads_total{result="rejected"}[25m]) > 0
          unless ignoring (result) increase(signpost_location_downloads_total{result="applied"}[25m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot download a location database."
          runbook: docs/operations.md#signpostdownloadsfail
      - alert: SignpostLocationFileUnusable
        expr: signpost_location_unreadable_files > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a missing or broken location file. Clients may get distant clusters."
          runbook: docs/operations.md#signpostlocationfileunusable
      - alert: SignpostSnapshotsFail
        # A failed write is repeated after a minute.
        expr: increase(signpost_snapshot_writes_total{result="failed"}[90s]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write snapshots to disk."
          runbook: docs/operations.md#signpostsnapshotsfail
      - alert: SignpostQueriesDropped
        expr: >-
          sum by (instance) (rate(signpost_udp_send_errors_total[1m]))
          + sum by (instance) (rate(signpost_udp_receive_errors_total[1m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The kernel of {{ $labels.instance }} drops queries or answers."
          runbook: docs/operations.md#signpostqueriesdropped
      - alert: SignpostResponsesLimited
        expr: sum(rate(signpost_responses_limited_total{action!="sent"}[1m])) > 0
        for: 10m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Signpost drops or shortens responses above the rate limit. The log names a client network."
          runbook: docs/operations.md#signpostresponseslimited
      - alert: SignpostSignaturesLimited
        expr: sum by (names) (rate(signpost_dnssec_over_budget_total[1m])) > 0
        for: 10m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Signpost cannot sign all answers for {{ $labels.names }} names."
          runbook: docs/operations.md#signpostsignatureslimited
      - alert: SignpostKeysRejected
        expr: rate(signpost_dnssec_key_reloads_total{result="rejected"}[1m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot read its DNSSEC keys, and would not start again."
          runbook: docs/operations.md#signpostkeysrejected
      - alert: SignpostKeysDiffer
        # Not every instance that signs the zone has each key in the same role.
        expr: >-
          min by (zone) (count by (zone, tag, role) (signpost_dnssec_key))
          < count by (zone) (signpost_dnssec_key{role="signing"})
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "The instances have different DNSSEC keys for {{ $labels.zone }}"
          runbook: docs/operations.md#signpostkeysdiffer
      - alert: SignpostNotPublishing
        expr: max by (job) (signpost_publish_leader) == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "No instance of {{ $labels.job }} writes DNSEndpoints, so the records at the provider do not change."
          runbook: docs/operations.md#signpostnotpublishing
      - alert: SignpostNamesHeld
        expr: max by (job, reason) (signpost_publish_names_held) > 0
        for: 10m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} does not update some names at the provider, reason {{ $labels.reason }}."
          runbook: docs/operations.md#signpostnamesheld
