name: Zoo
services:
  zoo1: &zoo
    build: .
    user: 1000
    entrypoint: [sh, -c, "echo $$ID >/data/myid && exec zkServer.sh start-foreground $FLAGS"]
    env_file: zoo.env
    environment: { ID: 1 }
    volumes: [/data, /datalog/, "tls:/tls"]
    depends_on: [certs]
  zoo2: { <<: *zoo, environment: { ID: 2 } }
  zoo3: { <<: *zoo, environment: { ID: 3 }, profiles: [large] }
  certs:
    image: alpine
    volumes: ["tls:/out"]
