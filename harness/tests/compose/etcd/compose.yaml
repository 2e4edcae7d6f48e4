x-member: &member
  image: quay.io/coreos/etcd:${VERSION:-v3.5.0}
  restart: always
  healthcheck:
    test: [CMD, etcdctl, endpoint, health]
    interval: 5s
x-env: &env
  ETCD_INITIAL_CLUSTER: a=http://etcd1:2380,b=http://etcd2:2380,c=http://etcd3:2380
  ETCD_SNAPSHOT_COUNT: ${SNAPSHOT_COUNT:-5}
  ETCD_ROOT_PASSWORD: ${ROOT_PASSWORD}
  BACKUP_URL:
  HOME:
services:
  prometheus:
    image: prom/prometheus
    depends_on: [etcd1]
  etcd1:
    <<: *member
    container_name: first
    command: etcd --name a --data-dir=/data
    environment: { <<: *env, ETCD_ADVERTISE_CLIENT_URLS: "http://etcd1:2379" }
    ports: ["127.0.0.1:12379:2379"]
    expose: [2380]
    volumes: [one:/data]
  etcd2:
    <<: *member
    command: [etcd, --name, b, --data-dir=/data]
    environment: { <<: *env, ETCD_ADVERTISE_CLIENT_URLS: "http://etcd2:2379" }
    volumes: [./data/2:/data]
  etcd3:
    <<: *member
    command: >
      etcd --name c
      --data-dir=/data
    environment: { <<: *env, ETCD_ADVERTISE_CLIENT_URLS: "http://etcd3:2379" }
    volumes: [{ type: volume, source: three, target: /data }]
volumes: { one: , three: }
