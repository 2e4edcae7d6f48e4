services:
  primary:
    image: redis:7
    command: redis-server --appendonly yes
    environment: [AUTH=007]
    healthcheck: &ping
      test: [CMD-SHELL, 'redis-cli -a "$$AUTH" ping']
  replica-1: &replica
    image: redis:7
    command: [redis-server, --appendonly, yes, --save, "", --replicaof, primary, 6379]
    environment: { AUTH: 007, ROLE: a replica }
    healthcheck: *ping
    depends_on: { primary: { condition: service_healthy } }
  replica-2: *replica
  sentinel-1: &sentinel
    image: redis:7
    command: redis-sentinel /etc/sentinel.conf
  sentinel-2: *sentinel
