{{- $ids := include "accordd.ids" . | splitList " " }}
{{- $labels := include "accordd.labels" (list . "node") }}
{{- /* The rule of policy.yaml. Only `helm upgrade` runs this copy, which refuses before it changes any object. */}}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- $id := dig "metadata" "labels" "apps.kubernetes.io/pod-index" "" . }}
{{- $hasLeft := contains (printf "node %s was removed from the cluster" $id) (toJson .status) }}
{{- $hasLeft = or $hasLeft (eq (dig "metadata" "annotations" "accordd/removed" "" .) "true") }}
{{- if and (eq .metadata.name (printf "%s-%s" $.Release.Name $id)) (not (or (has $id $ids) $hasLeft .metadata.deletionTimestamp)) }}
{{- fail (printf "these values would delete the pod of node %s; run `accordd node remove %s` first, and wait until the node refuses to start. If a removed node cannot run, annotate its pod with accordd/removed=true" $id $id) }}
{{- end }}
{{- end }}
{{- $zones := list }}
{{- range .Values.zones }}{{ $zones = append $zones .name }}{{ end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $before := dig "metadata" "annotations" "accordd/zones" "" . }}
{{- if ne $before (join "," $zones) }}
{{- fail (printf "zones cannot change, because a node keeps its rack; this cluster has [%s]" $before) }}
{{- end }}
{{- if ne (dig "metadata" "annotations" "accordd/storage-size" $.Values.storage.size .) $.Values.storage.size }}
{{- fail "a StatefulSet cannot change storage.size; follow \"Growing the volumes\" in docs/operate/kubernetes.md" }}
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
  annotations:
    accordd/storage-size: {{ quote .Values.storage.size }}
    {{- with $zones }}
    accordd/zones: {{ join "," . | quote }}
    {{- end }}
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
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{ $labels }}
      containers:
        - name: accordd
          args: [serve, --config, /etc/accordd/{{ if .Values.reload }}live/{{ end }}accordd.toml, --rebuild-if-lost]
          # policy.yaml recognises a removed node by the end of its log.
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: ACCORDD_NODE
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" }
            {{- if .Values.reload }}
            - { name: ACCORDD_WATCH_CONFIG, value: "true" }
            {{- end }}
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
            {{- if .Values.reload }}
            # The kubelet does not update a file that is mounted with subPath.
            - { name: config, mountPath: /etc/accordd/live, readOnly: true }
            {{- end }}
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
