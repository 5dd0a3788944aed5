# The connector of a site in Kubernetes, with a spare. See docs/kubernetes.md. Before you apply this file:
#
# 1. Replace the image with the one in your registry.
# 2. Create the Secret pangolin-connector, with NEWT_ID, NEWT_SECRET and PANGOLIN_ENDPOINT. It is not part of this file, so that you
#    can keep the file in version control.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: pangolin-connector
  labels:
    app.kubernetes.io/name: pangolin-connector
spec:
  # One pod has the tunnels. The other one is the spare, so more pods add no capacity.
  replicas: 2
  # An old pod stops only after a new one has been ready for 10 seconds.
  minReadySeconds: 10
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      app.kubernetes.io/name: pangolin-connector
  template:
    metadata:
      labels:
        app.kubernetes.io/name: pangolin-connector
    spec:
      # The connector uses neither the API of Kubernetes nor variables about Services.
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Full names are looked up as they are first. Otherwise, a search domain with a wildcard record would answer for them.
      dnsConfig:
        options:
          - name: ndots
            value: "2"
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: pangolin-connector
      # Don't add fsGroup: it lets the group read the key file, which the connector then refuses.
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: connector
          image: registry.example.com/pangolin-connector:0.8.0
          envFrom:
            - secretRef:
                name: pangolin-connector
          # Succeeds with a live tunnel, and for a spare that waits.
          readinessProbe:
            exec:
              command: [/usr/bin/pangolin-connector, status, --ready]
            periodSeconds: 5
            timeoutSeconds: 5
          # Fails only if the connector hangs. A restart would not help while the nodes are unreachable.
          livenessProbe:
            exec:
              command: [/usr/bin/pangolin-connector, status]
            initialDelaySeconds: 10
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: state
              mountPath: /var/lib/pangolin-connector
            - name: authority
              mountPath: /etc/pangolin-ca
              readOnly: true
      volumes:
        # The WireGuard key and the status file. Each pod needs its own.
        - name: state
          emptyDir: {}
        # Only for a cluster with internal certificates.
        - name: authority
          configMap:
            name: pangolin-ca
            optional: true
---
# Draining hosts stops only one of the pods at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pangolin-connector
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: pangolin-connector
