# Objects that a new federation API needs. Apply them to the federation API, not to a member. The annotation
# signpost.dev/propagate keeps them from being copied to the members.
#
# Namespace for the records and Leases of `signpost federate`. Its annotation signpost.dev/cluster-kinds lists the
# cluster-scoped kinds that the members get (docs/federation-install.md). Applying this file again keeps that annotation.
apiVersion: v1
kind: Namespace
metadata:
  name: signpost
  annotations:
    signpost.dev/propagate: "false"
---
# Namespace for the Secrets that register the members. An account that can read these Secrets can change all members.
apiVersion: v1
kind: Namespace
metadata:
  name: signpost-clusters
  annotations:
    signpost.dev/propagate: "false"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: signpost-federate
  annotations:
    signpost.dev/propagate: "false"
rules:
  # Signpost watches all kinds, and patches their finalizers, annotations and status. It also lists Nodes, and refuses to
  # start if there are any, because federated Pods would run there.
  - apiGroups: ["*"]
    resources: ["*"]
    verbs: [get, list, watch, patch]
  # The API server checks a new annotation of a role or binding like a change of its permissions.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, clusterroles]
    verbs: [escalate, bind]
  # History of rollouts, for `kubectl rollout` and Helm.
  - apiGroups: [apps]
    resources: [replicasets, controllerrevisions]
    verbs: [create, delete, deletecollection]
  - apiGroups: [""]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: signpost-federate
  annotations:
    signpost.dev/propagate: "false"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: signpost-federate
subjects:
  - apiGroup: rbac.authorization.k8s.io
    kind: User
    name: signpost-federate
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: signpost-federate
  namespace: signpost
rules:
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create, delete]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, create, update, patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: signpost-federate
  namespace: signpost
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: signpost-federate
subjects:
  - apiGroup: rbac.authorization.k8s.io
    kind: User
    name: signpost-federate
---
# Adds the namespaced kinds of the Gateway API to the role view, and thereby to edit and admin.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: signpost-gateway-api-view
  labels:
    rbac.authorization.k8s.io/aggregate-to-view: "true"
  annotations:
    signpost.dev/propagate: "false"
rules:
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gateways, listenersets, httproutes, grpcroutes, tlsroutes, tcproutes, udproutes, referencegrants, backendtlspolicies]
    verbs: [get, list, watch]
---
# Lets the roles edit and admin change the same kinds.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: signpost-gateway-api-edit
  labels:
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
  annotations:
    signpost.dev/propagate: "false"
rules:
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gateways, listenersets, httproutes, grpcroutes, tlsroutes, tcproutes, udproutes, referencegrants, backendtlspolicies]
    verbs: [create, update, patch, delete, deletecollection]
