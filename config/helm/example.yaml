# Example values of the chart. Copy this file and edit it. In the mode public,
# the instances serve the Internet instead of this cluster.
mode: stub
config:
  zones:
    - name: my-federation.my-domain.com
      file: my-federation.my-domain.com.zone
  clusters:
    # Cluster in which the instances run.
    - name: cluster-1
      inCluster: true
    # Further clusters. The Secret signpost-kubeconfigs contains their kubeconfigs.
    # - name: cluster-2
    #   kubeconfig: {file: /etc/signpost-kubeconfigs/cluster-2}
files:
  my-federation.my-domain.com.zone: |
    ; Static records of the zone. All instances need the same file, and the parent zone needs the same NS and
    ; address records. Names without a final dot are relative to the zone, so the file fits a zone of any name.
    $TTL 3600
    @    SOA  ns1 hostmaster ( 1 7200 900 1209600 30 )
    @    NS   ns1
    @    NS   ns2
    ; Addresses of the load balancers of the public instances. Replace these example addresses.
    ns1  A    192.0.2.1
    ns2  A    198.51.100.1
