# Run with promtool test rules. Each test lists every alert that fired at any time, so a false alarm fails too.
rule_files: [alerts.yml]
tests:
  - name: outages, but neither updates nor services at zero
    interval: 1m
    input_series:
      - {series: 'up{job="shoal"}', values: 1x90}
      - {series: 'shoal_service_desired_replicas{service="down"}', values: 2x30}
      - {series: 'shoal_service_running_replicas{service="down"}', values: 0x30}
      - {series: 'shoal_service_desired_replicas{service="half"}', values: 2x30}
      - {series: 'shoal_service_running_replicas{service="half"}', values: 1x30}
      - {series: 'shoal_service_desired_replicas{service="idle"}', values: 0x30}
      - {series: 'shoal_service_running_replicas{service="idle"}', values: 0x30}
      - {series: 'shoal_service_desired_replicas{service="updated"}', values: 1x30}
      - {series: 'shoal_service_running_replicas{service="updated"}', values: 1x9 0 1x19}
    promql_expr_test:
      - expr: &fired max without (alertstate, severity) (max_over_time(ALERTS{alertstate="firing"}[2h]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ShoalServiceDown", service="down"}', value: 1}
          - {labels: '{alertname="ShoalServiceDegraded", service="half"}', value: 1}

  - name: one alert per crash loop, but none for a single event or a counter reset
    interval: 1m
    input_series:
      - {series: 'up{job="shoal"}', values: 1x90}
      - {series: 'shoal_service_task_restarts_total{service="loop", instance="a"}', values: 0+1x30}
      - {series: 'shoal_service_task_restarts_total{service="loop", instance="b"}', values: 9+1x30}
      - {series: 'shoal_service_task_restarts_total{service="once"}', values: 0x9 20x20}
      - {series: 'shoal_service_task_restarts_total{service="reset"}', values: 50x9 0x20}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ShoalServiceCrashLooping", service="loop"}', value: 1}

  - name: the share of failed requests
    interval: 1m
    input_series:
      - {series: 'up{job="shoal"}', values: 1x90}
      - {series: 'shoal_http_requests_total{service="bad", class="5xx"}', values: 0+10x30}
      - {series: 'shoal_http_requests_total{service="good", class="5xx"}', values: 0+10x30}
      - {series: 'shoal_http_requests_total{service="good", class="2xx"}', values: 0+900x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ShoalRequestsFailing", service="bad"}', value: 1}

  - name: cron jobs
    interval: 1m
    input_series:
      - {series: 'up{job="shoal"}', values: 1x90}
      - {series: 'shoal_job_due_timestamp_seconds{service="stuck"}', values: 60x70}
      - {series: 'shoal_job_due_timestamp_seconds{service="running"}', values: 3000x70}
    promql_expr_test:
      - expr: *fired
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="ShoalCronJobOverdue", service="stuck"}', value: 1}

  - name: certificates
    interval: 1m
    input_series:
      - {series: 'up{job="shoal"}', values: 1x90}
      - {series: 'shoal_http_certificate_expiry_timestamp_seconds{host="old"}', values: 86400x30}
      - {series: 'shoal_http_certificate_expiry_timestamp_seconds{host="new"}', values: 0 0 7000000x28}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ShoalCertificateExpiring", host="old"}', value: 1}

  - name: space, inodes and growth
    interval: 1m
    input_series:
      - {series: 'up{job="shoal"}', values: 1x90}
      - {series: 'shoal_disk_size_bytes{path="full"}', values: 100x30}
      - {series: 'shoal_disk_free_bytes{path="full"}', values: 5x30}
      - {series: 'shoal_disk_inodes{path="full"}', values: 0x30}
      - {series: 'shoal_disk_free_inodes{path="full"}', values: 0x30}
      - {series: 'shoal_disk_size_bytes{path="inodes"}', values: 100x30}
      - {series: 'shoal_disk_free_bytes{path="inodes"}', values: 80x30}
      - {series: 'shoal_disk_inodes{path="inodes"}', values: 100x30}
      - {series: 'shoal_disk_free_inodes{path="inodes"}', values: 5x30}
      - {series: 'shoal_disk_size_bytes{path="growing"}', values: 100x30}
      - {series: 'shoal_disk_free_bytes{path="growing"}', values: 45-1x30}
      - {series: 'shoal_disk_inodes{path="growing"}', values: 0x30}
      - {series: 'shoal_disk_free_inodes{path="growing"}', values: 0x30}
      - {series: 'shoal_disk_size_bytes{path="steady"}', values: 100x30}
      - {series: 'shoal_disk_free_bytes{path="steady"}', values: 20x30}
      - {series: 'shoal_disk_inodes{path="steady"}', values: 0x30}
      - {series: 'shoal_disk_free_inodes{path="steady"}', values: 0x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ShoalDiskFillingUp", path="full"}', value: 1}
          - {labels: '{alertname="ShoalDiskFillingUp", path="inodes"}', value: 1}
          - {labels: '{alertname="ShoalDiskFillingUp", path="growing"}', value: 1}

  - name: lost quorum, but no election
    interval: 1m
    input_series:
      - {series: 'up{job="shoal"}', values: 1x90}
      - {series: 'shoal_raft_leader{job="minority"}', values: 0x30}
      - {series: 'shoal_endpoint_owners{job="workers"}', values: 3x30}
      - {series: 'shoal_raft_leader{job="election"}', values: 1x9 0 1x19}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ShoalNoLeader", job="minority"}', value: 1}
          - {labels: '{alertname="ShoalNoLeader", job="workers"}', value: 1}

  - name: an unreachable node
    interval: 1m
    input_series:
      - {series: 'up{job="shoal"}', values: 0x30}
      - {series: 'up{job="other"}', values: 0x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ShoalNodeUnreachable", job="shoal"}', value: 1}

  - name: no targets
    interval: 1m
    input_series:
      - {series: 'up{job="other"}', values: 1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ShoalNodeUnreachable"}', value: 1}

  - name: errors, but no notices
    interval: 1m
    input_series:
      - {series: 'up{job="shoal"}', values: 1x90}
      - {series: 'shoal_problems{code="node-down", severity="error"}', values: 1x30}
      - {series: 'shoal_problems{code="task-crash-loop", severity="error"}', values: 1x30}
      - {series: 'shoal_problems{code="node-busy", severity="notice"}', values: 1x30}
    promql_expr_test:
      - expr: *fired
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="ShoalProblem", code="node-down"}', value: 1}
