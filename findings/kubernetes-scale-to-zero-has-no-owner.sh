#!/bin/bash
# kube-apiserver 1.34.3 records no field manager for `spec.replicas` after a write of 0 to the subresource `scale`.
#
# Input: the manager `installer` creates a Deployment. The manager `autoscaler` scales it to 3, and then to 0.
# Expected: `autoscaler` owns `spec.replicas` after both writes, so `managedFields` shows who stopped the pods.
# Actual: it owns the 3, but nobody owns the 0. The output is at the end of this script.
#
# The script needs micromamba and openssl. It fails if the behaviour has changed.
set -euo pipefail

directory=$(mktemp -d)
trap 'kill -9 $(jobs -p); wait 2>/dev/null; rm -rf "$directory"' EXIT
cd "$directory"
micromamba create -qy -p "$PWD/env" -c conda-forge etcd=3.4.16 kubernetes-server=1.34.3 kubernetes-client=1.34.3 >/dev/null
export PATH=$PWD/env/bin:$PATH HOME=$PWD KUBECONFIG=$PWD/config
openssl genrsa -out key.pem 2>/dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" >tokens
etcd --{listen,advertise}-client-urls=http://127.0.0.1:23790 --listen-peer-urls=http://127.0.0.1:0 &>etcd.log &
kube-apiserver --etcd-servers=http://127.0.0.1:23790 --bind-address=127.0.0.1 --secure-port=23791 --cert-dir=. \
    --token-auth-file=tokens --service-account-issuer=test --service-account-{,signing-}key-file=key.pem &>api.log &
{
    kubectl config set-cluster test --server=https://127.0.0.1:23791 --insecure-skip-tls-verify
    kubectl config set-credentials admin --token="$token"
    kubectl config set-context test --cluster=test --user=admin
    kubectl config use-context test
} >/dev/null
for _ in {1..90}; do kubectl get namespace default &>/dev/null && break || sleep 1; done

kubectl create deployment web --image=web --field-manager=installer >/dev/null
output=$(for replicas in 3 0; do
    kubectl patch deployment web --subresource=scale --field-manager=autoscaler --type=merge \
        -p "{\"spec\": {\"replicas\": $replicas}}" >/dev/null
    kubectl get deployment web \
        -o 'jsonpath={.spec.replicas}: owners [{.metadata.managedFields[?(@.fieldsV1.f:spec.f:replicas)].manager}]{"\n"}'
done)
expected='3: owners [autoscaler]
0: owners []'
echo "$output"
if [[ $output != "$expected" ]]; then
    echo "the behaviour has changed" >&2
    exit 1
fi
