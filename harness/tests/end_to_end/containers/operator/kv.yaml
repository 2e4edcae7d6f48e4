apiVersion: v1
kind: ServiceAccount
metadata: {name: operator}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: operator}
rules: [{apiGroups: [""], resources: [pods], verbs: [list, patch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: operator}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: operator}
subjects: [{kind: ServiceAccount, name: operator}]
---
apiVersion: v1
kind: Service
metadata: {name: primary}
spec: {selector: {app: kv, role: primary}, ports: [{port: 7000}]}
---
# It runs beside the control plane, so that the cut of a member's host spares it.
apiVersion: v1
kind: Pod
metadata: {name: operator, labels: {app: kv-operator}}
spec:
  serviceAccountName: operator
  nodeSelector: {node-role.kubernetes.io/control-plane: ""}
  tolerations: [{operator: Exists}]
  volumes: [{name: usr, hostPath: {path: /usr}}, {name: programs, configMap: {name: programs}}]
  containers:
    - name: operator
      image: deposed.invalid/base
      imagePullPolicy: Never
      command: [python3, -S, /programs/promoter.py]
      envFrom: [{configMapRef: {name: settings}}]
      volumeMounts: [{name: usr, mountPath: /usr, readOnly: true}, {name: programs, mountPath: /programs}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: kv}
spec:
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: kv}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
  template:
    metadata: {labels: {app: kv}}
    spec:
      terminationGracePeriodSeconds: 2
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: kv}}}
      volumes: [{name: usr, hostPath: {path: /usr}}, {name: programs, configMap: {name: programs}}]
      containers:
        - name: kv
          image: deposed.invalid/base
          imagePullPolicy: Never
          command: [python3, -S, /programs/store.py]
          env: [{name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
          envFrom: [{configMapRef: {name: settings}}]
          readinessProbe: {tcpSocket: {port: 7002}, periodSeconds: 1}
          livenessProbe: {httpGet: {port: 7003}, periodSeconds: 1, failureThreshold: PROBE_FAILURES}
          volumeMounts:
            - {name: usr, mountPath: /usr, readOnly: true}
            - {name: programs, mountPath: /programs}
            - {name: data, mountPath: /data}
