# Prometheus on port 9090 and Grafana on port 3000. Start it with ./deploy; see docs/monitoring.md.
services:
  prometheus:
    image: prom/prometheus:v3.5.0
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.size=1GB
    ports: ["9090:9090"]
    extra_hosts: ["host.docker.internal:host-gateway"]
    secrets: [ca.pem, cert.pem, key.pem]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./alerts.yml:/etc/prometheus/alerts.yml:ro
      - history:/prometheus
    restart: unless-stopped
    deploy:
      labels:
        # Monitoring matters most when a node is lost, so it moves on without its history.
        bramble.volume: leave
  grafana:
    image: grafana/grafana:12.1.0
    ports: ["3000:3000"]
    environment:
      # Everyone on the LAN can look, and nobody can sign in.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/bramble.json
    volumes:
      - ./grafana-source.yml:/etc/grafana/provisioning/datasources/bramble.yml:ro
      - ./grafana-dashboards.yml:/etc/grafana/provisioning/dashboards/bramble.yml:ro
      - ./dashboard.json:/etc/grafana/dashboards/bramble.json:ro
    restart: unless-stopped

volumes:
  history:

secrets:
  ca.pem: {file: ./credentials/ca.pem}
  cert.pem: {file: ./credentials/cert.pem}
  key.pem: {file: ./credentials/key.pem}
