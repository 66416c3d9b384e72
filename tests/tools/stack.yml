version: "3.8"
services:
  web:
    image: busybox
    command: [httpd, -f, -h, /etc]
    environment: [A=1]
    ports: ["8080:80"]
    volumes: ["data:/data"]
    deploy:
      labels: {traefik.http.services.web.loadbalancer.server.port: "80"}
volumes: {data: {}}
