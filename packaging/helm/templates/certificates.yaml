{{- /* A node's certificate gives everything, and a user's gives its grants, so no shared issuer may sign them. */}}
{{- define "quorate.certificate" }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "quorate.metadata" . | nindent 2 }}
spec:
  secretName: {{ (first .).Release.Name }}{{ last . }}
  privateKey: { algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Always }
  # The renewal precedes the nodes' warning about the last 30 days.
  duration: 2160h0m0s
  renewBefore: 1080h0m0s
{{- end }}
{{- if .Values.certManager.enabled }}
{{- $name := .Release.Name -}}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "quorate.metadata" (list . "-self-signed") | nindent 2 }}
spec:
  selfSigned: {}
{{- range ternary (list "-nodes-ca" "-api-ca") (list "-nodes-ca") (not .Values.insecure) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "quorate.metadata" (list $ .) | nindent 2 }}
  annotations: { helm.sh/resource-policy: keep }
spec:
  isCA: true
  commonName: {{ $name }}{{ . }}
  secretName: {{ $name }}{{ . }}
  # cert-manager reissues no certificate after an authority's key has changed.
  privateKey: { algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Never }
  duration: 87600h0m0s
  issuerRef: { name: {{ $name }}-self-signed }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "quorate.metadata" (list $ .) | nindent 2 }}
spec:
  ca: { secretName: {{ $name }}{{ . }} }
{{- end }}
{{- range until (int .Values.maxNodes) }}
{{- include "quorate.certificate" (list $ (printf "-node-%d" .)) }}
  commonName: node-{{ . }}
  dnsNames: [node-{{ . }}.{{ $.Values.clusterId }}.quorate.internal]
  usages: [digital signature, server auth, client auth]
  issuerRef: { name: {{ $name }}-nodes-ca }
{{- end }}
{{- if not .Values.insecure }}
{{- include "quorate.certificate" (list . "-server") }}
  commonName: {{ $name }}-client
  dnsNames: {{ include "quorate.clientHosts" (list . (list "*")) | splitList " " | toJson }}
  usages: [digital signature, server auth]
  issuerRef: {{ .Values.certManager.serverIssuer | default (dict "name" (print $name "-api-ca")) | toJson }}
{{- range list "operator" "backup" "monitor" "test" }}
{{- include "quorate.certificate" (list $ (print "-user-" .)) }}
  commonName: helm-{{ . }}
  usages: [digital signature, client auth]
  issuerRef: { name: {{ $name }}-api-ca }
{{- end }}
{{- end }}
{{- end }}
