x-node: &node
  image: cockroachdb/cockroach:v24.1.0
  command: start --insecure --join=roach1,roach2
  ports: [{ target: 26257 }, 8080]
  volumes: [/cockroach/cockroach-data]
  ulimits: { nofile: 65536 }
  healthcheck:
    test: curl -f 'http://localhost:8080/health?ready=1'
services:
  roach1: *node
  roach2: *node
  init:
    image: cockroachdb/cockroach:v24.1.0
    command: init --insecure --host=roach1
    depends_on: [roach1]
  lb:
    image: haproxy
