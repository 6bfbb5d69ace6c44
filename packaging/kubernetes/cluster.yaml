apiVersion: v1
kind: Namespace
metadata:
  name: accordd
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
# Gives each pod its DNS name.
apiVersion: v1
kind: Service
metadata:
  name: nodes
spec:
  clusterIP: None
  # A node becomes ready only after its peers have found it.
  publishNotReadyAddresses: true
  selector: { app.kubernetes.io/name: accordd }
  ports:
    - { name: peers, port: 7000 }
    - { name: metrics, port: 10042 }
---
# The contact point of drivers: the addresses of the ready pods. A driver would count a virtual address as a further node.
apiVersion: v1
kind: Service
metadata:
  name: cql
spec:
  clusterIP: None
  selector: { app.kubernetes.io/name: accordd }
  ports:
    - { name: cql, port: 9042 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: accordd
spec:
  # Three replicas tolerate one that is down.
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: accordd }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: accordd
spec:
  serviceName: nodes
  # This number does not change the cluster's members; `accordd node` does.
  replicas: 3
  # A pod's ordinal is its node id.
  ordinals: { start: 1 }
  # No node becomes ready alone.
  podManagementPolicy: Parallel
  # DNS caches and drivers must learn a pod's new address before the next pod goes.
  minReadySeconds: 45
  selector:
    matchLabels: { app.kubernetes.io/name: accordd }
  template:
    metadata:
      labels: { app.kubernetes.io/name: accordd }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        fsGroup: 9042
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: accordd }
      containers:
        - name: accordd
          image: accordd
          args: [serve, --config, /etc/accordd/accordd.toml]
          env:
            - name: ACCORDD_NODE
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
          ports:
            - { name: cql, containerPort: 9042 }
            - { name: peers, containerPort: 7000 }
            - { name: metrics, containerPort: 10042 }
          # The port opens after the journal is replayed, for which this allows an hour.
          startupProbe:
            httpGet: { path: /health/live, port: metrics }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: { path: /health/live, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /health/ready, port: metrics }
            periodSeconds: 5
            timeoutSeconds: 5
          # A node takes its number of workers and its memory_max from the limits.
          resources:
            limits: { cpu: "2", memory: 4Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/accordd }
            # Without subPath the file is a link, and its relative paths would start at the link's target.
            - { name: config, mountPath: /etc/accordd/accordd.toml, subPath: accordd.toml, readOnly: true }
            - { name: keys, mountPath: /etc/accordd/keys, readOnly: true }
            # A container sees only its own node's secrets.
            - { name: secrets, mountPath: /etc/accordd/secrets, subPathExpr: $(ACCORDD_NODE), readOnly: true }
      volumes:
        - name: config
          configMap: { name: accordd-config }
        - name: keys
          configMap: { name: accordd-keys }
        - name: secrets
          secret:
            secretName: accordd-secrets
            defaultMode: 288 # 0440
            items:
              - { key: admin.password, path: 1/admin.password }
              - { key: node-1.key, path: 1/node-1.key }
              - { key: node-1.ecdh.key, path: 1/node-1.ecdh.key }
              - { key: node-1.tls.key, path: 1/node-1.tls.key }
              - { key: admin.password, path: 2/admin.password }
              - { key: node-2.key, path: 2/node-2.key }
              - { key: node-2.ecdh.key, path: 2/node-2.ecdh.key }
              - { key: node-2.tls.key, path: 2/node-2.tls.key }
              - { key: admin.password, path: 3/admin.password }
              - { key: node-3.key, path: 3/node-3.key }
              - { key: node-3.ecdh.key, path: 3/node-3.ecdh.key }
              - { key: node-3.tls.key, path: 3/node-3.tls.key }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 50Gi }
