{{- define "quorate.nodeContainer" -}}
{{ include "quorate.container" . }}
resources:
  {{- toYaml .Values.resources | nindent 2 }}
env:
  - name: POD_ZONE
    valueFrom:
      fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
  {{- if not .Values.plainManifest }}
  # Nodes would otherwise finalize an upgrade after 24 hours, which ends `helm rollback`.
  - { name: QUORATE_HOLD_UPGRADE, value: "true" }
  {{- end }}
  {{- if not .Values.insecure }}
  # For `kubectl exec`.
  - { name: QUORATE_ENDPOINTS, value: "https://localhost:7400" }
  - { name: QUORATE_TLS_CA, value: /etc/quorate/server-ca.pem }
  {{- end }}
volumeMounts:
  - { name: data, mountPath: /var/lib/quorate }
  - { name: configuration, mountPath: /etc/quorate, readOnly: true }
  - { name: scratch, mountPath: /tmp }
{{- end }}
{{- $scheme := ternary "HTTPS" "HTTP" (not .Values.insecure) -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "quorate.selector" . | nindent 6 }}
{{- if .Values.serviceAccounts.issuer }}
---
# It needs no role: every service account may read the issuer's keys.
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
spec:
  serviceName: {{ .Release.Name | quote }}
  replicas: {{ .Values.replicas }}
  # No pod is ready without a majority, so pods cannot start one after the other.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  selector:
    matchLabels:
      {{- include "quorate.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "quorate.selector" . | nindent 8 }}
      {{- if not .Values.plainManifest }}
      annotations:
        checksum/configuration: {{ include "quorate.configuration" . | sha256sum | quote }}
        kubectl.kubernetes.io/default-container: quorate
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
    spec:
      {{- if .Values.serviceAccounts.issuer }}
      serviceAccountName: {{ .Release.Name | quote }}
      {{- else }}
      automountServiceAccountToken: false
      {{- end }}
      # A node that stops transfers its leaderships first. It stays a member.
      terminationGracePeriodSeconds: 30
      {{- include "quorate.pod" . | nindent 6 }}
      {{- if .Values.separateMachines }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "quorate.selector" . | nindent 18 }}
      {{- end }}
      # A cluster without zones still runs the pods.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "quorate.selector" . | nindent 14 }}
      {{- if not .Values.plainManifest }}
      initContainers:
        - name: check
          args: [server, --config, /etc/quorate/quorate.toml, --check]
          terminationMessagePolicy: FallbackToLogsOnError
          {{- include "quorate.nodeContainer" . | nindent 10 }}
      {{- end }}
      containers:
        - name: quorate
          {{- include "quorate.nodeContainer" . | nindent 10 }}
          ports:
            - { name: http, containerPort: 7400 }
            - { name: peer, containerPort: 7500 }
            {{- range include "quorate.ports" . | fromYamlArray | rest }}
            - { name: {{ .name }}, containerPort: {{ .port }} }
            {{- end }}
          livenessProbe:
            httpGet: { path: /healthz, port: http, scheme: {{ $scheme }} }
            timeoutSeconds: 5
            failureThreshold: 6
          # A restarted pod passes only once it has caught up, so a rolling update may then stop the next pod.
          readinessProbe:
            httpGet: { path: /servez, port: http, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 2
      volumes:
        - name: configuration
          {{- if .Values.plainManifest }}
          secret: { secretName: {{ .Release.Name }}, defaultMode: 0440 }
          {{- else }}
          projected:
            defaultMode: 0440
            sources:
              - configMap:
                  name: {{ .Release.Name | quote }}
                  items: [{ key: quorate.toml, path: quorate.toml }]
              {{- include "quorate.secretFiles" (list . false) | trim | nindent 14 }}
          {{- end }}
        # `quorate restore -` copies the backup to /tmp.
        - name: scratch
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.class }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
