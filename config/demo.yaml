# Example: two Services in three clusters, read from manifests. It needs neither a cluster nor root privileges.
#
#   signpost serve --config config/demo.yaml
#
# Answer for clients on the Internet:
#
#   dig -p 8053 @127.0.0.1 my-service.my-namespace.my-federation.my-domain.com
#
# Answer for clients inside cluster-1:
#
#   dig -p 8054 @127.0.0.1 my-service.my-namespace.my-federation.my-domain.com
#
# config/reference.yaml explains all keys.

zones:
  - name: my-federation.my-domain.com
    schema: federation
    file: ../zones/my-federation.my-domain.com.zone
    ttl: 180

clusters:
  - name: cluster-1
    manifests: demo/cluster-1
    region: us-central1
    availabilityZones: [us-central1-a]
  - name: cluster-2
    manifests: demo/cluster-2
    region: us-central1
    availabilityZones: [us-central1-b]
  - name: cluster-3
    manifests: demo/cluster-3
    region: europe-west1
    availabilityZones: [europe-west1-d]

listeners:
  - addresses: ["127.0.0.1:8053", "[::1]:8053"]
    view: external
  - addresses: ["127.0.0.1:8054", "[::1]:8054"]
    view: {internal: cluster-1}

# Clients that may query explanations of answers:
#
#   dig -p 8054 @127.0.0.1 TXT _explain.my-service.my-namespace.my-federation.my-domain.com
explainTo: [127.0.0.0/8, "::1/128"]

admin: {address: "127.0.0.1:8055"}

# The example has no locations of clients, so clients on the Internet get the clusters in random order. See
# config/three-regions.yaml for an example with locations.
location: {places: []}
