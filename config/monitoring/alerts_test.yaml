# promtool test rules config/monitoring/alerts_test.yaml
rule_files: [../helm/signpost/monitoring/alerts.yaml]
evaluation_interval: 15s
tests:
  - interval: 1m
    input_series:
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
      - series: 'up{instance="a",job="signpost"}'
        values: '1x9 0x5 1x20'
    alert_rule_test:
      - {eval_time: 9m, alertname: SignpostCredentialExpiring, exp_alerts: []}
      - eval_time: 15m
        alertname: SignpostCredentialExpiring
        exp_alerts:
          - exp_labels: {severity: warning, cluster: berlin, credential: token}
            exp_annotations:
              summary: The token for berlin expires at 1970-01-02 00:00:00 +0000 UTC.
              runbook: docs/operations.md#signpostcredentialexpiring
      - {eval_time: 9m, alertname: SignpostCertificateExpiring, exp_alerts: []}
      - eval_time: 15m
        alertname: SignpostCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, file: tls.crt}
            exp_annotations:
              summary: tls.crt expires at 1970-01-02 00:00:00 +0000 UTC.
              runbook: docs/operations.md#signpostcertificateexpiring
      - eval_time: 15m
        alertname: SignpostCertificateRejected
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a uses previous certificates, because the current files are invalid.
              runbook: docs/operations.md#signpostcertificaterejected
      - {eval_time: 12m, alertname: SignpostAddressesSuspect, exp_alerts: []}
      - eval_time: 20m
        alertname: SignpostAddressesSuspect
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 1 of the addresses fail their probes but are not removed.
              runbook: docs/operations.md#signpostaddressessuspect
      - {eval_time: 9m, alertname: SignpostClusterUnresponsive, exp_alerts: []}
      - eval_time: 20m
        alertname: SignpostClusterUnresponsive
        exp_alerts:
          - exp_labels: {severity: warning, cluster: berlin}
            exp_annotations:
              summary: "An instance has had no contact with berlin for 11m 0s. Its answers may be old."
              runbook: docs/operations.md#signpostclusterunresponsive
      - eval_time: 10m
        alertname: SignpostClusterMissing
        exp_alerts:
          - exp_labels: {severity: critical, cluster: tokyo}
            exp_annotations:
              summary: "1 of the instances have never read tokyo. Names that only this cluster has are NXDOMAIN."
              runbook: docs/operations.md#signpostclustermissing
      - eval_time: 15m
        alertname: SignpostClusterFromSnapshot
        exp_alerts:
          - exp_labels: {severity: warning, cluster: berlin}
            exp_annotations:
              summary: "1 of the instances serve berlin from a snapshot. They have not read the cluster since their start."
              runbook: docs/operations.md#signpostclusterfromsnapshot
      - {eval_time: 9m, alertname: SignpostClusterSecretRejected, exp_alerts: []}
      - eval_time: 16m
        alertname: SignpostClusterSecretRejected
        exp_alerts:
          - exp_labels: {severity: warning, reason: forbidden}
            exp_annotations:
              summary: Signpost rejects Secrets that register clusters, reason forbidden.
              runbook: docs/operations.md#signpostclustersecretrejected
      - {eval_time: 9m, alertname: SignpostReloadRejected, exp_alerts: []}
      - eval_time: 12m
        alertname: SignpostReloadRejected
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, result: rejected}
            exp_annotations:
              summary: a rejected its new configuration. The log shows the error.
              runbook: docs/operations.md#signpostreloadrejected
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
          - exp_labels: {severity: warning, reason: claim_conflict}
            exp_annotations:
              summary: Signpost ignores host names of routes or Ingresses, reason claim_conflict.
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
  - name: a rollout reaches berlin after eight minutes, and misses tokyo for a quarter of an hour
    interval: 1m
    input_series:
      - {series: 'signpost_health_voter_config_differs{instance="a", cluster="berlin"}', values: 0 1x7 0x15}
      - {series: 'signpost_health_voter_config_differs{instance="a", cluster="tokyo"}', values: 0 1x14 0x8}
    alert_rule_test:
      - {eval_time: 8m, alertname: SignpostConfigDiffers, exp_alerts: []}
      - eval_time: 11m
        alertname: SignpostConfigDiffers
        exp_alerts:
          - exp_labels: {severity: warning, cluster: tokyo}
            exp_annotations:
              summary: 1 of the instances have other settings for the traffic than an instance in tokyo.
              runbook: docs/operations.md#signpostconfigdiffers
      - {eval_time: 18m, alertname: SignpostConfigDiffers, exp_alerts: []}
  - name: one instance misses the first stage of a rollover, because its file is invalid
    interval: 1m
    input_series:
      - {series: 'signpost_dnssec_key{instance="a", zone="z.", tag="1", role="signing"}', values: 1x200}
      - {series: 'signpost_dnssec_key{instance="b", zone="z.", tag="1", role="signing"}', values: 1x200}
      - {series: 'signpost_dnssec_key{instance="a", zone="z.", tag="2", role="published"}', values: _x100 1x100}
    alert_rule_test:
      - {eval_time: 90m, alertname: SignpostKeysDiffer, exp_alerts: []}
      - eval_time: 170m
        alertname: SignpostKeysDiffer
        exp_alerts:
          - exp_labels: {severity: critical, zone: z.}
            exp_annotations:
              summary: The instances have different DNSSEC keys for z.
              runbook: docs/operations.md#signpostkeysdiffer
  - name: an idle preview keeps its alert while b replaces a, and hides no outage
    interval: 15s
    input_series:
      - {series: 'signpost_name_down{instance="a", name="ci/preview"}', values: 1x19 stale}
      - {series: 'signpost_name_down{instance="b", name="ci/preview"}', values: _x25 1x40}
      - {series: 'signpost_name_down{instance="b", name="bank/pay"}', values: _x40 1x7 stale}
      - {series: 'signpost_name_down{instance="b", name="bank/brief"}', values: _x40 1x2 stale}
    alert_rule_test:
      - eval_time: 6m
        alertname: SignpostNameDown
        exp_alerts:
          - exp_labels: {severity: critical, name: ci/preview}
            exp_annotations:
              summary: ci/preview has no working cluster for some or all of its clients.
              runbook: docs/operations.md#signpostnamedown
      - eval_time: 11m
        alertname: SignpostNameDown
        exp_alerts:
          - exp_labels: {severity: critical, name: bank/pay}
            exp_annotations:
              summary: bank/pay has no working cluster for some or all of its clients.
              runbook: docs/operations.md#signpostnamedown
          - exp_labels: {severity: critical, name: ci/preview}
            exp_annotations:
              summary: ci/preview has no working cluster for some or all of its clients.
              runbook: docs/operations.md#signpostnamedown
      - eval_time: 15m
        alertname: SignpostNameDown
        exp_alerts:
          - exp_labels: {severity: critical, name: ci/preview}
            exp_annotations:
              summary: ci/preview has no working cluster for some or all of its clients.
              runbook: docs/operations.md#signpostnamedown
  - name: overloads that nobody takes, that another cluster takes, and slight ones
    interval: 1m
    input_series:
      - {series: 'signpost_overload_offered_ratio{instance="a", cluster="berlin", name="shop/cart"}', values: 0.5x31}
      - {series: 'signpost_overload_taken_ratio{instance="a", cluster="berlin", name="shop/cart"}', values: 0x31}
      - {series: 'signpost_overload_offered_ratio{instance="a", cluster="berlin", name="shop/web"}', values: 0.5x31}
      - {series: 'signpost_overload_taken_ratio{instance="a", cluster="berlin", name="shop/web"}', values: 0.25x31}
      - {series: 'signpost_overload_offered_ratio{instance="a", cluster="berlin", name="shop/blog"}', values: 0.05x31}
      - {series: 'signpost_overload_taken_ratio{instance="a", cluster="berlin", name="shop/blog"}', values: 0x31}
      - {series: 'signpost_overload_offered_ratio{instance="a", cluster="berlin", name="shop/wiki"}', values: 0.05x31}
      - {series: 'signpost_overload_taken_ratio{instance="a", cluster="berlin", name="shop/wiki"}', values: 0.05x31}
    alert_rule_test:
      - {eval_time: 9m, alertname: SignpostOverloadedWithoutRoom, exp_alerts: []}
      - eval_time: 10m
        alertname: SignpostOverloadedWithoutRoom
        exp_alerts:
          - exp_labels: {severity: warning, cluster: berlin, name: shop/cart}
            exp_annotations:
              summary: berlin is overloaded for shop/cart, and no other cluster takes its clients.
              runbook: docs/operations.md#signpostoverloadedwithoutroom
      - {eval_time: 29m, alertname: SignpostPassingClientsOn, exp_alerts: []}
      - eval_time: 30m
        alertname: SignpostPassingClientsOn
        exp_alerts:
          - exp_labels: {severity: warning, cluster: berlin, name: shop/web}
            exp_annotations:
              summary: berlin is overloaded for shop/web, and passes 25% of its answers on.
              runbook: docs/operations.md#signpostpassingclientson
  - name: names on their last cluster, and more names than series
    interval: 1m
    input_series:
      - {series: 'signpost_name_on_last_cluster{instance="a", name="bank/pay"}', values: 1x12}
      - {series: 'signpost_name_series_omitted{instance="a", state="on_last_cluster"}', values: 3x12}
      - {series: 'signpost_name_series_omitted{instance="a", state="down"}', values: 0x4 7x7}
    alert_rule_test:
      - {eval_time: 4m, alertname: SignpostManyNamesDown, exp_alerts: []}
      - eval_time: 6m
        alertname: SignpostManyNamesDown
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 7 more names are down, and have no alert of their own.
              runbook: docs/operations.md#signpostmanynamesdown
      - {eval_time: 9m, alertname: SignpostNameOnLastCluster, exp_alerts: []}
      - eval_time: 10m
        alertname: SignpostNameOnLastCluster
        exp_alerts:
          - exp_labels: {severity: warning, name: bank/pay}
            exp_annotations:
              summary: bank/pay has only one working cluster left.
              runbook: docs/operations.md#signpostnameonlastcluster
      - eval_time: 10m
        alertname: SignpostManyNamesOnLastCluster
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 3 more names have only one working cluster left, and no alert of their own.
              runbook: docs/operations.md#signpostmanynamesonlastcluster
  - name: a cluster must fail for more than half of its names
    interval: 1m
    input_series:
      - {series: 'signpost_cluster_replaceable_names{instance="a", cluster="berlin"}', values: 4x3}
      - {series: 'signpost_cluster_replaceable_names_failing{instance="a", cluster="berlin"}', values: 0 3x2}
      - {series: 'signpost_cluster_replaceable_names{instance="a", cluster="dublin"}', values: 4x3}
      - {series: 'signpost_cluster_replaceable_names_failing{instance="a", cluster="dublin"}', values: 2x3}
      - {series: 'signpost_cluster_replaceable_names{instance="a", cluster="drained"}', values: 0x3}
      - {series: 'signpost_cluster_replaceable_names_failing{instance="a", cluster="drained"}', values: 0x3}
    alert_rule_test:
      - {eval_time: 1m45s, alertname: SignpostClusterFailing, exp_alerts: []}
      - eval_time: 2m
        alertname: SignpostClusterFailing
        exp_alerts:
          - exp_labels: {severity: critical, cluster: berlin}
            exp_annotations:
              summary: berlin fails for 75% of its names that another cluster can serve.
              runbook: docs/operations.md#signpostclusterfailing
  - name: failures that last
    interval: 15s
    input_series:
      - {series: 'signpost_queries_total{instance="a", rcode="NOERROR"}', values: 0+1000x60}
      - {series: 'signpost_queries_total{instance="a", rcode="SERVFAIL"}', values: 0+100x60}
      - {series: 'signpost_answers_failed_open_total{instance="a"}', values: 0+100x60}
      - {series: 'signpost_udp_receive_errors_total{instance="a"}', values: 0+100x60}
      - {series: 'signpost_responses_limited_total{instance="a", action="dropped"}', values: 0+100x60}
      - {series: 'signpost_dnssec_over_budget_total{instance="a", names="stored"}', values: 0+100x60}
      - {series: 'signpost_dnssec_key_reloads_total{instance="a", result="rejected"}', values: 0+100x60}
      - {series: 'signpost_udp_send_errors_total{instance="a"}', values: 0x60}
      - {series: 'signpost_snapshot_writes_total{instance="a", result="failed"}', values: 0x3 1x3 2x3 3x3 4x3 5x3 6x3 7x3}
    alert_rule_test:
      - eval_time: 6m
        alertname: SignpostServerFailures
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: More than 1 % of the answers of a are SERVFAIL.
              runbook: docs/operations.md#signpostserverfailures
      - eval_time: 6m
        alertname: SignpostFailingOpen
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Answers contain addresses that are down, because no others exist.
              runbook: docs/operations.md#signpostfailingopen
      - eval_time: 6m
        alertname: SignpostQueriesDropped
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: The kernel of a drops queries or answers.
              runbook: docs/operations.md#signpostqueriesdropped
      - eval_time: 6m
        alertname: SignpostKeysRejected
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, result: rejected}
            exp_annotations:
              summary: a cannot read its DNSSEC keys, and would not start again.
              runbook: docs/operations.md#signpostkeysrejected
      - eval_time: 7m
        alertname: SignpostSnapshotsFail
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, result: failed}
            exp_annotations:
              summary: a cannot write snapshots to disk.
              runbook: docs/operations.md#signpostsnapshotsfail
      - eval_time: 11m
        alertname: SignpostResponsesLimited
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: Signpost drops or shortens responses above the rate limit. The log names a client network.
              runbook: docs/operations.md#signpostresponseslimited
      - eval_time: 11m
        alertname: SignpostSignaturesLimited
        exp_alerts:
          - exp_labels: {severity: warning, names: stored}
            exp_annotations:
              summary: Signpost cannot sign all answers for stored names.
              runbook: docs/operations.md#signpostsignatureslimited
  - name: failures that end 90 s before their alerts would begin
    interval: 15s
    input_series:
      - {series: 'signpost_queries_total{instance="a", rcode="NOERROR"}', values: 0+1000x60}
      - {series: 'signpost_queries_total{instance="a", rcode="SERVFAIL"}', values: 0+100x14 1400x45}
      - {series: 'signpost_answers_failed_open_total{instance="a"}', values: 0+100x14 1400x45}
      - {series: 'signpost_udp_receive_errors_total{instance="a"}', values: 0+100x14 1400x45}
      - {series: 'signpost_responses_limited_total{instance="a", action="dropped"}', values: 0+100x34 3400x25}
      # The mode logOnly.
      - {series: 'signpost_responses_limited_total{instance="a", action="sent"}', values: 0+100x60}
      - {series: 'signpost_dnssec_over_budget_total{instance="a", names="stored"}', values: 0+100x34 3400x25}
      - {series: 'signpost_dnssec_key_reloads_total{instance="a", result="rejected"}', values: 0+100x14 1400x45}
      - {series: 'signpost_udp_send_errors_total{instance="a"}', values: 0x60}
      - {series: 'signpost_snapshot_writes_total{instance="a", result="failed"}', values: 0x3 1x3 2x3 3x48}
    alert_rule_test:
      - {eval_time: 5m15s, alertname: SignpostServerFailures, exp_alerts: []}
      - {eval_time: 5m15s, alertname: SignpostFailingOpen, exp_alerts: []}
      - {eval_time: 5m15s, alertname: SignpostQueriesDropped, exp_alerts: []}
      - {eval_time: 5m15s, alertname: SignpostKeysRejected, exp_alerts: []}
      - {eval_time: 6m, alertname: SignpostSnapshotsFail, exp_alerts: []}
      - {eval_time: 10m15s, alertname: SignpostResponsesLimited, exp_alerts: []}
      - {eval_time: 10m15s, alertname: SignpostSignaturesLimited, exp_alerts: []}
  - name: an object is invalid before the pods start, outlasts their replacement, and is corrected
    interval: 1m
    input_series:
      - {series: 'signpost_objects_invalid{instance="old", cluster="berlin", reason="port"}', values: 1x20 stale}
      - {series: 'signpost_objects_skipped_total{instance="old", cluster="berlin", reason="port"}', values: 1x20 stale}
      - {series: 'signpost_objects_invalid{instance="new", cluster="berlin", reason="port"}', values: _x22 1x18 0x20}
    alert_rule_test:
      - eval_time: 40m
        alertname: SignpostObjectsSkipped
        exp_alerts:
          - exp_labels: {severity: warning, cluster: berlin, reason: port}
            exp_annotations:
              summary: Objects in berlin are invalid, reason port. The log names them.
              runbook: docs/operations.md#signpostobjectsskipped
      - {eval_time: 58m, alertname: SignpostObjectsSkipped, exp_alerts: []}
  - name: new processes count a known problem again that the gauge lacks, and later a new one
    interval: 15s
    input_series:
      - {series: 'signpost_objects_skipped_total{instance="a", cluster="berlin", reason="port"}', values: 0 1x18 2x9}
      - {series: 'signpost_cluster_synced{instance="a", cluster="berlin"}', values: 0 1x28}
      - {series: 'signpost_objects_skipped_total{instance="b", cluster="berlin", reason="port"}', values: 0 1x28}
      - {series: 'signpost_cluster_from_snapshot{instance="b", cluster="berlin"}', values: 1 0x28}
      - {series: 'signpost_objects_skipped_total{instance="restarted", cluster="berlin", reason="port"}', values: 5x4 1x24}
    alert_rule_test:
      - {eval_time: 4m, alertname: SignpostObjectsSkipped, exp_alerts: []}
      - eval_time: 7m
        alertname: SignpostObjectsSkipped
        exp_alerts:
          - exp_labels: {severity: warning, cluster: berlin, reason: port}
            exp_annotations:
              summary: Objects in berlin are invalid, reason port. The log names them.
              runbook: docs/operations.md#signpostobjectsskipped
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
          - exp_labels: {severity: critical, cluster: berlin}
            exp_annotations:
              summary: 1 of the instances cannot read the peer berlin. They miss failed pods, votes and drains there.
              runbook: docs/operations.md#signpostpeerlinkdown
      - {eval_time: 12m, alertname: SignpostPeerLinkDown, exp_alerts: []}
  - interval: 1m
    input_series:
      - {series: 'signpost_location_unreadable_files{instance="a"}', values: 1x6}
      # The download succeeds soon after the start.
      - {series: 'signpost_location_unreadable_files{instance="b"}', values: 1 1 0x4}
    alert_rule_test:
      - eval_time: 6m
        alertname: SignpostLocationFileUnusable
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a has a missing or broken location file. Clients may get distant clusters.
              runbook: docs/operations.md#signpostlocationfileunusable
  - interval: 4m
    input_series:
      - {series: 'signpost_location_downloads_total{instance="a", result="rejected"}', values: 0 1 1 2 2 3 3 4 4 5 5}
      - {series: 'signpost_location_downloads_total{instance="b", result="rejected"}', values: 0 1x8}
      # The fourth attempt succeeds.
      - {series: 'signpost_location_downloads_total{instance="c", result="rejected"}', values: 0 1 1 2 2 3x4}
      - {series: 'signpost_location_downloads_total{instance="c", result="applied"}', values: 0x6 1x2}
    alert_rule_test:
      - eval_time: 40m
        alertname: SignpostDownloadsFail
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, result: rejected}
            exp_annotations:
              summary: a cannot download a location database.
              runbook: docs/operations.md#signpostdownloadsfail
