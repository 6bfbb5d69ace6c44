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
{{- end }}
