#!/bin/bash
# Traefik 3.7.1 reports an HTTPRoute as accepted and resolved although it cannot resolve the route's filter, and then
# answers all requests for the route with status 500.
#
# The Gateway API requires the error response. It also defines the condition ResolvedRefs for references that a
# controller cannot resolve, and Traefik sets it to False for a missing backend. For a filter of type ExtensionRef, it
# does not, so a program that only reads the status takes the route for a working one.
#
# Output seen:
#   expected: ResolvedRefs=False and status 500
#   actual: Accepted=True ResolvedRefs=True and status 500
#
# This script needs micromamba, Go, curl, openssl, unshare and ip. It fails if the behaviour changes.
set -euo pipefail
if [[ -z ${WORK-} ]]; then
    WORK=$(mktemp -d)
    trap 'rm -rf "$WORK"' EXIT
    micromamba create --yes --quiet --prefix "$WORK/env" --override-channels --channel conda-forge \
        traefik=3.7.1 etcd=3.4.16 kubernetes-server=1.34.3 kubernetes-client=1.34.3
    (cd "$WORK" && GOMODCACHE=$WORK/go GOFLAGS=-modcacherw go mod download sigs.k8s.io/gateway-api@v1.6.1)
    # All servers end with this namespace.
    WORK=$WORK unshare --map-root-user --net --pid --fork --kill-child bash "$0"
    exit
fi
cd "$WORK"
export PATH=$WORK/env/bin:$PATH KUBECONFIG=$WORK/kubeconfig HOME=$WORK
ip link set lo up
until_true() { for _ in $(seq 240); do "$@" >/dev/null 2>&1 && return; sleep 1; done; echo "timeout: $*"; exit 1; }

openssl genrsa -out key.pem 2048 2>/dev/null
echo 'secret,admin,admin,system:masters' >tokens.csv
etcd >etcd.log 2>&1 &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address 192.0.2.1 --cert-dir certificates \
    --token-auth-file tokens.csv --service-account-issuer https://test --service-account-key-file key.pem \
    --service-account-signing-key-file key.pem >api.log 2>&1 &
cat >kubeconfig <<'END'
clusters: [{name: c, cluster: {server: 'https://127.0.0.1:6443', insecure-skip-tls-verify: true}}]
users: [{name: u, user: {token: secret}}]
contexts: [{name: x, context: {cluster: c, user: u}}]
current-context: x
END
until_true kubectl get namespace default
until_true kubectl apply --server-side --filename go/sigs.k8s.io/gateway-api@v1.6.1/config/crd/standard
cat >objects.yaml <<'END'
apiVersion: v1
kind: List
items:
- apiVersion: gateway.networking.k8s.io/v1
  kind: GatewayClass
  metadata: {name: traefik}
  spec: {controllerName: traefik.io/gateway-controller}
- apiVersion: gateway.networking.k8s.io/v1
  kind: Gateway
  metadata: {name: web}
  spec: {gatewayClassName: traefik, listeners: [{name: http, protocol: HTTP, port: 80}]}
- apiVersion: gateway.networking.k8s.io/v1
  kind: HTTPRoute
  metadata: {name: web}
  spec:
    parentRefs: [{name: web}]
    rules:
    - filters: [{type: ExtensionRef, extensionRef: {group: example.org, kind: Filter, name: missing}}]
      backendRefs: [{name: web, port: 80}]
- {apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ports: [{name: http, port: 80}]}}
- apiVersion: discovery.k8s.io/v1
  kind: EndpointSlice
  metadata: {name: web, labels: {kubernetes.io/service-name: web}}
  addressType: IPv4
  ports: [{name: http, port: 8080}]
  endpoints: [{addresses: [192.0.2.5], conditions: {ready: true}}]
END
until_true kubectl apply --filename objects.yaml
traefik --global.checkNewVersion=false --entryPoints.web.address=:80 --providers.kubernetesGateway >traefik.log 2>&1 &

conditions() { kubectl get httproute web -o 'jsonpath={range .status.parents[*].conditions[*]}{.type}={.status} {end}' | grep .; }
status() { curl --silent --noproxy '*' --output /dev/null --write-out '%{http_code}' http://127.0.0.1/ | grep -v 404; }
until_true conditions
until_true status
actual="$(conditions)and status $(status)"
echo "expected: ResolvedRefs=False and status 500"
echo "actual: $actual"
test "$actual" = "Accepted=True ResolvedRefs=True and status 500"
