{{- include "signpost.prepare" . -}}
{{- if not .Values.chart.servicesOnly -}}
{{- $publishes := eq .Values.chart.mode "publish" -}}
{{- $config := include "signpost.config" . | fromYaml -}}
{{- $limits := pick $config.limits "tcpConnections" "tcpConnectionsPerClient" -}}
{{- $destination := ternary (list ($config.publish).cluster $config.namespace) list $publishes -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "signpost.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "signpost.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.chart.replicas }}
  selector:
    matchLabels:
      {{- include "signpost.selector" . | nindent 6 }}
  strategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  template:
    metadata:
      labels:
        {{- merge (include "signpost.selector" . | fromYaml) .Values.chart.podLabels | toYaml | nindent 8 }}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8055"
        # Replaces the Pods after a change of the few keys that need a restart.
        checksum/config: {{ list $limits $destination | toJson | sha256sum }}
        {{- with .Values.chart.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- if $publishes }}
      serviceAccountName: signpost-publish
      {{- else }}
      # This account may read its own cluster and write its votes there.
      serviceAccountName: signpost-pod
      {{- end }}
      terminationGracePeriodSeconds: {{ .Values.chart.terminationGracePeriodSeconds }}
      {{- with .Values.chart.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.chart.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- with .Values.chart.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.chart.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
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
              {{- include "signpost.selector" . | nindent 14 }}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "signpost.selector" . | nindent 14 }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "signpost.selector" . | nindent 20 }}
      {{- with .Values.chart.initContainers }}
      initContainers:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: signpost
          image: {{ include "signpost.image" . | quote }}
          {{- with .Values.chart.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          args:
            - {{ ternary "publish" "serve" $publishes }}
            - --watch
            - --log-format
            - json
            {{- with .Values.chart.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            - name: SIGNPOST_CONFIG
              value: /etc/signpost/signpost.yaml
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
            {{- with .Values.chart.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            {{- if not $publishes }}
            - name: dns-udp
              containerPort: 8053
              protocol: UDP
            - name: dns-tcp
              containerPort: 8053
              protocol: TCP
            {{- if include "signpost.isPublic" . }}
            - name: public-udp
              containerPort: 8153
              protocol: UDP
            - name: public-tcp
              containerPort: 8153
              protocol: TCP
            {{- end }}
            {{- if .Values.acme }}
            - name: acme-udp
              containerPort: 8054
              protocol: UDP
            - name: acme-tcp
              containerPort: 8054
              protocol: TCP
            {{- end }}
            {{- end }}
            {{- if include "signpost.servesPeers" . }}
            - name: peer
              containerPort: 8057
              protocol: TCP
            {{- end }}
            - name: admin
              containerPort: 8055
              protocol: TCP
            {{- range .Values.chart.tls.transports }}
            - name: dns-{{ . }}
              containerPort: {{ ternary 8443 8853 (eq . "https") }}
              protocol: {{ ternary "UDP" "TCP" (eq . "quic") }}
            {{- end }}
          # The admin port opens after the location databases are downloaded and read.
          startupProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 2
            failureThreshold: 450
          # Kubernetes takes a terminating Pod out of the Services by itself. While the probe succeeds, kube-proxy still
          # uses the Pod on a node that has no other, until the load balancer has noticed.
          readinessProbe:
            httpGet:
              path: /readyz?whileStopping
              port: admin
            periodSeconds: 2
            failureThreshold: 1
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 10
            failureThreshold: 6
          resources:
            {{- toYaml .Values.chart.resources | nindent 12 }}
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
            - name: keys
              mountPath: /etc/signpost-keys
              readOnly: true
            {{- if include "signpost.peerRole" . }}
            - name: peer-key
              mountPath: /etc/signpost-peer
              readOnly: true
            {{- end }}
            - name: state
              mountPath: /var/lib/signpost
            {{- if .Values.chart.tls.transports }}
            - name: tls
              mountPath: /etc/signpost-tls
              readOnly: true
            {{- end }}
            {{- with .Values.chart.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          secret:
            secretName: signpost-config{{ include "signpost.suffix" . }}
            defaultMode: 288 # 0440
        - name: kubeconfigs
          secret:
            secretName: {{ .Values.chart.kubeconfigsSecret }}
            defaultMode: 288 # 0440
            optional: true
        - name: keys
          secret:
            secretName: {{ .Values.chart.keysSecret }}
            defaultMode: 288 # 0440
            optional: true
        {{- if include "signpost.peerRole" . }}
        - name: peer-key
          secret:
            secretName: {{ .Values.chart.peer.secret }}
            defaultMode: 288 # 0440
        {{- end }}
        # Snapshots survive a restart of the container. A new Pod copies those of a running one.
        - name: state
          emptyDir:
            sizeLimit: {{ .Values.chart.stateSize }}
        {{- if .Values.chart.tls.transports }}
        - name: tls
          secret:
            secretName: {{ .Values.chart.tls.secret }}
            defaultMode: 288 # 0440
        {{- end }}
        {{- with .Values.chart.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
