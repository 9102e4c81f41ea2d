# Example values of the chart for `signpost publish` (docs/providers.md). Copy this file and edit it.
mode: publish
config:
  zones:
    - name: fed.example.com
  # The Secret signpost-kubeconfigs contains the kubeconfigs of all clusters.
  clusters:
    - name: berlin
      kubeconfig: /etc/signpost-kubeconfigs/berlin.kubeconfig
    - name: oregon
      kubeconfig: /etc/signpost-kubeconfigs/oregon.kubeconfig
  directives: true
  publish:
    routing: plain
