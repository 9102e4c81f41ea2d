#!/usr/bin/env bash
# Tries the federation on one machine with existing clusters, such as those of kind or k3s. Starts a federation
# API, `signpost federate` and `signpost serve`, with the given contexts of your kubeconfig as members.
# usage: config/federation/try.sh CONTEXT...
#
# Ctrl-C deletes the federated objects, removes the accounts from the members and stops everything.
#
# environment variables:
#   SIGNPOST      program to run (default: signpost in PATH, else target/release/signpost)
#   PORT          first of five free ports (default: 8440)
#   GATEWAY_CRDS  file, directory or URL with the CRDs of the Gateway API (default: its release on GitHub)
set -euo pipefail

if (($# == 0)); then
    echo "usage: $0 CONTEXT..." >&2
    echo "contexts: $(kubectl config get-contexts -o name | tr '\n' ' ')" >&2
    exit 2
fi
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../.." && pwd)
contexts=("$@")
port=${PORT:-8440}
etcd_port=$((port + 1)) dns_port=$((port + 2)) serve_port=$((port + 3)) federate_port=$((port + 4))
zone=my-federation.my-domain.com
gateway_crds=${GATEWAY_CRDS:-https://github.com/kubernetes-sigs/gateway-api/releases/download/v1.6.1/standard-install.yaml}
servers=(etcd kube-apiserver kube-controller-manager)

fail() {
    echo "$0: $*" >&2
    exit 1
}

# find_program NAME: prints the path of a program of the test bed, or of one in PATH.
find_program() {
    local directory testbed=$root/target/testbed
    # The federation API needs a newer Kubernetes than the default of the test bed.
    if [[ $1 == kube-* ]]; then testbed=$testbed/newest; fi
    for directory in "${KUBEBUILDER_ASSETS:-}" "$testbed"; do
        if [[ -n $directory && -x $directory/$1 ]]; then
            echo "$directory/$1"
            return
        fi
    done
    command -v "$1"
}

for program in kubectl openssl; do
    command -v "$program" >/dev/null || fail "$program is not installed"
done
signpost=${SIGNPOST:-$(command -v signpost || echo "$root/target/release/signpost")}
[[ -x $signpost ]] || fail "no program signpost: run \`cargo install --locked --path .\`, or set SIGNPOST to its path"
engine=
for program in "${servers[@]}"; do
    if ! find_program "$program" >/dev/null; then
        for engine in docker podman none; do
            if [[ $engine != none ]] && "$engine" info >/dev/null 2>&1; then break; fi
        done
        [[ $engine != none ]] || fail "found neither $program nor a running docker or podman: start one of them, or run \`make testbed-newest\`"
        break
    fi
done
for context in "${contexts[@]}"; do
    kubectl --context "$context" --request-timeout=10s get namespaces -o name >/dev/null || fail "context $context does not work"
done

umask 077
work=$(mktemp -d)
processes=()
containers=()
# Contexts in which this script has created the account of the federation, and the namespace signpost.
with_account=()
with_namespace=()
is_federating=false

federation() {
    kubectl --kubeconfig "$work/admin" --request-timeout=10s "$@"
}

# delete_copied NAMESPACED: deletes the objects that have the finalizer of Signpost, and waits until their copies are gone.
# With `true`, it searches the namespace default. With `false`, it searches the cluster-scoped kinds except Namespaces.
delete_copied() {
    local kinds objects
    kinds=$(federation api-resources --namespaced="$1" --verbs=list,delete -o name | grep -vx namespaces | paste -sd, -)
    # shellcheck disable=SC2016 # variables of the template
    objects=$(federation get "$kinds" -o go-template='{{range $object := .items}}
        {{- range .metadata.finalizers}}{{if eq . "signpost.dev/federation"}}
        {"apiVersion": "{{$object.apiVersion}}", "kind": "{{$object.kind}}", "metadata": {"name": {{printf "%q" $object.metadata.name}}}}
        {{- end}}{{end}}{{end}}' 2>/dev/null)
    if [[ -n $objects ]]; then
        federation delete --ignore-not-found --timeout=120s -f - <<<"$objects" >/dev/null
    fi
}

clean_up() {
    trap '' INT TERM
    trap - EXIT
    set +e
    if $is_federating; then
        echo "deleting the federated objects"
        delete_copied true
        for namespace in $(federation get namespaces -o name); do
            case $namespace in
            */default | */kube-system | */kube-public | */kube-node-lease | */signpost | */signpost-clusters) ;;
            *) federation delete "$namespace" --timeout=120s >/dev/null ;;
            esac
        done
        delete_copied false
    fi
    echo "removing the accounts from the members"
    for context in ${with_account[@]+"${with_account[@]}"}; do
        kubectl --context "$context" delete --ignore-not-found --timeout=30s -k "$root/config/rbac/federation" >/dev/null
    done
    for context in ${with_namespace[@]+"${with_namespace[@]}"}; do
        kubectl --context "$context" delete --ignore-not-found --timeout=60s -k "$root/config/rbac" >/dev/null
    done
    # Without etcd, the API server would need a minute to stop by itself.
    for process in ${processes[@]+"${processes[@]}"}; do
        kill -KILL "$process"
    done 2>/dev/null
    for container in ${containers[@]+"${containers[@]}"}; do
        "$engine" rm --force "$container" >/dev/null 2>&1
    done
    wait 2>/dev/null
    rm -rf "$work"
}
trap clean_up EXIT
trap 'exit 130' INT TERM

# start NAME PROGRAM ARGUMENT...: starts a process in its own process group, which Ctrl-C does not stop.
start() {
    set -m
    "${@:2}" >"$work/$1.log" 2>&1 </dev/null &
    set +m
    processes+=("$!")
}

# start_server NAME ARGUMENT...: starts a server of the federation API, as a container if its program is missing.
start_server() {
    if [[ -z $engine ]]; then
        start "$1" "$(find_program "$1")" "${@:2}"
        return
    fi
    local image network container="signpost-try-$$-$1"
    image=$(sed -n 's/^ *image: //p' "$here/api/$1.yaml")
    # All servers share the network of the first one.
    network=(--network "container:signpost-try-$$-etcd")
    if [[ $1 == etcd ]]; then network=(--publish "127.0.0.1:$port:$port" --tmpfs "$work/etcd"); fi
    containers+=("$container")
    "$engine" run --detach --name "$container" --volume "$work/files:$work/files:ro,z" "${network[@]}" \
        --entrypoint "$1" "$image" "${@:2}" >/dev/null
}

# show_logs: prints the end of each log, for an error message.
show_logs() {
    for container in ${containers[@]+"${containers[@]}"}; do
        "$engine" logs "$container" >"$work/${container##*-}.log" 2>&1 || true
    done
    tail -n 5 "$work"/*.log >&2
}

# wait_for DESCRIPTION COMMAND...: repeats a command for up to two minutes until it succeeds.
wait_for() {
    local description=$1 deadline=$((SECONDS + 120)) process
    shift
    until "$@" >"$work/last" 2>&1; do
        for process in "${processes[@]}"; do
            if ! kill -0 "$process" 2>/dev/null; then
                show_logs
                fail "a process ended while waiting for $description"
            fi
        done
        if ((SECONDS >= deadline)); then
            show_logs
            cat "$work/last" >&2
            fail "timeout while waiting for $description"
        fi
        sleep 0.5
    done
}

# write_kubeconfig FILE TOKEN
write_kubeconfig() {
    cat >"$1" <<KUBECONFIG
apiVersion: v1
kind: Config
clusters:
- name: federation-1
  cluster:
    server: https://127.0.0.1:$port
    certificate-authority-data: $(base64 <"$work/files/server.crt" | tr -d '\n')
users:
- name: federation-1
  user:
    token: $2
contexts:
- name: federation-1
  context:
    cluster: federation-1
    user: federation-1
current-context: federation-1
KUBECONFIG
}

# manifest_arguments SERVER PATTERN: prints the matching arguments of a server in the manifests, one per line.
manifest_arguments() {
    sed -n 's/^ *- --/--/p' "$here/api/$1.yaml" | grep -E "^--($2)(=|\$)"
}

is_ready() {
    kubectl --kubeconfig /dev/null --server "http://127.0.0.1:$1" get --raw /readyz
}

echo "starting the federation API"
mkdir "$work/files" "$work/members" "$work/readers"
# The key also signs the tokens of service accounts. The default configuration of openssl would make this certificate an
# authority, which Signpost does not accept from a server.
printf '[req]\ndistinguished_name = name\n[name]\n' >"$work/openssl.conf"
openssl req -x509 -config "$work/openssl.conf" -newkey rsa:2048 -nodes -days 30 -subj /CN=federation-1 \
    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE \
    -keyout "$work/files/server.key" -out "$work/files/server.crt" 2>"$work/openssl.txt" ||
    { cat "$work/openssl.txt" >&2 && exit 1; }
for user in admin signpost-federate system:kube-controller-manager; do
    token=$(openssl rand -hex 16)
    group=federation
    if [[ $user == admin ]]; then group=system:masters; fi
    echo "$token,$user,$user,$group" >>"$work/files/tokens.csv"
    write_kubeconfig "$work/${user#system:}" "$token"
done
cp "$work/kube-controller-manager" "$work/files/kubeconfig"
start_server etcd --data-dir="$work/etcd" --listen-client-urls="http://127.0.0.1:$etcd_port" \
    --advertise-client-urls="http://127.0.0.1:$etcd_port" --listen-peer-urls=http://127.0.0.1:0 --log-level=warn
arguments=$(manifest_arguments kube-apiserver 'service-.*-range|allow-privileged|disable-admission-plugins')
# shellcheck disable=SC2086 # one argument per line
start_server kube-apiserver --etcd-servers="http://127.0.0.1:$etcd_port" --secure-port="$port" \
    --bind-address="$([[ -n $engine ]] && echo 0.0.0.0 || echo 127.0.0.1)" \
    --tls-cert-file="$work/files/server.crt" --tls-private-key-file="$work/files/server.key" \
    --token-auth-file="$work/files/tokens.csv" --authorization-mode=RBAC \
    --service-account-issuer=https://kubernetes.default.svc --service-account-key-file="$work/files/server.key" \
    --service-account-signing-key-file="$work/files/server.key" $arguments
wait_for "the federation API" federation get --raw /readyz
# Its port is not needed, and can be in use, for example by k3s.
start_server kube-controller-manager --kubeconfig="$work/files/kubeconfig" --leader-elect=false --secure-port=0 \
    --service-account-private-key-file="$work/files/server.key" --root-ca-file="$work/files/server.crt" \
    --use-service-account-credentials "$(manifest_arguments kube-controller-manager controllers)"
echo "installing the CRDs of the Gateway API"
if ! { federation apply --server-side -f "$gateway_crds" &&
    federation annotate -f "$gateway_crds" signpost.dev/propagate=false; } >/dev/null 2>"$work/last"; then
    echo "warning: continuing without the Gateway API, so the federation API refuses Gateways and routes." \
        "Set GATEWAY_CRDS to a local copy of its CRDs. Cause: $(tail -n 1 "$work/last")" >&2
fi
federation apply -f "$here/initial-objects.yaml" >/dev/null

cat >"$work/federate.yaml" <<CONFIG
zone: $zone
api: {kubeconfig: {file: signpost-federate}}
admin: {address: "127.0.0.1:$federate_port"}
clusters:
CONFIG
cat >"$work/serve.yaml" <<CONFIG
zones: [{name: $zone, file: "$root/zones/$zone.zone"}]
listeners: [{addresses: ["127.0.0.1:$dns_port"], view: external}]
admin: {address: "127.0.0.1:$serve_port"}
clusters:
CONFIG
for context in "${contexts[@]}"; do
    # Clusters need DNS labels as names.
    name=$(tr '[:upper:]' '[:lower:]' <<<"$context" | sed -E 's/[^a-z0-9]+/-/g; s/^-//' | cut -c -63 | sed 's/-$//')
    [[ ! -e $work/members/$name ]] || fail "two contexts would get the cluster name $name"
    echo "adding $context as the member $name"
    member() { kubectl --context "$context" "$@"; }
    if [[ -z $(member get namespace signpost --ignore-not-found -o name) ]]; then with_namespace+=("$context"); fi
    member apply -k "$root/config/rbac" >/dev/null
    # An existing account keeps its rights, which can be those of config/rbac/federation-restricted.
    if [[ -z $(member get clusterrole signpost-federate --ignore-not-found -o name) ]]; then
        with_account+=("$context")
        member apply -k "$root/config/rbac/federation" >/dev/null
    fi
    wait_for "a token of $context" "$signpost" kubeconfig --context "$context" --duration 1d --account signpost-federate \
        "$work/members/$name"
    wait_for "a token of $context" "$signpost" kubeconfig --context "$context" --duration 1d "$work/readers/$name"
    echo "- {name: $name, kubeconfig: {file: members/$name}}" >>"$work/federate.yaml"
    echo "- {name: $name, kubeconfig: {file: readers/$name}}" >>"$work/serve.yaml"
done

start signpost-federate "$signpost" federate --config "$work/federate.yaml"
start signpost-serve "$signpost" serve --config "$work/serve.yaml"
wait_for "signpost federate" is_ready "$federate_port"
is_federating=true
wait_for "signpost serve" is_ready "$serve_port"

KUBECONFIG="${KUBECONFIG:-$HOME/.kube/config}:$work/admin" kubectl config view --flatten >"$work/kubeconfig"
cat <<TEXT

The federation is ready. Continue in a second terminal:

    export KUBECONFIG=$work/kubeconfig
    kubectl --context=federation-1 create namespace my-namespace
    kubectl --context=federation-1 create -f $here/example/my-service.yaml
    kubectl --context=federation-1 create -f $here/example/my-replication-controller.yaml
    kubectl --context=federation-1 --namespace my-namespace get services,replicationcontrollers
    dig +noall +answer -p $dns_port @127.0.0.1 my-service.my-namespace.$zone

Logs are in $work. Ctrl-C removes everything.
TEXT
while sleep 1; do
    for process in "${processes[@]}"; do
        if ! kill -0 "$process" 2>/dev/null; then
            show_logs
            fail "a process has ended"
        fi
    done
done
