{{/* The settings of every pod. They meet the security standard `restricted`. */}}
{{- define "quorate.pod" -}}
# Kubernetes would otherwise set variables that begin with QUORATE_.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 7400
  runAsGroup: 7400
  fsGroup: 7400
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "priorityClassName" "tolerations" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "quorate.container" -}}
image: {{ .Values.image | quote }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/*
The template of a pod that runs a script as a client. Arguments, by name:
  root, script
  user         the suffix of the user `helm-…`, whose certificate the pod gets
  nodes        the number of endpoints; by default the founders, which exist at every size
  env, secret  variables, and a Secret with further variables
  volumes      each volume's source, by its path
  optional     whether the pod starts without its certificate
*/}}
{{- define "quorate.jobPod" -}}
{{- $values := .root.Values }}{{ $name := .root.Release.Name }}
{{- $url := printf "%s://%s:7400" (ternary "https" "http" (not $values.insecure)) (include "quorate.host" .root) }}
{{- $endpoints := list }}
{{- range until (int (default $values.founders .nodes)) }}{{ $endpoints = append $endpoints (replace "{node}" (toString .) $url) }}{{ end -}}
metadata:
  labels:
    {{- include "quorate.jobSelector" .root | nindent 4 }}
  annotations: {{ default dict $values.podAnnotations | toJson }}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  # The nodes' configuration can be checked only on a host whose name ends in a number.
  hostname: job-0
  {{- include "quorate.pod" .root | nindent 2 }}
  containers:
    - name: quorate
      {{- include "quorate.container" .root | nindent 6 }}
      command:
        - sh
        - -c
        - |
          {{- trim .script | nindent 10 }}
      terminationMessagePolicy: FallbackToLogsOnError
      resources: {{ toJson $values.jobResources }}
      env:
        - { name: QUORATE_ENDPOINTS, value: {{ join "," $endpoints | quote }} }
        {{- if not $values.insecure }}
        - { name: QUORATE_TLS_CA, value: /etc/quorate-user/ca.pem }
        - { name: QUORATE_TLS_CERT, value: /etc/quorate-user/user.pem }
        - { name: QUORATE_TLS_KEY, value: /etc/quorate-user/user.key }
        {{- end }}
        {{- range $key, $value := .env }}
        - { name: {{ $key }}, value: {{ quote $value }} }
        {{- end }}
      {{- with .secret }}
      envFrom: [{ secretRef: { name: {{ quote . }} } }]
      {{- end }}
      volumeMounts:
        - { name: scratch, mountPath: /tmp }
        {{- if not $values.insecure }}
        - { name: user, mountPath: /etc/quorate-user }
        {{- end }}
        {{- range $path, $_ := .volumes }}
        - { name: {{ base $path }}, mountPath: {{ $path }} }
        {{- end }}
  volumes:
    - { name: scratch, emptyDir: {} }
    {{- if not $values.insecure }}
    - name: user
      projected:
        defaultMode: 0440
        sources:
          - secret:
              name: {{ $name }}-server
              optional: {{ default false .optional }}
              items: [{ key: ca.crt, path: ca.pem }]
          - secret:
              name: {{ $name }}-user-{{ .user }}
              optional: {{ default false .optional }}
              items: [{ key: tls.crt, path: user.pem }, { key: tls.key, path: user.key }]
    {{- end }}
    {{- range $path, $source := .volumes }}
    - name: {{ base $path }}
      {{- toYaml $source | nindent 6 }}
    {{- end }}
{{- end }}

{{/* A CronJob. Arguments: those of `quorate.jobPod`, with `suffix`, `schedule` and `retries`. */}}
{{- define "quorate.cronJob" -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "quorate.metadata" (list .root .suffix) | nindent 2 }}
spec:
  schedule: {{ quote .schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: {{ .retries }}
      # A Job that hangs would prevent all later Jobs.
      activeDeadlineSeconds: 72000
      template:
        {{- include "quorate.jobPod" . | nindent 8 }}
{{- end }}
