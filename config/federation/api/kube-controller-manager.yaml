# Deletes the objects in deleted namespaces, fills the roles admin, edit and view, deletes expired Jobs, and fills the
# token Secrets of accounts, such as that of Argo CD. No other controller may run: the garbage collector would remove
# finalizers that `signpost federate` must see first.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: kube-controller-manager
  labels:
    app.kubernetes.io/name: kube-controller-manager
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: kube-controller-manager
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kube-controller-manager
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: kube-controller-manager
      containers:
        - name: kube-controller-manager
          image: registry.k8s.io/kube-controller-manager:v1.37.2
          command: [kube-controller-manager]
          args:
            - --controllers=namespace-controller,clusterrole-aggregation-controller,ttl-after-finished-controller,serviceaccount-token-controller
            - --kubeconfig=/etc/federation/kubeconfig
            - --service-account-private-key-file=/etc/kubernetes/service-accounts/tls.key
            - --root-ca-file=/etc/federation-client/ca.crt
            # The role of the controller manager itself may not delete all kinds of objects.
            - --use-service-account-credentials
          ports:
            - name: https
              containerPort: 10257
          livenessProbe:
            httpGet:
              path: /healthz
              port: https
              scheme: HTTPS
            periodSeconds: 10
            timeoutSeconds: 15
            failureThreshold: 8
          resources:
            requests:
              cpu: 20m
              memory: 64Mi
              ephemeral-storage: 64Mi
            limits:
              memory: 512Mi
              ephemeral-storage: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: kubeconfig
              mountPath: /etc/federation
              readOnly: true
            - name: client
              mountPath: /etc/federation-client
              readOnly: true
            - name: service-accounts
              mountPath: /etc/kubernetes/service-accounts
              readOnly: true
      volumes:
        - name: kubeconfig
          configMap:
            name: federation-kubeconfig
        - name: client
          secret:
            secretName: kube-controller-manager
            defaultMode: 0440
        - name: service-accounts
          secret:
            secretName: service-accounts
            defaultMode: 0440
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kube-controller-manager
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: kube-controller-manager
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kube-controller-manager
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: kube-controller-manager
  policyTypes: [Ingress]
