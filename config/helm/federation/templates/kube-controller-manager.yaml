# Deletes the objects in deleted namespaces, fills the roles admin, edit and view, deletes expired Jobs, and fills the
# token Secrets of accounts, such as that of Argo CD. No other controller may run: the garbage collector would remove
# finalizers that `signpost federate` must see first.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: kube-controller-manager
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: kube-controller-manager
    {{- include "federation.labels" . | nindent 4 }}
spec:
  replicas: {{ if .Values.parts }}1{{ else }}{{ .Values.controllerManager.replicas }}{{ end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: kube-controller-manager
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kube-controller-manager
    spec:
      automountServiceAccountToken: false
      {{- include "federation.scheduling" . | nindent 6 }}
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
          image: {{ .Values.controllerManager.image | quote }}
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
            {{- toYaml .Values.controllerManager.resources | nindent 12 }}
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
            defaultMode: 288 # octal 0440
        - name: service-accounts
          secret:
            secretName: service-accounts
            defaultMode: 288 # octal 0440
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kube-controller-manager
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "federation.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: kube-controller-manager
{{- if .Values.networkPolicy.create }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kube-controller-manager
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "federation.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: kube-controller-manager
  policyTypes: [Ingress]
{{- end }}
