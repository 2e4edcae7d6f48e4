# Three members that know one another only by name, and a service that is none. The engine restarts only two.
x-member: &member
  image: deposed.invalid/etcd
  entrypoint: [sh, /start.sh]
  environment: { PASSWORD: hunter2 }
  stop_grace_period: 2s

services:
  etcd1:
    <<: *member
    command: etcd1
    restart: always
    volumes: ["./start.sh:/start.sh", "data1:/data"]
  etcd2:
    <<: *member
    command: etcd2
    restart: on-failure
    volumes: ["./start.sh:/start.sh", "data2:/data"]
  etcd3:
    <<: *member
    command: etcd3
    volumes: ["./start.sh:/start.sh", "data3:/data"]
  dashboard:
    image: deposed.invalid/base

volumes: { data1: {}, data2: {}, data3: {} }
