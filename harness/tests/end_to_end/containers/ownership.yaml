# One etcd, without a volume, so that it can move between hosts.
apiVersion: apps/v1
kind: Deployment
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 2
      volumes: [{name: usr, hostPath: {path: /usr}}]
      containers:
        - name: etcd
          image: deposed.invalid/base
          imagePullPolicy: Never
          command: [etcd, --data-dir=/tmp/db, "--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://db:2379"]
          volumeMounts: [{name: usr, mountPath: /usr, readOnly: true}]
