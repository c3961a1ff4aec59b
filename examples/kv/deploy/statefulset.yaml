# Three nodes of kv. README.md has the first start, updates, the replacement of a node, and the recovery.
apiVersion: v1
kind: ConfigMap
metadata:
  name: kv
data:
  # The node id of each pod.
  kv-0: "1"
  kv-1: "2"
  kv-2: "3"
  start: |
    set -eu
    # As process 1, the shell would otherwise lose a SIGTERM.
    trap 'exit 143' TERM
    id=$(cat "/etc/kv/$POD")
    dir=/var/lib/kv/data
    domain="kv-nodes.$NAMESPACE.svc"
    # These addresses are IPv4. Where pods have only IPv6, replace each 0.0.0.0 in this script by [::].
    node="--id $id --listen 0.0.0.0:7000 --client 0.0.0.0:6379"
    node="$node --advertise $POD.$domain:7000 --advertise-client $POD.$domain:6379"
    # These are the founders. Once the members have changed, the log overrides this list.
    peers=
    for ordinal in 0 1 2; do
      if [ "kv-$ordinal" != "$POD" ]; then
        peers="$peers --peer $((ordinal + 1))=kv-$ordinal.$domain:7000=kv-$ordinal.$domain:6379"
      fi
    done
    case ${1-} in
      init)
        if [ -e $dir ]; then
          echo "$POD has a store already" >&2
          exit 1
        fi
        # The waiting pod must not open the store before it is complete.
        kv "$@" --dir $dir.new $node $peers
        mv $dir.new $dir
        exec sync ;;
      # The pod of recovery.yaml passes `recover` or `restore`.
      ?*) exec kv "$@" --dir $dir $node ;;
    esac
    # A pod never creates its own store. Otherwise the pods would found an empty cluster if all volumes were lost.
    if [ ! -e $dir ]; then
      echo "$POD has no store, and waits for one: see README.md for a new cluster, a new node, or a recovery"
      until [ -e $dir ]; do sleep 1; done
    fi
    # The founders have founded only cluster 1. A recovery founds another one, with one node.
    case $(kv verify $dir 2>&1) in
      *" of cluster-1:"*) ;;
      *" of cluster-"*) peers= ;;
    esac
    exec kv node --dir $dir --secret-file /run/kv/secret --metrics 0.0.0.0:9100 $node $peers
---
# The names of the nodes. They must resolve before a node is ready, because readiness needs a leader.
apiVersion: v1
kind: Service
metadata:
  name: kv-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: kv }
  ports:
    - { name: nodes, port: 7000 }
---
# Clients reach only ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: kv
spec:
  selector: { app: kv }
  ports:
    - { name: clients, port: 6379 }
---
# The secret keeps strangers out of the port for nodes. This also keeps them from flooding it with connections.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kv
spec:
  podSelector:
    matchLabels: { app: kv }
  ingress:
    - from:
        - podSelector:
            matchLabels: { app: kv }
    - ports:
        - port: 6379
        - port: 9100
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kv
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: kv }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kv
spec:
  serviceName: kv-nodes
  replicas: 3
  # The first start needs all nodes. In order, the first pod would wait for the others for ever.
  podManagementPolicy: Parallel
  # With that policy, a rolling update may delete a pod while another one is not ready, and so stop the cluster.
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: { app: kv }
  template:
    metadata:
      labels: { app: kv }
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: kv }
      containers:
        - name: kv
          image: registry.example/kv:0.2.0
          command: [sh, /etc/kv/start]
          env:
            - name: POD
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: NAMESPACE
              valueFrom:
                fieldRef: { fieldPath: metadata.namespace }
            - name: KV_PASSWORD
              valueFrom:
                secretKeyRef: { name: kv, key: password }
          ports:
            - { name: clients, containerPort: 6379 }
            - { name: nodes, containerPort: 7000 }
            - { name: metrics, containerPort: 9100 }
          # The port opens once the store is read and verified.
          startupProbe:
            httpGet: { path: /live, port: metrics }
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: { path: /live, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /ready, port: metrics }
            periodSeconds: 2
          resources:
            requests: { cpu: 500m, memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
          volumeMounts:
            - { name: store, mountPath: /var/lib/kv }
            - { name: config, mountPath: /etc/kv }
            - { name: secret, mountPath: /run/kv, readOnly: true }
      volumes:
        - name: secret
          secret:
            secretName: kv
            defaultMode: 0440
            items: [{ key: secret, path: secret }]
        - name: config
          configMap: { name: kv }
  volumeClaimTemplates:
    - metadata:
        name: store
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
