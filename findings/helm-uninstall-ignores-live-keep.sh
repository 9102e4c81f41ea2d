#!/bin/bash
# Helm 3.19.0 respects `helm.sh/resource-policy: keep` on a live object in an upgrade, but not in an uninstallation.
#
# Input: a release with two ConfigMaps, which get the annotation with kubectl. An upgrade drops one of them from the
# chart. Then the release is uninstalled.
# Expected: both stay, because the annotation is meant to protect an object from every operation of Helm.
# Actual: the upgrade keeps its ConfigMap, and the uninstallation deletes the other. The output is at the end of this script.
#
# The script needs micromamba and openssl. It fails if the behaviour has changed.
set -euo pipefail

directory=$(mktemp -d)
trap 'kill -9 $(jobs -p); wait 2>/dev/null; rm -rf "$directory"' EXIT
cd "$directory"
micromamba create -qy -p "$PWD/env" -c conda-forge etcd=3.4.16 kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=3.19.0 >/dev/null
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

mkdir -p chart/templates
echo '{apiVersion: v2, name: chart, version: 1.0.0}' >chart/Chart.yaml
for name in dropped uninstalled; do
    kubectl create configmap $name --dry-run=client -o yaml >chart/templates/$name.yaml
done
{
    helm install release ./chart
    kubectl annotate configmaps --all helm.sh/resource-policy=keep
    rm chart/templates/dropped.yaml
    helm upgrade release ./chart
} >/dev/null
show() { kubectl get configmaps -o 'jsonpath={range .items[*]}{.metadata.name}={.metadata.annotations.helm\.sh/resource-policy};{end}'; }
output="after the upgrade: $(show)
after the uninstallation: $(helm uninstall release >/dev/null && show)"
expected='after the upgrade: dropped=keep;uninstalled=keep;
after the uninstallation: dropped=keep;'
echo "$output"
if [[ $output != "$expected" ]]; then
    echo "the behaviour has changed" >&2
    exit 1
fi