---
# Warns users who create an object or a setting that no member will get.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: signpost-not-propagated
  annotations:
    signpost.dev/propagate: "false"
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: v1, kind: Namespace}
  matchConstraints:
    resourceRules:
      - apiGroups: ["*"]
        apiVersions: ["*"]
        operations: [CREATE]
        resources: ["*"]
    excludeResourceRules:
      - apiGroups: ["", events.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE]
        resources: [namespaces, events]
      # Reviews are requests, not stored objects.
      - apiGroups: [authentication.k8s.io, authorization.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE]
        resources: ["*"]
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [signpost, signpost-clusters]}
  matchConditions:
    - name: not-from-signpost-or-kubernetes
      expression: >-
        !request.userInfo.username.matches(
        '^(signpost-federate|system:(apiserver|kube-.*|serviceaccount:kube-system:.*-controller))$')
    - name: not-a-helm-release
      expression: "!(request.kind.kind == 'Secret' && object.?type.orValue('') == 'helm.sh/release.v1')"
  variables:
    - name: namespaceName
      expression: request.?namespace.orValue('')
    # True if the object or its namespace says that the object stays in the federation API.
    - name: isKept
      expression: >-
        object.metadata.?annotations[?'signpost.dev/propagate'].orValue('') == 'false' ||
        (variables.namespaceName != '' && has(namespaceObject.metadata.annotations) &&
        namespaceObject.metadata.annotations[?'signpost.dev/propagate'].orValue('') == 'false')
    - name: resource
      expression: "request.resource.resource + (request.resource.group == '' ? '' : '.' + request.resource.group)"
    - name: clusterKinds
      expression: params.metadata.?annotations[?'signpost.dev/cluster-kinds'].orValue('').split(',').map(kind, kind.trim())
    - name: problem
      expression: "'no member gets the ' + request.kind.kind + ' ' + object.metadata.name"
  validations:
    # The policy signpost-api-services below sets this annotation.
    - expression: "!('signpost.dev/removed-service' in object.metadata.?annotations.orValue({}))"
      messageExpression: >-
        variables.problem + ', and the federation API stores it without spec.service, because its server runs in the members: ' +
        'create the APIService in each member'
    - expression: variables.isKept || variables.namespaceName != '' || variables.resource in variables.clusterKinds
      messageExpression: >-
        variables.problem + ', because it is cluster-scoped: create it in each member, or ask the operator to add ' +
        variables.resource + ' to the annotation signpost.dev/cluster-kinds of the Namespace signpost'
    - expression: variables.isKept || !(variables.namespaceName in ['kube-system', 'kube-public', 'kube-node-lease'])
      messageExpression: >-
        variables.problem + ', because each member has its own namespace ' + variables.namespaceName +
        ': use another namespace, or create the object in each member'
    - expression: variables.isKept || variables.resource != 'leases.coordination.k8s.io'
      messageExpression: >-
        variables.problem + ', because Leases are not copied: let the application create it, or create it in each member'
    # `kubectl create job --from=cronjob/NAME` sets an owner and this annotation. Such a Job is copied.
    - expression: >-
        variables.isKept || size(object.metadata.?ownerReferences.orValue([])) == 0 ||
        (request.kind.kind == 'Job' && 'cronjob.kubernetes.io/instantiate' in object.metadata.?annotations.orValue({}))
      messageExpression: >-
        variables.problem + ', because it has an owner: remove metadata.ownerReferences to have it copied'
    - expression: >-
        variables.isKept || variables.resource != 'statefulsets.apps' ||
        object.spec.?persistentVolumeClaimRetentionPolicy.?whenScaled.orValue('') != 'Delete'
      message: "no member gets whenScaled: Delete, because a move would delete the claims: delete unused claims in the member"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: signpost-not-propagated
  annotations:
    signpost.dev/propagate: "false"
spec:
  policyName: signpost-not-propagated
  paramRef: {name: signpost, parameterNotFoundAction: Allow}
  validationActions: [Warn]
---
# The server of an APIService runs in the members, so the federation API cannot reach it. Discovery would fail, and no
# namespace could be deleted. This policy removes the reference to the server. It also keeps the changed object from the
# members, where it would serve nothing.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  name: signpost-api-services
  annotations:
    signpost.dev/propagate: "false"
spec:
  failurePolicy: Fail
  reinvocationPolicy: Never
  matchConstraints:
    resourceRules:
      - apiGroups: [apiregistration.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [apiservices]
  matchConditions:
    - name: has-or-had-a-server
      expression: has(object.spec.service) || 'signpost.dev/removed-service' in object.metadata.?annotations.orValue({})
  mutations:
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          (has(object.metadata.annotations) ? [] : [JSONPatch{op: 'add', path: '/metadata/annotations', value: {}}]) +
          [JSONPatch{op: 'add', path: '/metadata/annotations/signpost.dev~1propagate', value: 'false'}] +
          (!has(object.spec.service) ? [] : [JSONPatch{op: 'add', path: '/metadata/annotations/signpost.dev~1removed-service',
          value: object.spec.service.?namespace.orValue('') + '/' + object.spec.service.?name.orValue('')}]) +
          ['service', 'caBundle', 'insecureSkipTLSVerify'].filter(field, field in object.spec)
          .map(field, JSONPatch{op: 'remove', path: '/spec/' + field})
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  name: signpost-api-services
  annotations:
    signpost.dev/propagate: "false"
spec:
  policyName: signpost-api-services
