# Permissions of `signpost publish` (docs/providers.md). Apply them only in the cluster in which ExternalDNS runs.
#
# The account can change every record that ExternalDNS may write. It cannot read the Services of this cluster.
#
# Deleting the namespace deletes the DNSEndpoints, and ExternalDNS then deletes all names.
apiVersion: v1
kind: Namespace
metadata:
  name: signpost
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: signpost-publish
  namespace: signpost
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: signpost-publish
  namespace: signpost
rules:
  - apiGroups: [externaldns.k8s.io]
    resources: [dnsendpoints]
    verbs: [list, watch, create, patch, delete]
  # ExternalDNS would write the status more slowly, before it tells the provider.
  - apiGroups: [externaldns.k8s.io]
    resources: [dnsendpoints/status]
    verbs: [patch]
  # The Lease elects the writer. RBAC cannot limit a creation to one name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [signpost-publish]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: signpost-publish
  namespace: signpost
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: signpost-publish
subjects:
  - kind: ServiceAccount
    name: signpost-publish
    namespace: signpost
