{{- if .Release.IsInstall }}
{{- $job := dict "root" . "user" "operator" "script" (.Files.Get "scripts/setup.sh") }}
{{- if not .Values.insecure }}
  {{- $_ := set $job "volumes" (dict "/etc/quorate-root" (dict "secret" (dict "secretName" .Values.rootPasswordSecret "defaultMode" 0440))) }}
{{- end }}
{{- $invites := gt (int .Values.replicas) (int .Values.founders) }}
{{- if $invites }}
  {{- $_ := set $job "env" (dict "REPLICAS" .Values.replicas "PEER" (print (include "quorate.host" .) ":7500")) }}
{{- end }}
{{- $pod := include "quorate.jobPod" $job -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- if $invites }}
  # With --wait, a hook would run only after the pods that it must invite are ready. A changed Job needs a new name.
  {{- include "quorate.metadata" (list . (print "-setup-" (sha256sum $pod | trunc 8))) | nindent 2 }}
  {{- else }}
  {{- include "quorate.metadata" (list . "-setup") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
  {{- end }}
spec:
  backoffLimit: 3
  template:
    {{- $pod | nindent 4 }}
{{- end }}
