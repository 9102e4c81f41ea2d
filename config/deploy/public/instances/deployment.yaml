apiVersion: apps/v1
kind: Deployment
metadata:
  name: signpost
  labels:
    app.kubernetes.io/name: signpost
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: signpost
  strategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  template:
    metadata:
      labels:
        app.kubernetes.io/name: signpost
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8055"
    spec:
      # This account may read its own cluster and write its votes there.
      serviceAccountName: signpost-pod
      # At least 15 s more than limits.lameDuck in the configuration.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      # The failure of one node or availability zone stops at most one instance.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: signpost
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: signpost
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: signpost
      containers:
        - name: signpost
          # `images` in kustomization.yaml replaces this image.
          image: signpost:0.1.0
          args: [serve, --config, /etc/signpost/signpost.yaml, --log-format, json]
          env:
            # The name identifies the instance among the voters of this cluster. The UID makes Kubernetes
            # delete its votes together with the Pod.
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_UID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.uid
          ports:
            - name: dns-udp
              containerPort: 8053
              protocol: UDP
            - name: dns-tcp
              containerPort: 8053
              protocol: TCP
            - name: admin
              containerPort: 8055
              protocol: TCP
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 2
            failureThreshold: 1
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 10
            failureThreshold: 6
          # benches/RESULTS.md contains measurements of CPU and memory. A CPU limit would throttle bursts of
          # queries.
          resources:
            requests:
              cpu: 250m
              memory: 128Mi
              ephemeral-storage: 64Mi
            limits:
              memory: 512Mi
              # Needed for snapshots and logs.
              ephemeral-storage: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: config
              mountPath: /etc/signpost
              readOnly: true
            - name: kubeconfigs
              mountPath: /etc/signpost-kubeconfigs
              readOnly: true
            - name: state
              mountPath: /var/lib/signpost
      volumes:
        # A Secret, because the accounts for votes and directives may change the ConfigMaps of this namespace.
        - name: config
          secret:
            secretName: signpost-config
            defaultMode: 0440
        # Kubeconfigs of the other clusters, with one key for each (`signpost kubeconfig`).
        - name: kubeconfigs
          secret:
            secretName: signpost-kubeconfigs
            defaultMode: 0440
            optional: true
        # Snapshots survive a restart of the container, but not of the Pod. For that, use a StatefulSet with a
        # PersistentVolumeClaim.
        - name: state
          emptyDir:
            sizeLimit: 1Gi
