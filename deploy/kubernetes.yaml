# kubectl create secret generic alonce --from-literal=ALONCE_SECRET=$(openssl rand -hex 32)
apiVersion: v1
kind: Service
metadata:
  name: alonce
spec:
  clusterIP: None
  # Members must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: { app: alonce }
  ports: [{ name: alonce, port: 7420 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: alonce
spec:
  serviceName: alonce
  replicas: 3
  # The first start waits for all three.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: alonce }
  template:
    metadata:
      labels: { app: alonce }
    spec:
      securityContext: { runAsUser: 1000, runAsNonRoot: true, fsGroup: 1000 }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: alonce }
      containers:
        - name: alonce
          image: alonce:0.1.0 # built from the Dockerfile beside this file
          args: [serve, --data, /var/lib/alonce, --members, "alonce-0.alonce:7420,alonce-1.alonce:7420,alonce-2.alonce:7420"]
          envFrom: [{ secretRef: { name: alonce } }]
          ports: [{ containerPort: 7420 }]
          volumeMounts: [{ name: records, mountPath: /var/lib/alonce }]
          resources:
            requests: { cpu: 500m, memory: 512Mi }
          livenessProbe:
            httpGet: { path: /health/live, port: 7420 }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /health/ready, port: 7420 }
            periodSeconds: 2
  volumeClaimTemplates:
    - metadata:
        name: records
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 5Gi }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: alonce
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: alonce }
