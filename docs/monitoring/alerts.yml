# Alerts for Prometheus: add this file to `rule_files`. docs/monitoring.md explains the metrics.
# `severity` is `critical` if somebody must act now, and `warning` if it can wait until the morning.
groups:
  - name: hasp
    rules:
      - alert: HaspLockLost
        expr: sum by (job, instance, backend, reason) (increase(hasp_losses_total[5m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} lost a lock that it was using ({{ $labels.reason }})"
          description: >-
            Another process may have worked at the same time. Search the log of {{ $labels.instance }} for `a lock is
            lost`: it names the lock and the last error. Then check the data that this lock guards, unless fencing
            tokens protect it. The reason `expired` means that the store or the program was too slow, `not_held` that
            the store has lost or released the lock, and `max_hold` that the work took longer than the program allows.

      - alert: HaspLocksUnavailable
        expr: sum by (job, backend) (rate(hasp_acquire_duration_seconds_count{outcome="failed"}[5m])) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has been failing to acquire locks on {{ $labels.backend }} for 5 minutes"
          description: >-
            The store does not answer, or refuses the requests. Work that needs a lock does not start. Check that the
            store is up, with `hasp doctor` from the same machine. `hasp_store_errors_total` says which kind of error it
            is.

      - alert: HaspRenewalsLate
        expr: >-
          histogram_quantile(0.01, sum by (job, instance, backend, le) (rate(hasp_renewal_margin_ratio_bucket[5m])))
          < 0.25
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} renews some leases just before they end"
          description: >-
            Less than a quarter of the lease was left when the store answered; two thirds are normal. If it gets worse,
            locks will be lost. Check the latency of the store and the load of {{ $labels.instance }}, or use a longer
            lease.

      - alert: HaspKeeperLate
        expr: >-
          histogram_quantile(1, sum by (job, instance, backend, le) (rate(hasp_keeper_lag_seconds_bucket[5m]))) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is too busy to renew its leases on time"
          description: >-
            The task that renews leases runs more than a second late, because other tasks block its runtime. Find the
            code that blocks, and move it to `guard.spawn_blocking`, or give the locks their own thread with
            `Options::with_keeper_thread`.

      - alert: HaspReleasesUnconfirmed
        expr: sum by (job, instance, backend) (increase(hasp_releases_total{outcome="unconfirmed"}[5m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} could not release locks on {{ $labels.backend }}"
          description: >-
            The store did not confirm these releases before the leases ended, so other processes had to wait for that.
            Check that the store is up and accepts writes.
