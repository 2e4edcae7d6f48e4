# Three members from the image that build.sh makes. They know one another only by name.
x-member: &member
  image: etcd:test
  command: --listen-peer-urls http://0.0.0.0:2380 --listen-client-urls http://0.0.0.0:2379
  user: member
  volumes: ["./passwd:/etc/passwd:ro"]
  healthcheck:
    test: [CMD, etcdctl, endpoint, health]
x-env: &env
  ETCD_INITIAL_CLUSTER: a=http://etcd1:2380,b=http://second:2380,c=http://third:2380
  log.level: info
  ETCD_ADVERTISE_CLIENT_URLS: http://localhost:2379
  ETCDCTL_ENDPOINTS: http://localhost:${PORT:-2379}

services:
  etcd1:
    <<: *member
    environment: { <<: *env, ETCD_NAME: a, ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://etcd1:2380" }
  etcd2:
    <<: *member
    hostname: second
    environment: { <<: *env, ETCD_NAME: b, ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://second:2380" }
  etcd3:
    <<: *member
    networks: { default: { aliases: [third] } }
    environment: { <<: *env, ETCD_NAME: c, ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://third:2380" }
  dashboard:
    image: dashboard
  init-key:
    build: .
    image: tools
    entrypoint: [etcdctl, --endpoints, "http://second:2379", put, initialized, by-the-job]
    depends_on: { etcd2: { condition: service_healthy } }
