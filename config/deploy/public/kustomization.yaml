# Name servers for the Internet. Answers contain only external addresses. Copy this directory and edit the
# configuration, the zone file and the image. ../stub can run in the same cluster.
#
# To remove the instances, run `kubectl delete -k` for the subdirectory `instances`. For this directory, the
# command would also delete the accounts that instances elsewhere use (docs/deployment.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: signpost
resources:
  - rbac.yaml
  - instances
images:
  - name: signpost
    newTag: 0.1.0
