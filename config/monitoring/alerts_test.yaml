# promtool test rules config/monitoring/alerts_test.yaml
rule_files: [../helm/signpost/monitoring/alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'signpost_queries_total{instance="a",job="signpost",rcode="NOERROR",transport="udp",view="external"}'
        values: '0+6000x30'
      - series: 'signpost_queries_total{instance="a",job="signpost",rcode="SERVFAIL",transport="udp",view="external"}'
        values: '0+0x10 0+600x20'
      - series: 'signpost_cluster_contact_age_seconds{instance="a",cluster="berlin"}'
        values: '1x9 60+60x20'
      - series: 'signpost_cluster_contact_age_seconds{instance="a",cluster="tokyo"}'
        values: '20x30'
      - series: 'signpost_credential_expiry_timestamp_seconds{instance="a",cluster="berlin",credential="token"}'
        values: '86400x30'
      - series: 'signpost_credential_expiring{instance="a",cluster="berlin",credential="token"}'
        values: '0x9 1x20'
      - series: 'signpost_certificate_expiry_timestamp_seconds{instance="a",file="tls.crt"}'
        values: '86400x30'
      - series: 'signpost_certificate_expiring{instance="a",file="tls.crt"}'
        values: '0x9 1x20'
      - series: 'signpost_certificate_files_rejected{instance="a"}'
        values: '0x9 1x20'
      - series: 'signpost_cluster_synced{instance="a",cluster="tokyo"}'
        values: '0x30'
      - series: 'signpost_cluster_from_snapshot{instance="a",cluster="berlin"}'
        values: '1x30'
      - series: 'signpost_health_addresses{instance="a",health="suspect"}'
        values: '0x9 1x20'
      - series: 'signpost_cluster_secrets_rejected{instance="a",job="signpost",reason="forbidden"}'
        values: '0x9 1x20'
      - series: 'signpost_cluster_secrets_rejected{instance="a",job="signpost",reason="limit"}'
        values: '0x30'
      - series: 'signpost_config_reloads_total{instance="a",result="rejected"}'
        values: '0x9 1x20'
      - series: 'signpost_snapshot_writes_total{instance="a",result="failed"}'
        values: '0+1x30'
      - series: 'signpost_responses_limited_total{instance="a",action="dropped"}'
        values: '0+60x30'
      # A single burst, and the mode logOnly.
      - series: 'signpost_responses_limited_total{instance="b",action="dropped"}'
        values: '0x9 500x20'
      - series: 'signpost_responses_limited_total{instance="b",action="sent"}'
        values: '0+60x30'
      - series: 'up{instance="a",job="signpost"}'
        values: '1x9 0x5 1x20'
    alert_rule_test:
      - {eval_time: 9m, alertname: SignpostCredentialExpiring, exp_alerts: []}
      - eval_time: 15m
        alertname: SignpostCredentialExpiring
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, cluster: berlin, credential: token}
            exp_annotations:
              summary: The token of a for berlin expires at 1970-01-02 00:00:00 +0000 UTC.
              runbook: docs/operations.md#signpostcredentialexpiring
      - {eval_time: 9m, alertname: SignpostCertificateExpiring, exp_alerts: []}
      - eval_time: 15m
        alertname: SignpostCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, file: tls.crt}
            exp_annotations:
              summary: tls.crt of a expires at 1970-01-02 00:00:00 +0000 UTC.
              runbook: docs/operations.md#signpostcertificateexpiring
      - eval_time: 15m
        alertname: SignpostCertificateRejected
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a uses previous certificates, because the current files are invalid.
              runbook: docs/operations.md#signpostcertificaterejected
      - {eval_time: 9m, alertname: SignpostServerFailures, exp_alerts: []}
      - eval_time: 25m
        alertname: SignpostServerFailures
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: More than 1 % of the answers of a are SERVFAIL.
              runbook: docs/operations.md#signpostserverfailures
      - {eval_time: 12m, alertname: SignpostAddressesSuspect, exp_alerts: []}
      - eval_time: 20m
        alertname: SignpostAddressesSuspect
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, health: suspect}
            exp_annotations:
              summary: a has addresses that fail their probes but are not removed.
              runbook: docs/operations.md#signpostaddressessuspect
      - {eval_time: 9m, alertname: SignpostClusterUnresponsive, exp_alerts: []}
      - eval_time: 20m
        alertname: SignpostClusterUnresponsive
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, cluster: berlin}
            exp_annotations:
              summary: "a has had no contact with berlin for 11m 0s. Its answers may be old."
              runbook: docs/operations.md#signpostclusterunresponsive
      - eval_time: 10m
        alertname: SignpostClusterMissing
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, cluster: tokyo}
            exp_annotations:
              summary: "a has never read tokyo. Names that only this cluster has are NXDOMAIN."
              runbook: docs/operations.md#signpostclustermissing
      - eval_time: 15m
        alertname: SignpostClusterFromSnapshot
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, cluster: berlin}
            exp_annotations:
              summary: "a serves berlin from a snapshot. It has not read the cluster since its start."
              runbook: docs/operations.md#signpostclusterfromsnapshot
      - {eval_time: 9m, alertname: SignpostClusterSecretRejected, exp_alerts: []}
      - eval_time: 16m
        alertname: SignpostClusterSecretRejected
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, reason: forbidden}
            exp_annotations:
              summary: a rejects Secrets that register clusters, reason forbidden.
              runbook: docs/operations.md#signpostclustersecretrejected
      - {eval_time: 9m, alertname: SignpostReloadRejected, exp_alerts: []}
      - eval_time: 12m
        alertname: SignpostReloadRejected
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, result: rejected}
            exp_annotations:
              summary: a rejected its new configuration. The log shows the error.
              runbook: docs/operations.md#signpostreloadrejected
      - eval_time: 20m
        alertname: SignpostSnapshotsFail
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, result: failed}
            exp_annotations:
              summary: a cannot write snapshots to disk.
              runbook: docs/operations.md#signpostsnapshotsfail
      - {eval_time: 9m, alertname: SignpostResponsesLimited, exp_alerts: []}
      - eval_time: 13m
        alertname: SignpostResponsesLimited
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a drops or shortens responses above the rate limit. The log names a client network.
              runbook: docs/operations.md#signpostresponseslimited
      - {eval_time: 10m, alertname: SignpostDown, exp_alerts: []}
      - eval_time: 13m
        alertname: SignpostDown
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, job: signpost}
            exp_annotations:
              summary: a does not answer its scrapes.
              runbook: docs/operations.md#signpostdown
  - name: rejected claims, beside names that are left out on purpose
    interval: 1m
    input_series:
      - {series: 'signpost_names_omitted{instance="a", reason="claim_conflict"}', values: 1x20}
      - {series: 'signpost_names_omitted{instance="a", reason="claim_not_allowed"}', values: 0x20}
      - {series: 'signpost_names_omitted{instance="a", reason="excluded"}', values: 7x20}
    alert_rule_test:
      - {eval_time: 9m, alertname: SignpostClaimRejected, exp_alerts: []}
      - eval_time: 11m
        alertname: SignpostClaimRejected
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, reason: claim_conflict}
            exp_annotations:
              summary: a ignores host names of routes or Ingresses, reason claim_conflict.
              runbook: docs/operations.md#signpostclaimrejected
  - name: a new writer takes over and holds a name, and later pauses too
    interval: 1m
    input_series:
      - {series: 'signpost_publish_leader{job="publish", instance="a"}', values: 1x4 0x25}
      - {series: 'signpost_publish_leader{job="publish", instance="b"}', values: 0x5 1x14 0x9}
      - {series: 'signpost_publish_names_held{job="publish", instance="b", reason="foreign"}', values: 0x5 1x14 0x9}
      - {series: 'signpost_publish_names_held{job="publish", instance="b", reason="failed"}', values: 0x30}
    alert_rule_test:
      - {eval_time: 10m, alertname: SignpostNotPublishing, exp_alerts: []}
      - {eval_time: 15m, alertname: SignpostNamesHeld, exp_alerts: []}
      - eval_time: 17m
        alertname: SignpostNamesHeld
        exp_alerts:
          - exp_labels: {severity: warning, job: publish, reason: foreign}
            exp_annotations:
              summary: publish does not update some names at the provider, reason foreign.
              runbook: docs/operations.md#signpostnamesheld
      - eval_time: 25m
        alertname: SignpostNotPublishing
        exp_alerts:
          - exp_labels: {severity: critical, job: publish}
            exp_annotations:
              summary: No instance of publish writes DNSEndpoints, so the records at the provider do not change.
              runbook: docs/operations.md#signpostnotpublishing
  - name: one instance misses the first stage of a rollover, because its file is invalid
    interval: 1m
    input_series:
      - {series: 'signpost_dnssec_key{instance="a", zone="z.", tag="1", role="signing"}', values: 1x200}
      - {series: 'signpost_dnssec_key{instance="b", zone="z.", tag="1", role="signing"}', values: 1x200}
      - {series: 'signpost_dnssec_key{instance="a", zone="z.", tag="2", role="published"}', values: _x100 1x100}
      - {series: 'signpost_dnssec_key_reloads_total{instance="b", result="rejected"}', values: 0x100 0+30x100}
    alert_rule_test:
      - {eval_time: 90m, alertname: SignpostKeysDiffer, exp_alerts: []}
      - {eval_time: 90m, alertname: SignpostKeysRejected, exp_alerts: []}
      - eval_time: 110m
        alertname: SignpostKeysRejected
        exp_alerts:
          - exp_labels: {severity: warning, instance: b, result: rejected}
            exp_annotations:
              summary: b cannot read its DNSSEC keys, and would not start again.
              runbook: docs/operations.md#signpostkeysrejected
      - eval_time: 170m
        alertname: SignpostKeysDiffer
        exp_alerts:
          - exp_labels: {severity: critical, zone: z.}
            exp_annotations:
              summary: The instances have different DNSSEC keys for z.
              runbook: docs/operations.md#signpostkeysdiffer
  # A short failure, a long one, and the recovery.
  - interval: 1m
    input_series:
      - {series: 'signpost_names{instance="a", state="down"}', values: 0 1 1 0x6 2x14 0x5}
      - {series: 'signpost_names{instance="a", state="failed_over"}', values: 7x30}
      - {series: 'signpost_names{instance="a", state="serving"}', values: 50x30}
      - {series: 'signpost_names_on_last_cluster{instance="a"}', values: 3x7 0 0 3x14 0x5}
    alert_rule_test:
      - {eval_time: 2m, alertname: SignpostNamesDown, exp_alerts: []}
      - {eval_time: 7m, alertname: SignpostNamesOnLastCluster, exp_alerts: []}
      - eval_time: 12m
        alertname: SignpostNamesDown
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, state: down}
            exp_annotations:
              summary: a has no working cluster for 2 of its names.
              runbook: docs/operations.md#signpostnamesdown
      - eval_time: 20m
        alertname: SignpostNamesOnLastCluster
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a has only one working cluster left for 3 of its names.
              runbook: docs/operations.md#signpostnamesonlastcluster
      - {eval_time: 25m, alertname: SignpostNamesDown, exp_alerts: []}
      - {eval_time: 25m, alertname: SignpostNamesOnLastCluster, exp_alerts: []}
  - interval: 1m
    input_series:
      # The first gap is the restart of a replica.
      - {series: 'signpost_peer_link_up{instance="a",cluster="berlin"}', values: 1 0 1 1 0x5 1x5}
      - {series: 'signpost_peer_link_up{instance="a",cluster="tokyo"}', values: 1x15}
    alert_rule_test:
      - {eval_time: 1m, alertname: SignpostPeerLinkDown, exp_alerts: []}
      - eval_time: 6m
        alertname: SignpostPeerLinkDown
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, cluster: berlin}
            exp_annotations:
              summary: a cannot read the peer berlin. It misses failed pods, votes and drains there.
              runbook: docs/operations.md#signpostpeerlinkdown
      - {eval_time: 11m, alertname: SignpostPeerLinkDown, exp_alerts: []}
  - interval: 5m
    input_series:
      - {series: 'signpost_location_downloads_total{instance="a", result="rejected"}', values: 0 1 1 2 2 3 3 4 4 5}
      - {series: 'signpost_location_downloads_total{instance="b", result="rejected"}', values: 0 1x8}
    alert_rule_test:
      - eval_time: 40m
        alertname: SignpostDownloadsFail
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, result: rejected}
            exp_annotations:
              summary: a cannot download a location database.
              runbook: docs/operations.md#signpostdownloadsfail
