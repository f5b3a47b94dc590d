# Three nodes of Quorate, with users and with TLS between them. It needs the secret "quorate", and
# the image in a registry of yours: see docs/operations/kubernetes.md.
---
# Clients connect to nats://quorate:4222, or to the HTTP API at http://quorate:5222.
apiVersion: v1
kind: Service
metadata:
  name: quorate
  labels: {app.kubernetes.io/name: quorate}
spec:
  selector: {app.kubernetes.io/name: quorate}
  ports:
    - {name: nats, port: 4222, targetPort: nats, appProtocol: tcp}
    - {name: api, port: 5222, targetPort: api, appProtocol: http}
    - {name: http, port: 8222, targetPort: http}
---
# Nodes find each other by this one.
apiVersion: v1
kind: Service
metadata:
  name: quorate-nodes
  labels: {app.kubernetes.io/name: quorate}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # a node is ready only after it has found the others
  selector: {app.kubernetes.io/name: quorate}
  ports:
    - {name: routes, port: 6222, targetPort: routes, appProtocol: tcp}
    - {name: raft, port: 7222, targetPort: raft, appProtocol: tcp}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
  labels: {app.kubernetes.io/name: quorate}
spec:
  maxUnavailable: 1 # also with more nodes: a store has three replicas as a rule
  selector:
    matchLabels: {app.kubernetes.io/name: quorate}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
  labels: {app.kubernetes.io/name: quorate}
spec:
  replicas: 3
  serviceName: quorate-nodes
  podManagementPolicy: Parallel # no node gets ready alone
  # A rolling update would delete a pod while another is down. rollout.sh replaces pods safely.
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  minReadySeconds: 10
  selector:
    matchLabels: {app.kubernetes.io/name: quorate}
  template:
    metadata:
      labels: {app.kubernetes.io/name: quorate}
    spec:
      terminationGracePeriodSeconds: 30 # a node that stops hands its work over first
      enableServiceLinks: false # their variables would begin with QUORATE_, as settings do
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity: # never two on a machine, and preferably in the zone that has the fewest
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: quorate}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: quorate}
      containers:
        - name: quorate
          image: quorate:dev
          args:
            - server
            - --name=$(POD_NAME)
            - --data=/data
            # These two stay as they are when the cluster grows.
            - --expect=3
            - --join=quorate-0.quorate-nodes,quorate-1.quorate-nodes,quorate-2.quorate-nodes
            - --listen=0.0.0.0:4222
            - --cluster-listen=0.0.0.0:6222
            - --raft-listen=0.0.0.0:7222
            - --http=0.0.0.0:8222
            - --api-listen=0.0.0.0:5222
            # Addresses, since DNS keeps returning a pod's old one for a while after a restart.
            - --client-advertise=$(POD_IP)
            - --cluster-advertise=$(POD_IP)
            - --raft-advertise=$(POD_IP)
            - --cluster-secret=/secrets/cluster.secret
            - --log-format=json
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: QUORATE_ZONE # Kubernetes sets the label since 1.35; without it, this is empty
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: QUORATE_ADMIN # with it, each client needs a user
              valueFrom: {secretKeyRef: {name: quorate, key: admin.pub}}
            - name: GOMEMLIMIT # three quarters of the limit below; the rest caches files
              value: 1536MiB
          resources: # no limit for the processor: a throttled node looks dead to the others
            requests: {cpu: 500m, memory: 2Gi}
            limits: {memory: 2Gi}
          ports:
            - {name: nats, containerPort: 4222}
            - {name: api, containerPort: 5222}
            - {name: routes, containerPort: 6222}
            - {name: raft, containerPort: 7222}
            - {name: http, containerPort: 8222}
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
          livenessProbe: # not /readyz: a restart does not help a node that waits for others
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe: # a damaged store must not take the pods out of service
            httpGet: {path: "/readyz?exclude=replicas", port: http}
            periodSeconds: 2
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: secrets
          secret: {secretName: quorate, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}
