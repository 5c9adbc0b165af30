{{- /* The rules that values.schema.json cannot state, or could not explain. This file renders no object. */}}
{{- $_ := required "image is required: build packaging/Dockerfile, and push it to your registry" .Values.image }}
{{- if not (contains ":" (base .Values.image)) }}
  {{- fail "image needs a tag or a digest, or a restarted pod could run another release" }}
{{- end }}
{{- range concat (default list .Values.hosts) (default list (.Values.ingress).hosts) }}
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
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" (include "quorate.name" .)) }}
  {{- fail "the release's name must begin with a letter, and have at most 40 letters, digits and hyphens; see fullnameOverride" }}
{{- end }}
{{- if not .Values.plainManifest }}
  {{- $_ = required "clusterId is required: put the output of `openssl rand -hex 16` into your values file" .Values.clusterId }}
  {{- if not .Values.insecure }}
    {{- $_ = required "rootPasswordSecret is required: name a Secret with the key `password`" .Values.rootPasswordSecret }}
  {{- end }}
{{- end }}
{{- if and .Values.insecure (or .Values.rootPasswordSecret .Values.networkPolicy.clients) }}
  {{- fail "rootPasswordSecret and networkPolicy.clients would protect nothing with insecure=true; remove one side" }}
{{- end }}
{{- $standby := default dict .Values.standby }}
{{- if or (and (not $standby.primaryHost) (lt (int .Values.replicas) (int .Values.founders))) (gt (int .Values.replicas) (int .Values.maxNodes)) }}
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
{{- if or $standby.primaryHost $standby.firstNode }}
  {{- if or (not $standby.primaryHost) (lt (int $standby.firstNode) (int .Values.founders)) }}
    {{- fail "a standby side needs standby.primaryHost, and a standby.firstNode beyond the primary side's nodes" }}
  {{- end }}
  {{- if eq $standby.primaryHost (include "quorate.host" .) }}
    {{- fail "standby.primaryHost names this release's own pods; give the standby side another name or namespace" }}
  {{- end }}
  {{- if not (or $standby.otherSide .Values.insecure (eq (toString .Values.networkPolicy.enabled) "false")) }}
    {{- fail "standby.otherSide is required on both sides, or the NetworkPolicy separates them" }}
  {{- end }}
{{- end }}
{{- if and (.Values.ingress).enabled (not .Values.ingress.hosts) }}
  {{- fail "ingress.hosts is required, because the nodes accept only known host names" }}
{{- end }}
{{- if and (.Values.service).nodePorts (not (has .Values.service.type (list "NodePort" "LoadBalancer"))) }}
  {{- fail "service.nodePorts needs service.type NodePort or LoadBalancer" }}
{{- end }}
{{- if and (.Values.serviceAccount).name .Values.serviceAccount.annotations }}
  {{- fail "serviceAccount.annotations cannot change the existing account of serviceAccount.name; remove one of them" }}
{{- end }}
{{- with .Values.access }}
  {{- if and $.Values.insecure (or .issuers .roles .bindings) }}
    {{- fail "access would protect nothing with insecure=true; remove one side" }}
  {{- end }}
  {{- range $name, $issuer := .issuers }}
    {{- if and .ca .keys }}{{ fail (printf "access.issuers.%s has ca and keys; with keys, the nodes fetch nothing" $name) }}{{ end }}
    {{- if and .discoveryUrl .keys }}
      {{- fail (printf "access.issuers.%s has discoveryUrl and keys; with keys, the nodes fetch nothing" $name) }}
    {{- end }}
    {{- if and .clientId (not (has .clientId .audiences)) }}
      {{- fail (printf "access.issuers.%s.clientId must be among its audiences" $name) }}
    {{- end }}
    {{- if and .scopes (not .clientId) }}{{ fail (printf "access.issuers.%s.scopes needs a clientId" $name) }}{{ end }}
    {{- if has .url .audiences }}{{ fail (printf "access.issuers.%s.audiences must differ from its url" $name) }}{{ end }}
  {{- end }}
  {{- range $name, $_ := .roles }}
    {{- if has $name (list "root" "helm-operator" "helm-backup" "helm-monitor" "helm-test") }}
      {{- fail (printf "access.roles.%s is reserved; choose another name" $name) }}
    {{- end }}
  {{- end }}
  {{- with include "quorate.wrongGrants" .roles }}{{ fail (print . "see `quorate role grant --help`") }}{{ end }}
  {{- /* A binding's role and issuer may exist in the cluster, although the values do not declare them. */}}
  {{- range .bindings }}
    {{- if or (eq .role "anonymous") (hasPrefix "user:" .role) }}
      {{- fail (printf "access.bindings: the role %s cannot be bound; put the grants into another role" .role) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- /* The hook finds the current values by the name, so it cannot notice a new name. */}}
{{- if .Release.IsUpgrade }}
  {{- range (lookup "v1" "ConfigMap" .Release.Namespace "").items }}
    {{- $isOwn := eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) $.Release.Name }}
    {{- if and $isOwn (dig "data" "founders" "" .) (eq (dig "data" "clusterId" "" .) $.Values.clusterId) (ne .metadata.name (include "quorate.name" $)) }}
      {{- if eq (dig "data" "standby.firstNode" "" . | int) (int $standby.firstNode) }}
        {{- fail (printf "the name cannot change, because the volumes have it; set fullnameOverride to %s" .metadata.name) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
