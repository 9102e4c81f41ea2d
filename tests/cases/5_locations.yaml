# docs/reference/answers.md, "Order" and "Client location and client subnet".
federations:
  - federation: external clients and clusters in three regions
    location: &places "regions: [{name: new-york, latitude: 40.7, longitude: -74.0}, {name: nowhere, latitude: 0, longitude: 0}],
      places: [
        {region: new-york, cidrs: [192.0.2.0/24, '2001:db8:1::/48']},
        {region: us-east-1, availabilityZone: us-east-1b, cidrs: [203.0.113.0/24]},
        {region: eu-west-1, cidrs: [198.18.0.0/15]},
        {region: ap-northeast-1, cidrs: [198.18.128.0/17, 198.51.100.128/25, '2001:db8:2::/64']}]"
    zone: "externalMode: ordered"
    clusters: &three
      - name: us-a
        config: "region: us-east-1, availabilityZones: [us-east-1a], clientCidrs: [10.1.0.0/16]"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.1}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: pending, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, ports: [{name: http, port: 80}]}}
      - name: us-b
        config: "region: us-east-1, availabilityZones: [us-east-1b]"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.1}]}}}
      - name: ireland
        config: "region: eu-west-1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.3.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.3.1}]}}}
      - name: tokyo
        config: "region: ap-northeast-1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.4.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.4.1}]}}}
    cases:
      - {case: a client in New York gets the US East coast before Ireland and Japan, query: s.n A, client: 192.0.2.7, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\n--\ns.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.4.1"}
      - {case: an IPv6 client in New York gets the same order, query: s.n A, client: "2001:db8:1::7", answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\n--\ns.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.4.1"}
      - {case: an IPv4-mapped address counts as IPv4, query: s.n A, client: "::ffff:192.0.2.7", answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\n--\ns.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.4.1"}
      - {case: the availability zone of the client comes first, query: s.n A, client: 203.0.113.9, answer: "s.n 30 A 8.8.2.1\n--\ns.n 30 A 8.8.1.1\n--\ns.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.4.1"}
      - {case: a client in Ireland gets Ireland first, query: s.n A, client: 198.18.1.1, answer: "s.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\n--\ns.n 30 A 8.8.4.1"}
      - {case: the longest matching prefix selects the location, query: s.n A, client: 198.18.200.1, answer: "s.n 30 A 8.8.4.1\n--\ns.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1"}
      - {case: a prefix longer than /24 applies to source addresses, query: s.n A, client: 198.51.100.200, answer: "s.n 30 A 8.8.4.1\n--\ns.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1"}
      - {case: a client address inside a cluster has the location of this cluster, query: s.n A, client: 10.1.2.3, answer: "s.n 30 A 8.8.1.1\n--\ns.n 30 A 8.8.2.1\n--\ns.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.4.1"}
      - {case: a client with an unknown location gets all clusters in one band, query: s.n A, client: 9.9.9.9, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\ns.n 30 A 8.8.3.1\ns.n 30 A 8.8.4.1"}
      - case: SRV priorities rise by 10 for each band
        query: _http._tcp.s.n SRV
        client: 192.0.2.7
        answer: "_http._tcp.s.n 30 SRV 0 256 80 us-a.s.n\n_http._tcp.s.n 30 SRV 0 256 80 us-b.s.n\n--\n_http._tcp.s.n 30 SRV 10 256 80 ireland.s.n\n--\n_http._tcp.s.n 30 SRV 20 256 80 tokyo.s.n"
        additional: "ireland.s.n 30 A 8.8.3.1\ntokyo.s.n 30 A 8.8.4.1\nus-a.s.n 30 A 8.8.1.1\nus-b.s.n 30 A 8.8.2.1"
      - {case: the name of a single backend ignores the location, query: tokyo.s.n A, client: 192.0.2.7, answer: tokyo.s.n 30 A 8.8.4.1}

      - {case: a client subnet replaces the location of the source address, query: s.n A, client: 198.18.1.1, subnet: 192.0.2.0/24, scope: 24, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\n--\ns.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.4.1"}
      - {case: an IPv6 client subnet replaces the location of the source address, query: s.n A, client: 198.18.1.1, subnet: "2001:db8:1:ff00::/56", scope: 48, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\n--\ns.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.4.1"}
      - {case: the scope is the largest prefix with the same order, query: s.n A, subnet: 198.19.7.0/24, scope: 16, answer: "s.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\n--\ns.n 30 A 8.8.4.1"}
      - {case: a longer prefix inside another one reduces the scope, query: s.n A, subnet: 198.18.7.0/24, scope: 17, answer: "s.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\n--\ns.n 30 A 8.8.4.1"}
      - {case: a client subnet inside the longer prefix, query: s.n A, subnet: 198.18.200.0/24, scope: 17, answer: "s.n 30 A 8.8.4.1\n--\ns.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1"}
      - {case: a client subnet shorter than the scope gets the required scope, query: s.n A, subnet: 198.18.0.0/15, scope: 17, answer: "s.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\n--\ns.n 30 A 8.8.4.1"}
      - {case: a /24 with one known part has the location of this part for client subnets, query: s.n A, subnet: 198.51.100.7/32, scope: 24, answer: "s.n 30 A 8.8.4.1\n--\ns.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1"}
      - {case: a /56 with one known part has the location of this part for client subnets, query: s.n A, subnet: "2001:db8:2:7::/64", scope: 56, answer: "s.n 30 A 8.8.4.1\n--\ns.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1"}
      - {case: a client subnet with an unknown location has a large scope without private ranges, query: s.n A, client: 192.0.2.7, subnet: 99.99.99.0/24, scope: 6, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\ns.n 30 A 8.8.3.1\ns.n 30 A 8.8.4.1"}
      - {case: a client subnet of length 0 leaves the source address in effect, query: s.n A, client: 192.0.2.7, subnet: 0.0.0.0/0, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\n--\ns.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.4.1"}
      - case: SRV has a scope
        query: _http._tcp.s.n SRV
        subnet: 198.19.7.0/24
        scope: 16
        answer: "_http._tcp.s.n 30 SRV 0 256 80 ireland.s.n\n--\n_http._tcp.s.n 30 SRV 10 256 80 us-a.s.n\n_http._tcp.s.n 30 SRV 10 256 80 us-b.s.n\n--\n_http._tcp.s.n 30 SRV 20 256 80 tokyo.s.n"
        additional: "ireland.s.n 30 A 8.8.3.1\ntokyo.s.n 30 A 8.8.4.1\nus-a.s.n 30 A 8.8.1.1\nus-b.s.n 30 A 8.8.2.1"
      - {case: the name of a single backend has scope 0, query: tokyo.s.n A, subnet: 192.0.2.0/24, answer: tokyo.s.n 30 A 8.8.4.1}
      - {case: NODATA has scope 0, query: s.n AAAA, subnet: 192.0.2.0/24, authority: &nodata "@ 30 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: a service without an address yet has scope 0, query: pending.n A, subnet: 192.0.2.0/24, authority: &negative "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: NXDOMAIN has scope 0, query: none.n A, subnet: 192.0.2.0/24, rcode: NXDOMAIN, authority: *negative}
      - {case: static data has scope 0, query: ns1 A, subnet: 192.0.2.0/24, answer: ns1 3600 A 192.0.2.1}

      - {case: 'clients inside a cluster get it first, then the others by distance', query: s.n A, view: ireland, answer: "s.n 30 A 10.3.0.1\n--\ns.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\n--\ns.n 30 A 8.8.4.1"}
      - {case: a client subnet does not change the order for clients inside a cluster, query: s.n A, view: tokyo, subnet: 192.0.2.0/24, answer: "s.n 30 A 10.4.0.1\n--\ns.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1"}

  - federation: externalMode nearest
    location: *places
    clusters: *three
    cases:
      - {case: a client in New York gets the US East coast alone, query: s.n A, client: 192.0.2.7, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1"}
      - {case: a client in an availability zone gets this zone alone, query: s.n A, client: 203.0.113.9, answer: s.n 30 A 8.8.2.1}
      - {case: a client subnet in Japan gets Japan alone, query: s.n A, subnet: 198.18.200.0/24, scope: 17, answer: s.n 30 A 8.8.4.1}
      - {case: a client with an unknown location gets all clusters, query: s.n A, client: 9.9.9.9, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\ns.n 30 A 8.8.3.1\ns.n 30 A 8.8.4.1"}

  - federation: locations that divide a /24 and a /56
    location: "places: [
        {region: eu-west-1, cidrs: [192.0.2.0/26, 192.0.2.128/26, '2001:db8::/58']},
        {region: us-east-1, cidrs: [192.0.2.64/26, 203.0.113.0/24]},
        {region: ap-northeast-1, cidrs: [192.0.2.192/26, 203.0.113.0/25, 203.0.113.128/32, '2001:db8:0:40::/58', '2001:db8:0:80::/64']}]"
    zone: "externalMode: nearest"
    clusters: *three
    cases:
      - {case: a client subnet gets the order of most addresses in its /24, query: s.n A, subnet: 192.0.2.0/24, scope: 24, answer: s.n 30 A 8.8.3.1}
      - {case: a longer client subnet gets the same order, query: s.n A, subnet: 192.0.2.64/26, scope: 24, answer: s.n 30 A 8.8.3.1}
      - {case: a client address gets the order of its own location, query: s.n A, client: 192.0.2.200, answer: s.n 30 A 8.8.4.1}
      - {case: exceptions count if they cover more than half of a /24, query: s.n A, subnet: 203.0.113.0/24, scope: 24, answer: s.n 30 A 8.8.4.1}
      - {case: a client subnet gets the order of most addresses in its /56, query: s.n A, subnet: "2001:db8::/56", scope: 56, answer: s.n 30 A 8.8.4.1}

  - federation: configured distances and coordinates
    location: "distances: [{between: [eu-west-1, us-east-1], kilometers: 30000}, {between: [rack-1, us-east-1], kilometers: 10}, {between: [rack-1, ap-northeast-1], kilometers: 10}],
      places: [{region: eu-west-1, cidrs: [198.18.0.0/15]}, {region: rack-1, cidrs: [192.0.2.0/24]}]"
    zone: "externalMode: ordered"
    clusters: *three
    cases:
      - {case: a configured distance replaces that of the coordinates, query: s.n A, client: 198.18.1.1, answer: "s.n 30 A 8.8.3.1\n--\ns.n 30 A 8.8.4.1\n--\ns.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1"}
      - {case: a configured distance applies to clients inside a cluster, query: s.n A, view: ireland, answer: "s.n 30 A 10.3.0.1\n--\ns.n 30 A 8.8.4.1\n--\ns.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1"}
      - {case: 'equal distances are one band, and an unknown distance is last', query: s.n A, client: 192.0.2.7, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1\ns.n 30 A 8.8.4.1\n--\ns.n 30 A 8.8.3.1"}

  - federation: locations that do not affect the order
    location: "regions: [{name: here, latitude: 1, longitude: 1}], places: [{region: here, cidrs: [192.0.2.0/24]}]"
    clusters:
      - name: c1
        config: "region: us-east-1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.1}]}}}
      - name: c2
        config: "region: us-east-1"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: s, namespace: n}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.1}]}}}
    cases:
      - {case: the scope is 0 for all client subnets, query: s.n A, subnet: 192.0.2.0/24, answer: "s.n 30 A 8.8.1.1\ns.n 30 A 8.8.2.1"}
