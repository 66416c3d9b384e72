apiVersion: 1
providers:
  - {name: Bramble, type: file, options: {path: /etc/grafana/dashboards}}
