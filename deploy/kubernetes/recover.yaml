# Makes one stopped server a cluster of one: see ../docs/guides/containers.md. It is not in the kustomization.
apiVersion: batch/v1
kind: Job
metadata:
  name: muster-recover
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: recover
          image: registry.example/muster:dev # that of your servers
          args: [server, recover, --data-dir=/data/server]
          env:
            - name: MUSTER_SECRET
              valueFrom: {secretKeyRef: {name: muster-secret, key: secret}}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-muster-0} # that of the survivor
