groups:
  - name: bramble
    rules:
      - alert: NodeDown
        expr: up{job="bramble"} == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Node {{ $labels.instance }} does not answer."}
      - alert: NoMetrics
        expr: absent(up{job="bramble"} == 1)
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "No node answers. The credentials of Prometheus may have expired."}
      - alert: NoQuorum
        expr: max(bramble_raft_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "Too few managers are running, so nothing fails over."}
      - alert: ServiceIncomplete
        expr: max by (service_name) (bramble_service_tasks_desired - bramble_service_tasks_running) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Service {{ $labels.service_name }} runs too few tasks."}
      - alert: BackupFailing
        expr: max by (volume) (bramble_backup_failed + bramble_backup_overdue) > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The backup of {{ $labels.volume }} has failed or is late."}
      - alert: Problem
        expr: max by (kind, name) (bramble_problem) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.name }} has the problem {{ $labels.kind }}: run `bramble problems`."}
      - alert: CardWorn
        expr: bramble_card_wear_ratio >= 0.8
        labels: {severity: warning}
        annotations: {summary: "The eMMC of {{ $labels.instance }} has used 80% of its life."}
      - alert: CardWrittenHeavily
        expr: increase(node_disk_written_bytes_total{device=~"mmcblk[0-9]"}[1d]) > 20e9
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.instance }} has written more than 20 GB to its card in a day."}
