# Alerting rules for Prometheus (`rule_files`), or the `spec` of a PrometheusRule. docs/operations.md explains each alert.
# They expect that the scrape job for /metrics has the name `signpost`.
groups:
  - name: signpost
    rules:
      - alert: SignpostDown
        expr: up{job="signpost"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer its scrapes."
          runbook: docs/operations.md#signpostdown
      - alert: SignpostNamesDown
        expr: signpost_names{state="down"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no working cluster for {{ $value }} of its names."
          runbook: docs/operations.md#signpostnamesdown
      - alert: SignpostNamesOnLastCluster
        expr: signpost_names_on_last_cluster > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has only one working cluster left for {{ $value }} of its names."
          runbook: docs/operations.md#signpostnamesonlastcluster
      - alert: SignpostServerFailures
        expr: >-
          sum by (instance) (rate(signpost_queries_total{rcode="SERVFAIL"}[5m]))
          > 0.01 * sum by (instance) (rate(signpost_queries_total[5m]))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than 1 % of the answers of {{ $labels.instance }} are SERVFAIL."
          runbook: docs/operations.md#signpostserverfailures
      - alert: SignpostClusterUnresponsive
        expr: signpost_cluster_contact_age_seconds > 120
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has had no contact with {{ $labels.cluster }} for {{ $value | humanizeDuration }}. Its answers may be old."
          runbook: docs/operations.md#signpostclusterunresponsive
      - alert: SignpostPeerLinkDown
        expr: signpost_peer_link_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read the peer {{ $labels.cluster }}. It misses failed pods, votes and drains there."
          runbook: docs/operations.md#signpostpeerlinkdown
      - alert: SignpostCredentialExpiring
        expr: signpost_credential_expiry_timestamp_seconds and signpost_credential_expiring == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.credential }} of {{ $labels.instance }} for {{ $labels.cluster }} expires at {{ $value | humanizeTimestamp }}."
          runbook: docs/operations.md#signpostcredentialexpiring
      - alert: SignpostCertificateExpiring
        expr: signpost_certificate_expiry_timestamp_seconds and signpost_certificate_expiring == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.file }} of {{ $labels.instance }} expires at {{ $value | humanizeTimestamp }}."
          runbook: docs/operations.md#signpostcertificateexpiring
      - alert: SignpostCertificateRejected
        expr: signpost_certificate_files_rejected == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses previous certificates, because the current files are invalid."
          runbook: docs/operations.md#signpostcertificaterejected
      - alert: SignpostClusterMissing
        expr: signpost_cluster_synced == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has never read {{ $labels.cluster }}. Names that only this cluster has are NXDOMAIN."
          runbook: docs/operations.md#signpostclustermissing
      - alert: SignpostClusterFromSnapshot
        expr: signpost_cluster_from_snapshot == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} serves {{ $labels.cluster }} from a snapshot. It has not read the cluster since its start."
          runbook: docs/operations.md#signpostclusterfromsnapshot
      - alert: SignpostDeletionsHeld
        expr: sum by (instance, cluster, kind) (signpost_cluster_held_deletions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} holds {{ $value }} deletions of {{ $labels.kind }} in {{ $labels.cluster }} until a list confirms them."
          runbook: docs/operations.md#signpostdeletionsheld
      - alert: SignpostReadinessHeld
        expr: signpost_cluster_held_readiness > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} services of {{ $labels.cluster }} became unready at once. {{ $labels.instance }} lists the cluster behind all others."
          runbook: docs/operations.md#signpostreadinessheld
      - alert: SignpostFailingOpen
        expr: sum by (instance) (rate(signpost_answers_failed_open_total[5m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} returns addresses that are down, because no others exist."
          runbook: docs/operations.md#signpostfailingopen
      - alert: SignpostAddressesSuspect
        expr: signpost_health_addresses{health="suspect"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has addresses that fail their probes but are not removed."
          runbook: docs/operations.md#signpostaddressessuspect
      - alert: SignpostVoteNotCounted
        expr: signpost_health_own_ballot_counted == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot read back its own ballot, so its vote is not counted."
          runbook: docs/operations.md#signpostvotenotcounted
      - alert: SignpostVoterMissing
        expr: signpost_health_voter_replicas == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} counts no voter in {{ $labels.cluster }}. The cluster's vote counts as not down."
          runbook: docs/operations.md#signpostvotermissing
      - alert: SignpostObjectsSkipped
        expr: increase(signpost_objects_skipped_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Objects in {{ $labels.cluster }} are invalid, reason {{ $labels.reason }}. The log names them."
          runbook: docs/operations.md#signpostobjectsskipped
      - alert: SignpostClusterSecretRejected
        expr: sum by (instance, reason) (signpost_cluster_secrets_rejected) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects Secrets that register clusters, reason {{ $labels.reason }}."
          runbook: docs/operations.md#signpostclustersecretrejected
      - alert: SignpostClaimRejected
        expr: signpost_names_omitted{reason=~"claim_not_allowed|claim_conflict"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} ignores host names of routes or Ingresses, reason {{ $labels.reason }}."
          runbook: docs/operations.md#signpostclaimrejected
      - alert: SignpostReloadRejected
        expr: increase(signpost_config_reloads_total{result="rejected"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejected its new configuration. The log shows the error."
          runbook: docs/operations.md#signpostreloadrejected
      - alert: SignpostDownloadsFail
        expr: increase(signpost_location_downloads_total{result="rejected"}[25m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot download a location database."
          runbook: docs/operations.md#signpostdownloadsfail
      - alert: SignpostSnapshotsFail
        expr: increase(signpost_snapshot_writes_total{result="failed"}[15m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write snapshots to disk."
          runbook: docs/operations.md#signpostsnapshotsfail
      - alert: SignpostQueriesDropped
        expr: >-
          sum by (instance) (rate(signpost_udp_send_errors_total[5m]))
          + sum by (instance) (rate(signpost_udp_receive_errors_total[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The kernel of {{ $labels.instance }} drops queries or answers."
          runbook: docs/operations.md#signpostqueriesdropped
      - alert: SignpostResponsesLimited
        expr: sum by (instance) (rate(signpost_responses_limited_total{action!="sent"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops or shortens responses above the rate limit. The log names a client network."
          runbook: docs/operations.md#signpostresponseslimited
      - alert: SignpostSignaturesLimited
        expr: rate(signpost_dnssec_over_budget_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot sign all answers for {{ $labels.names }} names."
          runbook: docs/operations.md#signpostsignatureslimited
      - alert: SignpostKeysRejected
        expr: rate(signpost_dnssec_key_reloads_total{result="rejected"}[2m]) > 0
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
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} does not update some names at the provider, reason {{ $labels.reason }}."
          runbook: docs/operations.md#signpostnamesheld
