# Two web servers on different hosts. Each serves its volume, in which it notes every start.
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {clusterIP: 10.96.0.80, selector: {statefulset.kubernetes.io/pod-name: web-0}, ports: [{port: 8000}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web}
spec:
  replicas: 2
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: web}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Gi}}}
  template:
    metadata: {labels: {app: web}}
    spec:
      securityContext: {runAsUser: 1001, fsGroup: 1001}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}
      volumes: [{name: usr, hostPath: {path: /usr}}]
      containers:
        - name: web
          image: deposed.invalid/base
          imagePullPolicy: Never
          workingDir: /data
          command: [sh, -c, "echo started >>starts && sync -f . && exec python3 -m http.server"]
          resources: {limits: {cpu: 100m, memory: 256Mi}}
          readinessProbe: {tcpSocket: {port: 8000}, periodSeconds: 1}
          volumeMounts: [{name: usr, mountPath: /usr, readOnly: true}, {name: data, mountPath: /data}]
---
# A pod with all the power that a kubelet has.
apiVersion: v1
kind: Pod
metadata: {name: privileged}
spec:
  volumes: [{name: usr, hostPath: {path: /usr}}]
  containers:
    - name: idle
      image: deposed.invalid/base
      imagePullPolicy: Never
      securityContext: {privileged: true}
      volumeMounts: [{name: usr, mountPath: /usr, readOnly: true}]
---
apiVersion: v1
kind: Pod
metadata: {name: host-network}
spec:
  hostNetwork: true
  containers: [{name: idle, image: deposed.invalid/base, imagePullPolicy: Never}]
