#!/bin/sh
# Publishes the load of one Service as a ServiceLoad (config/crds/). The load is valid for a minute. Run this
# script about every 20 s.
# usage: config/publish-load.sh CONTEXT NAMESPACE SERVICE prometheus URL QUERY
#            Load from a Prometheus query with one result from 0 to 1. Higher results count as 1.
set -eu
usage() {
    sed -n 's/^# usage: /usage: /p' "$0" >&2
    exit 2
}
# With an empty CONTEXT, kubectl would write to the current context.
if [ $# -lt 4 ] || [ -z "$1" ]; then usage; fi
context=$1 namespace=$2 service=$3 source=$4
shift 4
kubectl() {
    command kubectl --context "$context" --namespace "$namespace" "$@"
}
case $source in
prometheus)
    [ $# -eq 2 ] || usage
    # {"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[1435781451.781,"0.42"]}]}}
    load=$(curl --fail --silent --show-error --max-time 10 --get --data-urlencode "query=$2" "$1/api/v1/query" |
        sed -n 's/.*"result": *\[{[^]]*"value": *\[[^,]*, *"\([0-9.eE+-]*\)"\]}\].*/\1/p' |
        awk '{ print $1 < 1 ? $1 : 1 }')
    problem="the result of the query is no single number"
    ;;
*) usage ;;
esac
if [ -z "$load" ]; then
    echo "$0: $problem; nothing is published" >&2
    exit 1
fi
kubectl apply --filename=- <<LOAD
apiVersion: signpost.dev/v1alpha1
kind: ServiceLoad
metadata:
  name: $service
  namespace: $namespace
spec:
  load: $load
  validForSeconds: 60
  # Renews the validity of an unchanged load.
  measuredAt: $(date -u +%Y-%m-%dT%H:%M:%SZ)
LOAD
