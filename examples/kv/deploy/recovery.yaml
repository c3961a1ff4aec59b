# A pod with the volume of kv-0, in which `kv recover` or `kv restore` runs. It has no probe that could interrupt them.
apiVersion: v1
kind: Pod
metadata:
  name: kv-recovery
spec:
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 1000
    fsGroup: 1000
    fsGroupChangePolicy: OnRootMismatch
  containers:
    - name: kv
      image: registry.example/kv:0.2.0
      command: [sleep, "86400"]
      env:
        - { name: POD, value: kv-0 }
        - name: NAMESPACE
          valueFrom:
            fieldRef: { fieldPath: metadata.namespace }
      resources:
        requests: { cpu: 500m, memory: 1Gi }
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
      volumeMounts:
        - { name: store, mountPath: /var/lib/kv }
        - { name: config, mountPath: /etc/kv }
        - { name: scratch, mountPath: /tmp }
  volumes:
    - name: store
      persistentVolumeClaim: { claimName: store-kv-0 }
    - name: config
      configMap: { name: kv }
    - name: scratch
      emptyDir: {}
