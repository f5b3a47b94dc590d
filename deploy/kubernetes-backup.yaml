# The continuous backup of the cluster in kubernetes.yaml. It needs the secret "quorate-backup": see
# docs/operations/kubernetes.md#back-up.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: quorate-backup
  labels: {app.kubernetes.io/name: quorate-backup}
spec:
  replicas: 1
  strategy: {type: Recreate} # a second process is harmless, but uploads everything again
  selector:
    matchLabels: {app.kubernetes.io/name: quorate-backup}
  template:
    metadata:
      labels: {app.kubernetes.io/name: quorate-backup}
    spec:
      enableServiceLinks: false # their variables would begin with QUORATE_, as settings do
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: backup
          image: quorate:dev
          args:
            - backup
            - --all=$(BACKUP_TO)
            - --follow
            - --every=10s
            - --keep-for=14d
            - --server=nats://quorate:4222
            - --http=0.0.0.0:8230
            - --log-format=json
          envFrom: # BACKUP_TO, QUORATE_USER, QUORATE_PASSWORD, AWS_*, and perhaps QUORATE_ENCRYPT_TO
            - secretRef: {name: quorate-backup}
          resources:
            requests: {cpu: 100m, memory: 512Mi}
            limits: {memory: 1Gi}
          ports:
            - {name: http, containerPort: 8230}
          livenessProbe: # not /readyz: a restart does not help while the bucket is down
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp # for four full backups at once, or twice that with encryption
          emptyDir: {}
