# Somebody else's web server on every worker, with the store's label and port.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: stranger}
spec:
  selector: {matchLabels: {app: kv}}
  template:
    metadata: {labels: {app: kv}}
    spec:
      volumes: [{name: usr, hostPath: {path: /usr}}]
      containers:
        - name: kv
          image: deposed.invalid/base
          imagePullPolicy: Never
          command: [python3, -m, http.server, "7000"]
          startupProbe: {tcpSocket: {port: 7000}, periodSeconds: 1, failureThreshold: 600}
          volumeMounts: [{name: usr, mountPath: /usr, readOnly: true}]
