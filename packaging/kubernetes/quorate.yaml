---
# Source: quorate/templates/configuration.yaml
# Generated from the chart; see docs/operating/containers.md, which also creates the pods' Secret `quorate`.
apiVersion: v1
kind: Namespace
metadata:
  name: quorate
  labels:
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/warn: restricted

---
# Source: quorate/templates/network.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: "quorate"
  namespace: "quorate"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: quorate
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
    - ports:
        - port: 7400
        - port: 2379

---
# Source: quorate/templates/nodes.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "quorate"
  namespace: "quorate"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
---
# Source: quorate/templates/network.yaml
# Gives each pod its name. The founders must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: "quorate"
  namespace: "quorate"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
  ports:
    - { name: peer, port: 7500, targetPort: peer }
---
# Source: quorate/templates/network.yaml
# Sends clients to the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: "quorate-client"
  namespace: "quorate"
spec:
  selector:
    app.kubernetes.io/name: quorate
  ports:
    - { name: http, port: 7400, targetPort: http }
    - { name: etcd, port: 2379, targetPort: etcd }
---
# Source: quorate/templates/network.yaml
# For clients of keyspaces that work without a majority. A pod that is cut off serves them even if it is not ready.
apiVersion: v1
kind: Service
metadata:
  name: "quorate-all"
  namespace: "quorate"
spec:
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
  ports:
    - { name: http, port: 7400, targetPort: http }
---
# Source: quorate/templates/nodes.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "quorate"
  namespace: "quorate"
spec:
  serviceName: "quorate"
  replicas: 3
  # No pod is ready without a majority, so pods cannot start one after the other.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate
    spec:
      automountServiceAccountToken: false
      # A node that stops transfers its leaderships first. It stays a member.
      terminationGracePeriodSeconds: 30
      # Kubernetes would otherwise set variables that begin with QUORATE_.
      enableServiceLinks: false
      securityContext:
        fsGroup: 7400
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 7400
        runAsNonRoot: true
        runAsUser: 7400
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/name: quorate
            topologyKey: kubernetes.io/hostname
      # By default, a cluster without zones still runs the pods.
      topologySpreadConstraints:
        - labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
          maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
      containers:
        - name: quorate
          image: "quorate:local"
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 2Gi
          env:
            - name: POD_ZONE
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
            # For `kubectl exec`.
            - { name: QUORATE_ENDPOINTS, value: "https://localhost:7400" }
            - { name: QUORATE_TLS_CA, value: /etc/quorate/server-ca.pem }
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: configuration, mountPath: /etc/quorate, readOnly: true }
            - { name: scratch, mountPath: /tmp }
          ports:
            - { name: http, containerPort: 7400 }
            - { name: peer, containerPort: 7500 }
            - { name: etcd, containerPort: 2379 }
          livenessProbe:
            failureThreshold: 6
            httpGet:
              path: /healthz
              port: http
              scheme: HTTPS
            timeoutSeconds: 5
          # A restarted pod passes only once it has caught up, so a rolling update may then stop the next pod.
          readinessProbe:
            httpGet:
              path: /servez
              port: http
              scheme: HTTPS
            periodSeconds: 2
            timeoutSeconds: 2
      volumes:
        - name: configuration
          secret: { secretName: quorate, defaultMode: 0440 }
        # `quorate restore -` copies the backup to /tmp.
        - name: scratch
          emptyDir: {}
  volumeClaimTemplates:
    # The API server adds the version and the kind, which Argo CD would report as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
