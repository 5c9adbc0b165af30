{{/* The values that no upgrade may change. A value that release 0.6.0 lacks must be empty by default. */}}
{{- define "quorate.fixed" -}}
clusterId: {{ .Values.clusterId | quote }}
founders: {{ .Values.founders | quote }}
insecure: {{ .Values.insecure | default false | quote }}
storage.size: {{ .Values.storage.size | quote }}
storage.class: {{ .Values.storage.class | quote }}
storage.labels: {{ with .Values.storage.labels }}{{ toJson . | quote }}{{ else }}""{{ end }}
storage.annotations: {{ with .Values.storage.annotations }}{{ toJson . | quote }}{{ else }}""{{ end }}
standby.firstNode: {{ (.Values.standby).firstNode | default "" | quote }}
{{- end }}

{{/* The nodes' quorate.toml. It does not depend on `replicas`, so a new size restarts no pod. */}}
{{- define "quorate.configuration" -}}
{{- $host := include "quorate.host" . }}
{{- $secure := not .Values.insecure }}
{{- $any := ternary "[::]" "0.0.0.0" (default false .Values.ipv6) }}
{{- $tls := dict "certificate" "/etc/quorate/server.pem" "key" "/etc/quorate/server.key" }}
{{- $discovery := dict "founders" .Values.founders "peer" (print $host ":7500") "http" (print $host ":7400") "zone_variable" "POD_ZONE" }}
{{- $all := dict "cluster" .Values.clusterId "node" "hostname" "data_dir" "/var/lib/quorate/data" "http" (print $any ":7400") "peer_listen" (print $any ":7500") "discovery" $discovery }}
{{- $_ := set $all "tls" (dict "authority" "/etc/quorate/ca.pem" "certificate" "/etc/quorate/node-{node}.pem" "key" "/etc/quorate/node-{node}.key") }}
{{- $pods := list }}
{{- range include "quorate.nodes" (list . .Values.maxNodes) | fromJsonArray }}{{ $pods = append $pods (printf "%s-%s" (include "quorate.name" $) .) }}{{ end }}
{{- $_ = set $all "allowed_hosts" (include "quorate.clientHosts" (list . $pods) | splitList " ") }}
{{- if not $secure }}
  {{- $_ = set $all "allow_anonymous" true }}
  {{- $_ = set $all "allow_plaintext" true }}
{{- else }}
  {{- $_ = set $all "root_password_file" "/etc/quorate/root.password" }}
  {{- $_ = set $all "http_tls" (merge (dict "client_authority" "/etc/quorate/users-ca.pem" "client_certificates" "optional") $tls) }}
{{- end }}
{{- if .Values.apis.etcd }}
  {{- $_ = set $all "etcd" (print $any ":2379") }}
  {{- $_ = set $discovery "etcd" (print $host ":2379") }}
  {{- if $secure }}{{ $_ = set $all "etcd_tls" (deepCopy $tls) }}{{ end }}
{{- end }}
{{- if .Values.apis.redis }}
  {{- $_ = set $all "redis" (dict "listen" (print $any ":6379") "cluster_listen" (print $any ":6380") "login_required" $secure) }}
  {{- if $secure }}{{ $_ = set $all.redis "tls" (deepCopy $tls) }}{{ end }}
{{- end }}
{{- if .Values.apis.kafka }}
  {{- $_ = set $all "kafka" (dict "listen" (print $any ":9092") "sasl" $secure "allow_anonymous" (not $secure)) }}
  {{- $_ = set $discovery "kafka" (print $host ":9092") }}
  {{- if $secure }}{{ $_ = set $all.kafka "tls" (deepCopy $tls) }}{{ end }}
{{- end }}
{{- with .Values.serviceAccounts.issuer }}
  {{- $files := "/var/run/secrets/kubernetes.io/serviceaccount" }}
  {{- $_ = set $all "kubernetes_keys" (dict "issuer" . "url" "https://kubernetes.default.svc/openid/v1/jwks" "authority" (print $files "/ca.crt") "token_file" (print $files "/token")) }}
{{- end }}
{{- include "quorate.table" (list "" $all (default dict .Values.settings)) | trim }}
{{- with (.Values.standby).primaryHost }}
{{- range $node := until (int $.Values.founders) }}
{{- $founder := replace "{node}" (toString $node) $.Values.standby.primaryHost }}

[[members]]
node = {{ $node }}
{{- range $api, $template := pick $discovery "peer" "http" "etcd" "kafka" }}
{{ $api }} = {{ replace $host $founder $template | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/*
A table as TOML. Arguments: the prefix of its name, the chart's keys, and the user's keys. Helm reads all numbers as
floats, which only JSON prints as whole numbers.
*/}}
{{- define "quorate.table" -}}
{{- $prefix := index . 0 }}{{ $own := index . 1 }}{{ $added := index . 2 }}
{{- $tables := list }}
{{- range $key := keys $own $added | uniq | sortAlpha }}
  {{- $values := pluck $key $own $added }}
  {{- if and (kindIs "map" (first $values)) (kindIs "map" (last $values)) }}
    {{- $tables = append $tables $key }}
  {{- else if gt (len $values) 1 }}
    {{- fail (printf "settings.%s%s is set by the chart; remove it, and see values.yaml" $prefix $key) }}
  {{- else }}
{{ $key }} = {{ first $values | toJson }}
  {{- end }}
{{- end }}
{{- range $tables }}

[{{ $prefix }}{{ . }}]
{{- include "quorate.table" (list (print $prefix . ".") (get $own . | default dict) (get $added . | default dict)) }}
{{- end }}
{{- end }}

{{/* The files that the configuration names, as sources of a projected volume. Arguments: the root, and `optional`. */}}
{{- define "quorate.secretFiles" -}}
{{- $root := first . }}{{ $optional := last . }}{{ $name := include "quorate.name" $root }}
{{- range include "quorate.nodes" (list $root $root.Values.maxNodes) | fromJsonArray }}
- secret:
    name: {{ $name }}-node-{{ . }}
    optional: {{ $optional }}
    items:
      - { key: tls.crt, path: node-{{ . }}.pem }
      - { key: tls.key, path: node-{{ . }}.key }
      {{- if eq . (include "quorate.firstNode" $root) }}
      - { key: ca.crt, path: ca.pem }
      {{- end }}
{{- end }}
{{- if not $root.Values.insecure }}
- secret:
    name: {{ $name }}-server
    optional: {{ $optional }}
    items:
      - { key: tls.crt, path: server.pem }
      - { key: tls.key, path: server.key }
      - { key: ca.crt, path: server-ca.pem }
- secret:
    name: {{ $name }}-user-operator
    optional: {{ $optional }}
    items: [{ key: ca.crt, path: users-ca.pem }]
- secret:
    name: {{ $root.Values.rootPasswordSecret | quote }}
    optional: {{ $optional }}
    items: [{ key: password, path: root.password }]
{{- end }}
{{- end }}
