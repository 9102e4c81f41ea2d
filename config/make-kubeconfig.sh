#!/bin/sh
# Writes a kubeconfig for a service account of config/rbac. The server and its certificate authority come from
# a context of your own kubeconfig. The file contains a token, so only its owner can read it.
# usage: config/make-kubeconfig.sh [--duration TIME | --permanent] CONTEXT FILE [ACCOUNT]
#
#   --duration   time until the token expires, such as 720h. Default: 24h. The API server may grant less, so the script
#                prints the end. To renew the token, run the script again.
#   --permanent  creates a token that does not expire, in the Secret signpost/ACCOUNT-token. To revoke the token,
#                delete this Secret.
#   ACCOUNT      signpost (default), signpost-voter, signpost-registration or signpost-federate
set -eu
usage() {
    echo "usage: $0 [--duration TIME | --permanent] CONTEXT FILE [ACCOUNT]" >&2
    exit 2
}
duration=24h
case ${1-} in
--duration)
    [ $# -ge 2 ] || usage
    duration=$2
    shift 2
    ;;
--permanent)
    duration=
    shift
    ;;
esac
if [ $# -ne 2 ] && [ $# -ne 3 ]; then usage; fi
case $1 in
'' | -*) usage ;;
esac
context=$1
file=$2
account=${3:-signpost}
case $account in
signpost | signpost-voter) manifest=config/rbac ;;
signpost-registration) manifest=config/rbac/registration ;;
signpost-federate) manifest=config/rbac/federation ;;
*) usage ;;
esac

# of_context KEY: prints a value of the context's cluster.
of_context() {
    kubectl --context "$context" config view --raw --minify --flatten -o "jsonpath={.clusters[0].cluster.$1}"
}
in_cluster() {
    kubectl --context "$context" "$@"
}
server=$(of_context server)
if [ -z "$server" ]; then
    echo "$0: the kubeconfig has no context \"$context\" with a cluster" >&2
    exit 1
fi
authority=$(of_context certificate-authority-data)
if [ -z "$authority" ]; then
    authority=$(in_cluster -n kube-system get configmap kube-root-ca.crt -o 'jsonpath={.data.ca\.crt}' | base64 | tr -d '\n')
fi
if [ -z "$(in_cluster -n signpost get serviceaccount "$account" --ignore-not-found -o name)" ]; then
    echo "$0: the account signpost/$account does not exist: run kubectl --context $context apply -k $manifest" >&2
    exit 1
fi
if [ -n "$duration" ]; then
    created=$(in_cluster -n signpost create token "$account" --duration "$duration" \
        -o 'jsonpath={.status.token} {.status.expirationTimestamp}')
    token=${created% *}
    echo "$file is valid until ${created#* }" >&2
else
    in_cluster apply -f - >/dev/null <<SECRET
apiVersion: v1
kind: Secret
metadata:
  name: $account-token
  namespace: signpost
  annotations:
    kubernetes.io/service-account.name: $account
type: kubernetes.io/service-account-token
SECRET
    # A controller adds the token.
    attempts=30
    while token=$(in_cluster -n signpost get secret "$account-token" -o 'jsonpath={.data.token}') && [ -z "$token" ]; do
        attempts=$((attempts - 1))
        if [ $attempts -eq 0 ]; then
            echo "$0: Kubernetes has not added a token to the Secret signpost/$account-token" >&2
            exit 1
        fi
        sleep 1
    done
    token=$(printf %s "$token" | base64 -d)
fi
umask 077
new=$(mktemp "$file.XXXXXX")
trap 'rm -f "$new"' EXIT
cat >"$new" <<KUBECONFIG
apiVersion: v1
kind: Config
clusters:
- name: "$context"
  cluster:
    server: $server
    certificate-authority-data: $authority
users:
- name: signpost
  user:
    token: $token
contexts:
- name: "$context"
  context:
    cluster: "$context"
    user: signpost
current-context: "$context"
KUBECONFIG
mv "$new" "$file"
