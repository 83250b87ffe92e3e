apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: muster-host
spec:
  # Ranks end with their pod, so the operator chooses when to replace it.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {app.kubernetes.io/name: muster, app.kubernetes.io/component: host}
  template:
    metadata:
      labels: {app.kubernetes.io/name: muster, app.kubernetes.io/component: host}
    spec:
      nodeSelector: {muster/host: "true"}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120
      securityContext:
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: host
          image: muster-host
          command: [muster]
          args:
            - host
            - --machine=$(NODE)
            - --advertise=$(POD_IP)
            - --state-dir=/data/host
            - --upload-dir=/data
            - --login=/etc/muster/invitation
            - --user=65534:65534
          env:
            - name: NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
          # These also cover the ranks: raise them, and add your devices.
          resources:
            requests: {cpu: "1", memory: 1Gi}
          # The agent is root so that programs can be another user, who cannot read its token.
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              # SYS_PTRACE lets the agent inspect the processes of that user, as for "muster world dump".
              add: [CHOWN, DAC_OVERRIDE, FOWNER, KILL, SETGID, SETUID, SYS_PTRACE]
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: invitation, mountPath: /etc/muster, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            - {name: shm, mountPath: /dev/shm}
      volumes:
        # The token of the host outlives the pod, since an invitation is valid for only a day.
        - name: data
          hostPath: {path: /var/lib/muster-pod, type: DirectoryOrCreate}
        - name: invitation
          secret: {secretName: muster-invitation, defaultMode: 256} # 0400
        - name: tmp
          emptyDir: {}
        - name: shm
          emptyDir: {medium: Memory}
