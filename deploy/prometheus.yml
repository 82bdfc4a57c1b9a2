# Scrapes the three machines of docs/operations/deploy.md. Use one job for each cluster: the dashboard and
# the alerts add up the nodes of a job.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: coracle
    static_configs:
      - targets: ["10.0.0.1:7379", "10.0.0.2:7379", "10.0.0.3:7379"]
