# Member that refuses federated Secrets. Namespaces stay in it when the federation deletes them, because
# `signpost federate` may not search them for Secrets and other objects that it did not create.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../federation]
patches:
  - patch: |
      $patch: delete
      apiVersion: rbac.authorization.k8s.io/v1
      kind: ClusterRole
      metadata:
        name: signpost-federate-secrets
  - patch: |
      $patch: delete
      apiVersion: rbac.authorization.k8s.io/v1
      kind: ClusterRoleBinding
      metadata:
        name: signpost-federate-secrets
