# Traefik serves a self-signed certificate until you configure a certificate resolver.
services:
  traefik:
    image: traefik:v3.7
    command:
      - --providers.swarm.exposedByDefault=false
      - --providers.swarm.network=proxy
      - --entryPoints.websecure.address=:443
    ports: ["443:443"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    networks: [proxy]
  web:
    image: traefik/whoami
    networks: [proxy]
    deploy:
      replicas: 2
      labels:
        traefik.enable: "true"
        traefik.http.routers.web.rule: Host(`web.home.arpa`)
        traefik.http.routers.web.tls: "true"
        traefik.http.services.web.loadbalancer.server.port: "80"

networks:
  proxy:
    name: proxy
