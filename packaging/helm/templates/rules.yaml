{{- /* The rules that values.schema.json cannot state, or could not explain. This file renders no object. */}}
{{- $_ := required "image is required: build packaging/Dockerfile, and push it to your registry" .Values.image }}
{{- if not (contains ":" (base .Values.image)) }}
  {{- fail "image needs a tag or a digest, or a restarted pod could run another release" }}
{{- end }}
{{- range .Values.hosts }}
  {{- if regexMatch "^[0-9.]+$" . }}{{ fail (print "hosts takes DNS names; give " . " a name") }}{{ end }}
{{- end }}
{{- $units := dict "" 1 "M" 1e6 "G" 1e9 "T" 1e12 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- range $key, $resources := pick .Values "resources" "jobResources" }}
  {{- $bytes := dict "requests" 0.0 "limits" 0.0 }}
  {{- range $kind, $amounts := $resources }}
    {{- $text := toString (default 0 $amounts.memory) }}{{ $unit := regexFind "[A-Za-z]*$" $text }}
    {{- $_ = set $bytes $kind (mulf (trimSuffix $unit $text) (get $units $unit | default 0)) }}
  {{- end }}
  {{- if and $bytes.limits (gt $bytes.requests $bytes.limits) }}
    {{- fail (printf "%s.requests.memory exceeds the limit of %v; raise that too" $key $resources.limits.memory) }}
  {{- end }}
{{- end }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" .Release.Name) }}
  {{- fail "the release's name must begin with a letter, and have at most 40 letters, digits and hyphens" }}
{{- end }}
{{- if not .Values.plainManifest }}
  {{- $_ = required "clusterId is required: put the output of `openssl rand -hex 16` into your values file" .Values.clusterId }}
{{- else if not .Values.insecure }}
  {{- fail "plainManifest secures nothing, so it needs insecure=true" }}
{{- end }}
{{- if not .Values.insecure }}
  {{- $_ = required "rootPasswordSecret is required: name a Secret with the key `password`" .Values.rootPasswordSecret }}
{{- else if or .Values.rootPasswordSecret .Values.networkPolicy.clients }}
  {{- fail "rootPasswordSecret and networkPolicy.clients would protect nothing with insecure=true; remove one side" }}
{{- end }}
{{- if or (lt (int .Values.replicas) (int .Values.founders)) (gt (int .Values.replicas) (int .Values.maxNodes)) }}
  {{- fail (printf "replicas must be from founders (%v) to maxNodes (%v)" .Values.founders .Values.maxNodes) }}
{{- end }}
{{- if and .Values.certManager.serverIssuer (not (and .Values.certManager.enabled .Values.certManager.serverIssuer.name)) }}
  {{- fail "certManager.serverIssuer needs a name, and certManager.enabled=true" }}
{{- end }}
{{- with .Values.backup }}
  {{- if or .schedule .repository .claim }}
    {{- $_ = required "backup.schedule is required, or no backup is taken" .schedule }}
    {{- if not .recipients }}
      {{- fail "backup.recipients is required, because a backup has password hashes; `age-keygen` creates a key" }}
    {{- end }}
    {{- if or (eq (empty .repository) (empty .claim)) (and .repository (not .environmentSecret)) }}
      {{- fail "set either backup.claim, or backup.repository with backup.environmentSecret" }}
    {{- end }}
  {{- end }}
{{- end }}
