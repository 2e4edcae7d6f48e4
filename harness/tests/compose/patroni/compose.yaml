# One image for all, and no `depends_on`: only the settings say who needs whom.
x-etcd: &etcd
  image: patroni
  expose: [2379]
  volumes: [/var/lib/etcd]
x-node: &node
  image: patroni
  expose: [5432]
  volumes: [/home/postgres/data]
  environment: { PATRONI_ETCD3_HOSTS: "'etcd1:2379','etcd2:2379'", log.level: info }
services:
  etcd1: { <<: *etcd, command: etcd --name one }
  etcd2: { <<: *etcd, command: etcd --name two }
  haproxy:
    image: patroni
    command: haproxy db1 db2
  db1: *node
  db2: *node
  setup:
    image: patroni
    command: createdb -h db1 test
  migrate:
    image: flyway
