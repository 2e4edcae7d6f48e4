x-server: &server
  image: hashicorp/consul:1.19
  command: [agent, -bind, '{{ GetInterfaceIP "eth0" }}']
  ports: ["8600:8600/udp", "8500:8500", "21000-21255:21000-21255"]
services:
  server1:
    <<: *server
    volumes: ["./conf/one.json:/consul/config/one.json:ro", "/var/run/docker.sock:/var/run/docker.sock"]
    networks: { default: { aliases: [seed], ipv4_address: 10.5.0.2 } }
  server2:
    <<: *server
    hostname: second.dc1
    volumes: ["${PWD}/conf:/consul/config"]
