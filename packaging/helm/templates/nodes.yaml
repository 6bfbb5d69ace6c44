{{- $ids := include "accordd.ids" . | splitList " " }}
{{- $labels := include "accordd.labels" (list . "node") }}
{{- /* Kubernetes would delete surplus pods all at once. The node of such a pod exits when it has left the cluster. */}}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- $id := dig "metadata" "labels" "apps.kubernetes.io/pod-index" "" . }}
{{- if and (eq .metadata.name (printf "%s-%s" $.Release.Name $id)) (not (has $id $ids)) }}
{{- range .status.containerStatuses }}
{{- if hasKey .state "running" }}
{{- fail (printf "these values would delete the running node %s; run `accordd node remove %s` first" $id $id) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- $keys := (lookup "v1" "Secret" .Release.Namespace (.Values.keysSecret | default "none")).data }}
{{- range $ids }}
{{- if and $keys (not (hasKey $keys (printf "node-%s.key" .))) }}
{{- fail (printf "node %s has no keys; run the chart's script `prepare` again" .) }}
{{- end }}
{{- end }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
spec:
  # Three replicas tolerate one that is down.
  maxUnavailable: 1
  selector:
    matchLabels: {{ $labels }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ int .Values.nodes }}
  # A pod's ordinal is its node id.
  ordinals: { start: {{ int .Values.firstNode }} }
  # No node becomes ready alone.
  podManagementPolicy: Parallel
  # A RollingUpdate would delete a pod while another is down. The chart's controller replaces the pods.
  updateStrategy: { type: OnDelete }
  minReadySeconds: {{ int .Values.minReadySeconds }}
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 120
      {{- if .Values.oneNodePerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ $labels }}
      {{- end }}
      containers:
        - name: accordd
          args: [serve, --config, /etc/accordd/accordd.toml, --rebuild-if-lost]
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
          resources: {{ toJson .Values.resources }}
          {{- include "accordd.container" . | nindent 10 }}
            # A container sees only its own node's secrets.
            - { name: secrets, mountPath: /etc/accordd/secrets, subPathExpr: $(ACCORDD_NODE), readOnly: true }
            - { name: data, mountPath: /var/lib/accordd }
      {{- include "accordd.pod" . | nindent 6 }}
        - name: secrets
          secret:
            secretName: {{ .Values.keysSecret }}
            defaultMode: 288 # 0440
            items:
              {{- range $ids }}
              - { key: admin.password, path: {{ . }}/admin.password }
              - { key: node-{{ . }}.key, path: {{ . }}/node-{{ . }}.key }
              - { key: node-{{ . }}.ecdh.key, path: {{ . }}/node-{{ . }}.ecdh.key }
              - { key: node-{{ . }}.tls.key, path: {{ . }}/node-{{ . }}.tls.key }
              {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
