# docs/reference/answers.md, "Names".
federations:
  - federation: names of services, clusters and ports
    zone: "ttl: 180"
    records: |
      www A 192.0.2.80
      alias CNAME www
      out CNAME www.example.org.
      text.shop TXT "beside services"
      *.wild TXT "any"
      child NS ns.child
      ns.child A 192.0.2.53
      old DNAME www.example.net.
      web.occupied A 192.0.2.81
      ns.cut NS ns.example.org.
      both A 192.0.2.82
    clusters:
      - name: c1
        config: "region: us, export: all"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: cart, namespace: shop}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, clusterIPs: [10.1.0.1], selector: {a: b}, ports: [{name: http, port: 80}, {name: dns, port: 53, protocol: UDP}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.1}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: cart-1, namespace: shop, labels: {kubernetes.io/service-name: cart}}, addressType: IPv4, endpoints: [{addresses: [10.101.0.1]}], ports: [{name: http, port: 8080}]}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: one, namespace: shop}, spec: {type: LoadBalancer, clusterIP: 10.1.0.2, ports: [{port: 443, nodePort: 30443, targetPort: 8443}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.2}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: inner, namespace: shop}, spec: {type: ClusterIP, clusterIP: 10.1.0.3, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: pending, namespace: shop}, spec: {type: LoadBalancer, clusterIP: 10.1.0.4, ports: [{name: http, port: 80}]}, status: {loadBalancer: {}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: only, namespace: hidden}, spec: {type: ClusterIP, clusterIP: 10.1.0.5, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: web, namespace: occupied}, spec: {type: LoadBalancer, clusterIP: 10.1.0.6, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.6}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: elsewhere, namespace: shop}, spec: {type: ExternalName, externalName: www.example.org}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: going, namespace: shop, deletionTimestamp: "2025-01-01T00:00:00Z"}, spec: {type: LoadBalancer, clusterIP: 10.1.0.7, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.7}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: svc, namespace: cut}, spec: {type: LoadBalancer, clusterIP: 10.1.0.8, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.8}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: ns, namespace: cut}, spec: {type: LoadBalancer, clusterIP: 10.1.0.9, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.9}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: svc, namespace: both}, spec: {type: LoadBalancer, clusterIP: 10.1.0.10, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.10}]}}}
          ---
          {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: all-1, namespace: shop, labels: {kubernetes.io/service-name: one}}, addressType: IPv4, endpoints: [{addresses: [10.101.0.2], conditions: {ready: null}}], ports: [{port: 8443}]}
      - name: c2
        config: "region: us"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: cart, namespace: shop}, spec: {type: LoadBalancer, clusterIP: 10.2.0.1, ports: [{name: http, port: 8000}]}, status: {loadBalancer: {ingress: [{ip: 8.8.2.1}]}}}
    cases:
      - {case: the addresses of all clusters, query: cart.shop A, answer: "cart.shop 180 A 8.8.1.1\ncart.shop 180 A 8.8.2.1"}
      - {case: AAAA without IPv6 addresses is NODATA, query: cart.shop AAAA, authority: &nodata "@ 180 SOA ns1 hostmaster 1 7200 900 1209600 180"}
      - {case: another type is NODATA, query: cart.shop TXT, authority: *nodata}
      - case: SRV at the service name contains all ports
        query: cart.shop SRV
        answer: |
          cart.shop 180 SRV 0 256 80 c1.cart.shop
          cart.shop 180 SRV 0 256 53 c1.cart.shop
          cart.shop 180 SRV 0 256 8000 c2.cart.shop
        additional: |
          c1.cart.shop 180 A 8.8.1.1
          c2.cart.shop 180 A 8.8.2.1
      - case: SRV of a named port contains each cluster's port number
        query: _http._tcp.cart.shop SRV
        answer: |
          _http._tcp.cart.shop 180 SRV 0 256 80 c1.cart.shop
          _http._tcp.cart.shop 180 SRV 0 256 8000 c2.cart.shop
        additional: |
          c1.cart.shop 180 A 8.8.1.1
          c2.cart.shop 180 A 8.8.2.1
      - {case: SRV of a port that only one cluster has, query: _dns._udp.cart.shop SRV, answer: _dns._udp.cart.shop 180 SRV 0 256 53 c1.cart.shop, additional: c1.cart.shop 180 A 8.8.1.1}
      - {case: a port does not exist with another protocol, query: _dns._tcp.cart.shop SRV, rcode: NXDOMAIN, authority: &nx "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 180"}
      - {case: a port name has no addresses, query: _http._tcp.cart.shop A, authority: *nodata}
      - {case: a protocol with a port is an empty non-terminal, query: _tcp.cart.shop A, authority: *nodata}
      - {case: each protocol with a port is an empty non-terminal, query: _udp.cart.shop SRV, authority: *nodata}
      - {case: a protocol without a port does not exist, query: _sctp.cart.shop SRV, rcode: NXDOMAIN, authority: *nx}
      - {case: a protocol exists only below services that use it, query: _udp.one.shop SRV, rcode: NXDOMAIN, authority: *nx}
      - {case: an unnamed port appears at the service name with the port of the Service, query: one.shop SRV, answer: one.shop 180 SRV 0 256 443 c1.one.shop, additional: c1.one.shop 180 A 8.8.1.2}
      - {case: an unnamed port creates no name below the service, query: _tcp.one.shop SRV, rcode: NXDOMAIN, authority: *nx}
      - {case: the backend in one cluster, query: c2.cart.shop A, answer: c2.cart.shop 180 A 8.8.2.1}
      - {case: clients inside the cluster get the clusterIP of its backend, query: c1.cart.shop A, view: c1, answer: c1.cart.shop 180 A 10.1.0.1}
      - {case: clients in other clusters get the load balancer address of the backend, query: c1.cart.shop A, view: c2, answer: c1.cart.shop 180 A 8.8.1.1}
      - {case: a cluster's backend has no SRV records, query: c2.cart.shop SRV, authority: *nodata}
      - {case: a cluster without the service has no name below it, query: c2.one.shop A, rcode: NXDOMAIN, authority: *nx}
      - {case: an unknown cluster does not exist, query: c9.cart.shop A, rcode: NXDOMAIN, authority: *nx}
      - {case: no name exists below a cluster's backend, query: x.c1.cart.shop A, rcode: NXDOMAIN, authority: *nx}
      - {case: a namespace is an empty non-terminal, query: shop A, authority: *nodata}
      - {case: an unknown service does not exist, query: none.shop2 A, rcode: NXDOMAIN, authority: *nx}
      - {case: an unknown namespace does not exist, query: nowhere A, rcode: NXDOMAIN, authority: *nx}
      - {case: the answer preserves the case of the question, query: CaRt.ShOp A, answer: "CaRt.ShOp 180 A 8.8.1.1\nCaRt.ShOp 180 A 8.8.2.1"}
      - {case: a ClusterIP service exists inside its cluster, query: inner.shop A, view: c1, answer: inner.shop 180 A 10.1.0.3}
      - {case: a ClusterIP service does not exist in other clusters, query: inner.shop A, view: c2, rcode: NXDOMAIN, authority: *nx}
      - {case: a namespace without visible services does not exist, query: hidden A, rcode: NXDOMAIN, authority: *nx}
      - {case: a namespace exists where one of its services is visible, query: hidden A, view: c1, authority: *nodata}
      - {case: a service without an address yet is NODATA with the negative TTL, query: pending.shop A, authority: "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 180"}
      - {case: a service without a load balancer address yet has its clusterIP inside the cluster, query: pending.shop A, view: c1, answer: pending.shop 180 A 10.1.0.4}
      - {case: a Service that is being deleted does not exist, query: going.shop A, rcode: NXDOMAIN, authority: *nx}
      - {case: NS records of the zone, query: '@ NS', answer: '@ 3600 NS ns1', additional: ns1 3600 A 192.0.2.1}
      - {case: the SOA minimum is the larger of ttl and negativeTtl, query: '@ SOA', answer: '@ 3600 SOA ns1 hostmaster 1 7200 900 1209600 180'}
      - {case: a missing type at the zone apex is NODATA, query: '@ A', authority: *nodata}
      - {case: static data, query: www A, answer: www 3600 A 192.0.2.80}
      - {case: a CNAME record to a name inside the zone, query: alias A, answer: "alias 3600 CNAME www\n--\nwww 3600 A 192.0.2.80"}
      - {case: a CNAME record to a name outside the zone, query: out A, answer: out 3600 CNAME www.example.org.}
      - {case: a static name inside a namespace with services, query: text.shop TXT, answer: 'text.shop 3600 TXT "beside services"'}
      - {case: a static wildcard, query: x.wild TXT, answer: 'x.wild 3600 TXT "any"'}
      - {case: a static wildcard without the type is NODATA, query: x.wild A, authority: *nodata}
      - {case: a static wildcard outside a namespace does not apply inside it, query: nothing.shop TXT, rcode: NXDOMAIN, authority: *nx}
      - case: a delegation returns a referral with glue
        query: www.child A
        notAuthoritative: true
        authority: child 3600 NS ns.child
        additional: ns.child 3600 A 192.0.2.53
      - case: DS records at a delegation belong to the parent zone
        query: child DS
        authority: *nodata
      - {case: a DNAME record, query: a.old A, answer: "old 3600 DNAME www.example.net.\n--\na.old 3600 CNAME a.www.example.net."}
      - {case: static data replaces a service name, query: web.occupied A, answer: web.occupied 3600 A 192.0.2.81}
      - {case: static data replaces all types of a service name, query: web.occupied SRV, authority: *nodata}
      - {case: a cluster's backend exists below a replaced service name, query: c1.web.occupied A, answer: c1.web.occupied 180 A 8.8.1.6}
      - {case: a port exists below a replaced service name, query: _http._tcp.web.occupied SRV, answer: _http._tcp.web.occupied 180 SRV 0 256 80 c1.web.occupied, additional: c1.web.occupied 180 A 8.8.1.6}
      - {case: a service next to a static delegation in the same namespace, query: svc.cut A, answer: svc.cut 180 A 8.8.1.8}
      - {case: static data at the name of a namespace, query: both A, answer: both 3600 A 192.0.2.82}
      - {case: a service in a namespace whose name has static data, query: svc.both A, answer: svc.both 180 A 8.8.1.10}
      - {case: a static delegation hides the names below a service, query: c1.ns.cut A, notAuthoritative: true, authority: ns.cut 3600 NS ns.example.org.}
      - {case: a static delegation hides a service, query: ns.cut A, notAuthoritative: true, authority: ns.cut 3600 NS ns.example.org.}
      - {case: ANY returns one RRset, query: cart.shop ANY, answer: "cart.shop 180 A 8.8.1.1\ncart.shop 180 A 8.8.2.1"}
      - {case: type NXNAME is a format error, query: cart.shop TYPE128, rcode: FORMERR, error: 30, notAuthoritative: true}
      - {case: a name outside all zones is refused, query: www.example.net. A, rcode: REFUSED, notAuthoritative: true, error: 20}
  - federation: ExternalName services are never exported
    clusters:
      - name: c1
        config: "export: all"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: elsewhere, namespace: shop}, spec: {type: ExternalName, externalName: www.example.org}}
    cases:
      - {case: external clients, query: elsewhere.shop A, rcode: NXDOMAIN, authority: &nx30 "@ 5 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: clients inside the cluster, query: elsewhere.shop CNAME, view: c1, rcode: NXDOMAIN, authority: *nx30}
  - federation: wildcards in the zone file
    records: |
      *.apps A 192.0.2.80
      *.portal.apps TXT "below a service"
      * TXT "any"
    clusters:
      - name: c1
        config: "export: all"
        manifests: |
          {apiVersion: v1, kind: Service, metadata: {name: portal, namespace: apps}, spec: {type: LoadBalancer, clusterIP: 10.1.0.1, ports: [{name: http, port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.7}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: inner, namespace: apps}, spec: {type: ClusterIP, clusterIP: 10.1.0.2, ports: [{name: http, port: 80}]}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: plain, namespace: apps}, spec: {type: LoadBalancer, clusterIP: 10.1.0.3, ports: [{port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.8}]}}}
          ---
          {apiVersion: v1, kind: Service, metadata: {name: cart, namespace: shop}, spec: {type: LoadBalancer, clusterIP: 10.1.0.4, ports: [{port: 80}]}, status: {loadBalancer: {ingress: [{ip: 8.8.1.9}]}}}
    cases:
      - {case: a service is returned, query: portal.apps A, answer: portal.apps 30 A 8.8.1.7}
      - {case: a wildcard beside services, query: www.apps A, answer: www.apps 3600 A 192.0.2.80}
      - {case: a wildcard covers several labels, query: a.b.apps A, answer: a.b.apps 3600 A 192.0.2.80}
      - {case: a wildcard without the type is NODATA, query: www.apps AAAA, authority: &nodata30 "@ 30 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: a wildcard covers a service that other clients see, query: inner.apps A, answer: inner.apps 3600 A 192.0.2.80}
      - {case: a service inside its cluster precedes the wildcard, query: inner.apps A, view: c1, answer: inner.apps 30 A 10.1.0.2}
      - {case: a wildcard does not cover names below a service, query: x.plain.apps A, rcode: NXDOMAIN, authority: *nx30}
      - {case: a wildcard below a service, query: x.portal.apps TXT, answer: 'x.portal.apps 3600 TXT "below a service"'}
      - {case: a wildcard below a service does not cover names below its clusters, query: x.c1.portal.apps TXT, rcode: NXDOMAIN, authority: *nx30}
      - {case: a wildcard at the zone apex covers unknown namespaces, query: x.nowhere TXT, answer: 'x.nowhere 3600 TXT "any"'}
      - {case: a wildcard at the zone apex does not apply inside a namespace, query: x.shop TXT, rcode: NXDOMAIN, authority: *nx30}
  - federation: a zone inside another zone
    records: |
      sub NS ns1
      away NS ns1
    otherZones:
      sub.example.com: |
        $TTL 60
        @ SOA ns1.example.com. hostmaster 5 7200 900 1209600 20
        @ NS ns1.example.com.
        www A 192.0.2.90
    clusters: [{name: c1}]
    cases:
      - {case: the longest matching zone answers, query: www.sub A, answer: www.sub 60 A 192.0.2.90}
      - {case: the inner zone has its own SOA record, query: nothing.sub A, rcode: NXDOMAIN, authority: sub 20 SOA ns1 hostmaster.sub 5 7200 900 1209600 20}
      - {case: DS records at the inner zone belong to the outer zone, query: sub DS, authority: "@ 30 SOA ns1 hostmaster 1 7200 900 1209600 30"}
      - {case: a delegated zone that is not configured returns a referral, query: www.away A, notAuthoritative: true, authority: away 3600 NS ns1, additional: ns1 3600 A 192.0.2.1}
