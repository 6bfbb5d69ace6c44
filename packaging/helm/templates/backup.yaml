{{- if .Values.backup.enabled }}
{{- $backup := .Values.backup }}
{{- if not (or (hasPrefix "s3://" $backup.location) (and $backup.claim (hasPrefix "/backup/" (clean $backup.location)))) }}
{{- fail "backup.location must be s3://BUCKET/PREFIX or, with backup.claim, a directory below /backup" }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-backup
spec:
  # A location has one writer.
  strategy: { type: Recreate }
  selector:
    matchLabels: {{ include "accordd.labels" (list . "backup") }}
  template:
    metadata:
      labels: {{ include "accordd.labels" (list . "backup") }}
    spec:
      automountServiceAccountToken: false
      containers:
        - name: backup
          args:
            - backup
            - continuous
            - {{ quote $backup.location }}
            - --config=/etc/accordd/accordd.toml
            - --period={{ $backup.period }}
            - --full-period={{ $backup.fullPeriod }}
            {{- include "accordd.login" . | nindent 12 }}
            {{- range $backup.extraArgs }}
            - {{ quote . }}
            {{- end }}
          {{- with $backup.credentialsSecret }}
          envFrom:
            - secretRef: { name: {{ . }} }
          {{- end }}
          resources: {{ toJson $backup.resources }}
          {{- include "accordd.container" . | nindent 10 }}
            - { name: password, mountPath: /etc/accordd/secrets, readOnly: true }
            {{- if $backup.claim }}
            - { name: backup, mountPath: /backup }
            {{- end }}
      {{- include "accordd.pod" . | nindent 6 }}
        {{- include "accordd.passwordVolume" . | nindent 8 }}
        {{- with $backup.claim }}
        - name: backup
          persistentVolumeClaim: { claimName: {{ . }} }
        {{- end }}
{{- if $backup.keep }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-prune
spec:
  schedule: {{ $backup.pruneSchedule | default "17 3 * * *" | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        metadata:
          labels: {{ include "accordd.labels" (list . "prune") }}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          {{- if $backup.claim }}
          # A ReadWriteOnce volume is attached to one machine.
          affinity:
            podAffinity:
              requiredDuringSchedulingIgnoredDuringExecution:
                - topologyKey: kubernetes.io/hostname
                  labelSelector:
                    matchLabels: {{ include "accordd.labels" (list . "backup") }}
          {{- end }}
          containers:
            - name: prune
              args:
                - backup
                - prune
                - {{ quote $backup.location }}
                - --keep={{ $backup.keep }}
                {{- if has "--instance-credentials" $backup.extraArgs }}
                - --instance-credentials
                {{- end }}
              {{- with $backup.credentialsSecret }}
              envFrom:
                - secretRef: { name: {{ . }} }
              {{- end }}
              resources: {{ toJson $backup.resources }}
              {{- include "accordd.container" . | nindent 14 }}
                {{- if $backup.claim }}
                - { name: backup, mountPath: /backup }
                {{- end }}
          {{- include "accordd.pod" . | nindent 10 }}
            {{- with $backup.claim }}
            - name: backup
              persistentVolumeClaim: { claimName: {{ . }} }
            {{- end }}
{{- end }}
{{- end }}
