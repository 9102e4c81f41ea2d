apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: signpost
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: signpost
