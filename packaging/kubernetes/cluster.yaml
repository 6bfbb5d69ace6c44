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
# ./prepare adds the replicas, their ordinals and the items of the Secret. A pod's ordinal is its node id.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: accordd
spec:
  serviceName: nodes
  # No node becomes ready alone.
  podManagementPolicy: Parallel
  # A RollingUpdate would delete a pod while another is down, so controller.yaml replaces the pods.
  # The null removes the default that an earlier version of this StatefulSet has, with which OnDelete is refused.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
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
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app.kubernetes.io/name: accordd }
      containers:
        - name: accordd
          image: accordd
          args: [serve, --config, /etc/accordd/accordd.toml, --rebuild-if-lost]
          # policy.yaml recognises a removed node by the end of its log.
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: ACCORDD_NODE
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
          ports:
            - { name: cql, containerPort: 9042 }
            - { name: peers, containerPort: 7000 }
            - { name: metrics, containerPort: 10042 }
          # A replay or a rebuild may take hours, so this allows a week. The liveness probe must not start before a
          # node is ready, because one with a lost volume opens this port briefly before its rebuild.
          startupProbe:
            httpGet: { path: /health/ready, port: metrics }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120960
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
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 50Gi }
