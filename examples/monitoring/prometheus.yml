global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: bramble
    scheme: https
    tls_config: &credentials
      ca_file: /run/secrets/ca.pem
      cert_file: /run/secrets/cert.pem
      key_file: /run/secrets/key.pem
      # Every node's certificate has this name.
      server_name: bramble.local
    # Whichever node runs Prometheus lists all nodes.
    http_sd_configs:
      - url: https://host.docker.internal:2376/metrics/targets
        refresh_interval: 15s
        tls_config: *credentials
