{{- $ports := include "quorate.ports" . | fromYamlArray -}}
# Gives each pod its name. The founders must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - { name: peer, port: 7500, targetPort: peer }
---
# Sends clients to the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list . "-client") | nindent 2 }}
spec:
  selector:
    {{- include "quorate.selector" . | nindent 4 }}
  ports:
    {{- range $ports }}
    - { name: {{ .name }}, port: {{ .port }}, targetPort: {{ .name }} }
    {{- end }}
---
# For clients of keyspaces that work without a majority. A pod that is cut off serves them even if it is not ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "quorate.metadata" (list . "-all") | nindent 2 }}
spec:
  publishNotReadyAddresses: true
  selector:
    {{- include "quorate.selector" . | nindent 4 }}
  ports:
    - { name: http, port: 7400, targetPort: http }
{{- if not .Values.insecure }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "quorate.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "quorate.selector" . | nindent 14 }}
    - ports:
        {{- range $ports }}
        - port: {{ .port }}
        {{- end }}
      {{- with .Values.networkPolicy.clients }}
      from:
        - podSelector:
            matchLabels:
              {{- include "quorate.jobSelector" $ | nindent 14 }}
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
