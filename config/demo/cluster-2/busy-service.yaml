# 57 % of the requested CPU at a target of 50 % is the load 1.15, so this cluster has no room.
# Change `averageUtilization` in the last line while the demo runs, and watch the clients move.
apiVersion: v1
kind: Service
metadata: {name: busy-service, namespace: my-namespace}
spec:
  type: LoadBalancer
  clusterIP: 10.8.14.70
  selector: {run: busy-service}
  ports: [{name: http, port: 80, protocol: TCP}]
status:
  loadBalancer:
    ingress: [{ip: 104.197.200.2}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: busy-service-1
  namespace: my-namespace
  labels: {kubernetes.io/service-name: busy-service}
addressType: IPv4
endpoints:
  - {addresses: [10.248.5.1], conditions: {ready: true}}
  - {addresses: [10.248.5.2], conditions: {ready: true}}
ports: [{name: http, port: 80, protocol: TCP}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: busy-service, namespace: my-namespace}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: busy-service}
  minReplicas: 2
  maxReplicas: 2
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: 50}
status:
  currentReplicas: 2
  desiredReplicas: 2
  conditions: [{type: ScalingActive, status: "True", reason: ValidMetricFound}]
  currentMetrics:
    - type: Resource
      resource:
        name: cpu
        current: {averageUtilization: 57}
