apiVersion: v1
kind: Service
metadata:
  name: muster
spec:
  clusterIP: None
  # Servers become ready only after they have found each other.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: muster, app.kubernetes.io/component: server}
  ports:
    - {name: muster, port: 7380}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: muster
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: muster, app.kubernetes.io/component: server}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: muster
spec:
  serviceName: muster
  replicas: 3
  # The first server cannot become ready alone. Updates still replace one after the other.
  podManagementPolicy: Parallel
  minReadySeconds: 30
  selector:
    matchLabels: {app.kubernetes.io/name: muster, app.kubernetes.io/component: server}
  template:
    metadata:
      labels: {app.kubernetes.io/name: muster, app.kubernetes.io/component: server}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: muster, app.kubernetes.io/component: server}
      containers:
        - name: server
          image: muster
          args:
            - server
            - --node=$(POD)
            - --advertise=$(POD).$(DOMAIN):7380
            # The first three pods form the cluster, and later ones join it.
            - --peers=muster-0=muster-0.$(DOMAIN):7380,muster-1=muster-1.$(DOMAIN):7380,muster-2=muster-2.$(DOMAIN):7380
            - --join=muster-0.$(DOMAIN):7380,muster-1.$(DOMAIN):7380,muster-2.$(DOMAIN):7380
            - --save-every=1h
            - --save-dir=/backups
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: DOMAIN
              value: muster.$(NAMESPACE).svc
            - name: MUSTER_AUTO_REPAIR
              value: "true"
            # A mounted secret would be readable by fsGroup, which servers refuse.
            - name: MUSTER_SECRET
              valueFrom: {secretKeyRef: {name: muster-secret, key: secret}}
          ports:
            - {name: muster, containerPort: 7380}
          # Only readiness depends on the other servers, so no server restarts because another is down.
          startupProbe:
            httpGet: {path: /healthz, port: muster}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /healthz, port: muster}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: muster}
            periodSeconds: 2
          # No processor limit: a throttled leader misses its heartbeats.
          resources:
            requests: {cpu: 500m, memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: backups, mountPath: /backups}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
    # A claim of their own lets the backups outlast the data.
    - metadata:
        name: backups
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
