# Allows only the cluster's own pods to connect to its TaskManagers and to the JobManager's RPC
# port. The web UI and REST API (port 8081, which requires the cluster token) stay open. CLI
# commands need no open port.
# Replace my-cluster with your kubernetes.cluster-id.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: my-cluster
spec:
  podSelector:
    matchLabels: {app: my-cluster}
  policyTypes: [Ingress]
  ingress:
  - from:
    - podSelector:
        matchLabels: {app: my-cluster}
  - ports:
    - port: 8081
