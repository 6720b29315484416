# Recommended Prometheus alerts. Use one scrape job per cluster, with a name that starts with "shoal".
# Every manager reports the values of the whole cluster, so the rules combine these values with max.
groups:
  - name: shoal
    rules:
      - alert: ShoalServiceDown
        expr: |
          max by (job, service) (shoal_service_running_replicas) == 0
          and max by (job, service) (shoal_service_desired_replicas) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.service }} has no running task. Run netctl status.'

      - alert: ShoalServiceDegraded
        expr: |
          (max by (job, service) (shoal_service_running_replicas) > 0)
          < max by (job, service) (shoal_service_desired_replicas)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.service }} is missing replicas. Run netctl status.'

      # The second condition ignores a single event that restarts many replicas.
      - alert: ShoalServiceCrashLooping
        expr: |
          max by (job, service) (increase(shoal_service_task_restarts_total[15m])) > 3
          and max by (job, service) (changes(shoal_service_task_restarts_total[15m])) > 2
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.service }} keeps restarting. Run netctl status.'

      - alert: ShoalRequestsFailing
        expr: |
          sum by (job, service) (rate(shoal_http_requests_total{class="5xx"}[5m]))
          / sum by (job, service) (rate(shoal_http_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'More than 5% of the requests to {{ $labels.service }} fail. Run netctl trace URL.'

      # Raise the threshold if a job runs for more than an hour.
      - alert: ShoalCronJobOverdue
        expr: time() - max by (job, service) (shoal_job_due_timestamp_seconds) > 3600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.service }} was due over an hour ago and has not succeeded. Run docker service ps.'

      # Lower the threshold if your CA issues short-lived certificates.
      - alert: ShoalCertificateExpiring
        expr: max by (job, host) (shoal_http_certificate_expiry_timestamp_seconds) - time() < 7 * 86400
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: 'The certificate of {{ $labels.host }} is missing or expires within a week. Run netctl http ls.'

      - alert: ShoalDiskFillingUp
        expr: |
          shoal_disk_free_bytes / shoal_disk_size_bytes < 0.1
          or shoal_disk_free_inodes / shoal_disk_inodes < 0.1
          or (shoal_disk_free_bytes / shoal_disk_size_bytes < 0.4
            and predict_linear(shoal_disk_free_bytes[1h], 4 * 3600) < 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Writes to {{ $labels.path }} on {{ $labels.instance }} may soon fail. Run docker system df there.'

      # shoal_endpoint_owners selects swarm members, so the alert also fires when only workers are left.
      - alert: ShoalNoLeader
        expr: |
          count by (job) (shoal_endpoint_owners or shoal_raft_leader)
          unless max by (job) (shoal_raft_leader) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The swarm has no leader, so failed tasks are not replaced.'

      - alert: ShoalNodeUnreachable
        expr: up{job=~"shoal.*"} == 0 or absent(up{job=~"shoal.*"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Prometheus cannot scrape {{ or $labels.instance "any node" }}, so outages may go unnoticed.'

      # The excluded codes have their own alerts above.
      - alert: ShoalProblem
        expr: max by (job, code) (shoal_problems{severity="error", code!~"task-crash-loop|disk-nearly-full"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The swarm has the problem {{ $labels.code }}. Run netctl status.'
