# kubectl create secret generic alonce --from-literal=ALONCE_SECRET=$(openssl rand -hex 32)
# kubectl exec alonce-0 -- alonce status
# It needs three nodes. Applications take raft://:SECRET@ and the three addresses of ALONCE_MEMBERS.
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
  # A new pod has a new IP address. Caches of DNS must forget the old one before the next pod goes.
  minReadySeconds: 30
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
          image: alonce:0.1.0 # build the Dockerfile beside this file, push it, and name your registry here
          args: [serve, --data, /var/lib/alonce]
          env:
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            # Clients are told these addresses, also those in other namespaces.
            - name: ALONCE_MEMBERS
              value: alonce-0.alonce.$(NAMESPACE).svc:7420,alonce-1.alonce.$(NAMESPACE).svc:7420,alonce-2.alonce.$(NAMESPACE).svc:7420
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
