# A whole configuration of Prometheus. Paths are relative to this file.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [muster-alerts.yml]

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["localhost:9093"]

scrape_configs:
  # One job for each cluster. The alerts need a name that begins with "muster".
  - job_name: muster
    scheme: https
    tls_config: {ca_file: muster-ca.pem, server_name: muster}
    authorization: {credentials_file: muster.token}
    static_configs:
      - targets: ["10.0.0.1:7380", "10.0.0.2:7380", "10.0.0.3:7380"]
