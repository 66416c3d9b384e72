# A dashboard at http://ANY_NODE:1880/bramble, fed by Bramble's MQTT topics. See docs/monitoring.md.
services:
  node-red:
    image: nodered/node-red:4.1.10
    ports: ["1880:1880"]
    environment:
      # The built-in broker answers on every node.
      MQTT_HOST: ${MQTT_HOST:-host.docker.internal}
      MQTT_PORT: ${MQTT_PORT:-1883}
      MQTT_USERNAME: ${MQTT_USERNAME:-bramble}
    extra_hosts: ["host.docker.internal:host-gateway"]
    secrets: [mqtt_password]
    volumes:
      - ./flows.json:/data/flows.json:ro
      - ./flows_cred.json:/data/flows_cred.json:ro
      - ./settings.js:/data/settings.js:ro
    restart: unless-stopped

secrets:
  mqtt_password:
    environment: MQTT_PASSWORD
