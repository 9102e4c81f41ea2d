# Alerting rules for `signpost federate`, in the same format as alerts.yaml. docs/federation.md explains each alert.
# They expect that the scrape job for /metrics has the name `signpost-federate`.
groups:
  - name: signpost-federate
    rules:
      - alert: SignpostFederateDown
        expr: up{job="signpost-federate"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer its scrapes."
          runbook: docs/federation.md#signpostfederatedown
      - alert: SignpostFederateNoLeader
        expr: max by (job) (signpost_federate_leader) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No instance of {{ $labels.job }} leads. Changes in the federation API have no effect."
          runbook: docs/federation.md#signpostfederatenoleader
      - alert: SignpostFederatePaused
        expr: max by (job) (signpost_federate_paused) == 1
        for: 1m
        keep_firing_for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The federation API was restored. Nothing is written to the members until an operator confirms it."
          runbook: docs/federation.md#signpostfederatepaused
      - alert: SignpostFederateClusterUnreachable
        expr: max by (job, cluster) (signpost_federate_cluster_reachable) == 0
        for: 5m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "No instance of {{ $labels.job }} reaches the API server of {{ $labels.cluster }}. The cluster gets no changes."
          runbook: docs/federation.md#signpostfederateclusterunreachable
      - alert: SignpostFederateProblems
        expr: max by (job, reason) (signpost_federate_problems and on (instance) signpost_federate_leader == 1) > 0
        for: 15m
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} federated objects are missing in a cluster or differ there, reason {{ $labels.reason }}."
          runbook: docs/federation.md#signpostfederateproblems
      - alert: SignpostFederateOrphans
        expr: max by (job, cluster) (signpost_federate_orphans) > 0
        for: 1h
        keep_firing_for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} keeps {{ $value }} objects that the federation API no longer has."
          runbook: docs/federation.md#signpostfederateorphans
