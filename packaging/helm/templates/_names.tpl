{{/* The labels that select the nodes. A StatefulSet's selector cannot change, so the plain manifest keeps its own. */}}
{{- define "quorate.selector" -}}
app.kubernetes.io/name: quorate
{{- if not .Values.plainManifest }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}
{{- end }}

{{/* The labels of the Jobs' pods, which no Service selects. */}}
{{- define "quorate.jobSelector" -}}
app.kubernetes.io/name: quorate-job
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* An object's name and namespace. Arguments: the root, and the name's suffix. */}}
{{- define "quorate.metadata" -}}
name: {{ print (first .).Release.Name (last .) | quote }}
namespace: {{ (first .).Release.Namespace | quote }}
{{- end }}

{{/* A node's host name, with {node} for its number. */}}
{{- define "quorate.host" -}}
{{ .Release.Name }}-{node}.{{ .Release.Name }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The names under which clients reach the nodes, separated by spaces. Arguments: the root, and the pods' names. */}}
{{- define "quorate.clientHosts" -}}
{{- $root := first . }}
{{- $name := $root.Release.Name }}
{{- $short := list (print $name "-client") (print $name "-all") }}
{{- $all := concat (list "localhost") $short (default list $root.Values.hosts) }}
{{- range last . }}{{ $short = append $short (print . "." $name) }}{{ end }}
{{- range $short }}
{{- $host := print . "." $root.Release.Namespace }}
{{- $all = concat $all (list $host (print $host ".svc") (print $host ".svc." $root.Values.clusterDomain)) }}
{{- end }}
{{- join " " $all }}
{{- end }}

{{/* The ports of the APIs, as a list. */}}
{{- define "quorate.ports" -}}
- { name: http, port: 7400 }
{{- if .Values.apis.etcd }}
- { name: etcd, port: 2379 }
{{- end }}
{{- if .Values.apis.redis }}
- { name: redis, port: 6379 }
- { name: redis-cluster, port: 6380 }
{{- end }}
{{- if .Values.apis.kafka }}
- { name: kafka, port: 9092 }
{{- end }}
{{- end }}
