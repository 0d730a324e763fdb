# Three Quorate nodes. "Run on Kubernetes" in docs/operate/self-hosting.md lists the Secrets to create first.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  serviceName: quorate
  # Scaling does not add or remove nodes. Use etcdctl member add and member remove.
  replicas: 3
  # No node is ready until all three have created the cluster.
  podManagementPolicy: Parallel
  # With that policy, a rolling update would stop a node even while another one is down.
  # To apply a change, see "Upgrade on Kubernetes" in docs/operate/managing-nodes.md.
  updateStrategy:
    type: OnDelete
    # Clears the default of an existing StatefulSet, which Kubernetes rejects with OnDelete.
    rollingUpdate: null
  selector:
    matchLabels: { app.kubernetes.io/name: quorate }
  template:
    metadata:
      labels: { app.kubernetes.io/name: quorate }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "2381"
        prometheus.io/param_place: node
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app.kubernetes.io/name: quorate }
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Otherwise every start would make the private files in the volume readable by the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: quorate
          # Replace this with the image that you built from the Dockerfile.
          image: registry.example/quorate:VERSION
          args:
            - serve
            - --name=$(POD_NAME)
            - --data-dir=/var/lib/quorate/data
            - --initial-cluster=quorate-0=https://quorate-0:2380,quorate-1=https://quorate-1:2380,quorate-2=https://quorate-2:2380
            - --listen-peer-urls=https://0.0.0.0:2380
            - --peer-cert-file=/etc/quorate/peer/tls.crt
            - --peer-key-file=/etc/quorate/peer/tls.key
            - --peer-trusted-ca-file=/etc/quorate/peer/ca.crt
            - --listen-client-urls=https://0.0.0.0:2379
            - --advertise-client-urls=https://$(POD_NAME).$(POD_NAMESPACE).svc:2379
            - --cert-file=/etc/quorate/server/tls.crt
            - --key-file=/etc/quorate/server/tls.key
            - --trusted-ca-file=/etc/quorate/server/ca.crt
            - --client-cert-tenant
            - --listen-metrics-urls=http://0.0.0.0:2381
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            # Without this key, the Pod does not start.
            - name: API_TOKEN
              valueFrom: { secretKeyRef: { name: quorate, key: API_TOKEN } }
            - { name: OPEN_TENANTS, value: "false" }
          # Leave CLUSTER_SECRET unset, so that the cluster rejects a node that has lost its volume.
          envFrom:
            - secretRef: { name: quorate }
            - configMapRef: { name: quorate, optional: true }
          ports:
            - { name: client, containerPort: 2379 }
            - { name: peer, containerPort: 2380 }
            - { name: metrics, containerPort: 2381 }
          # A restart cannot fix a lost quorum, so these two probes check only the node itself.
          startupProbe:
            httpGet: { path: "/livez?exclude=serializable_read", port: metrics }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: { path: "/livez?exclude=serializable_read", port: metrics }
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: "/readyz?include=caught_up", port: metrics }
            timeoutSeconds: 10
          resources:
            requests: { cpu: "1", memory: 2Gi }
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorate }
            - { name: peer-tls, mountPath: /etc/quorate/peer, readOnly: true }
            - { name: server-tls, mountPath: /etc/quorate/server, readOnly: true }
      volumes:
        - name: peer-tls
          secret: { secretName: quorate-peer-tls, defaultMode: 288 } # 0440
        - name: server-tls
          secret: { secretName: quorate-server-tls, defaultMode: 288 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app.kubernetes.io/name: quorate }
---
# Resolves to the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: quorate
spec:
  clusterIP: None
  selector: { app.kubernetes.io/name: quorate }
  ports:
    - { name: client, port: 2379 }
---
# Each node has its own Service, whose name resolves before the Pod exists and whose address
# stays the same when the Pod is replaced. The nodes need each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: quorate-0
spec:
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: quorate-0 }
  ports:
    - { name: client, port: 2379 }
    - { name: peer, port: 2380 }
---
apiVersion: v1
kind: Service
metadata:
  name: quorate-1
spec:
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: quorate-1 }
  ports:
    - { name: client, port: 2379 }
    - { name: peer, port: 2380 }
---
apiVersion: v1
kind: Service
metadata:
  name: quorate-2
spec:
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: quorate-2 }
  ports:
    - { name: client, port: 2379 }
    - { name: peer, port: 2380 }
