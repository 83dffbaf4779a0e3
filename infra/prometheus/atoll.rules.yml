# Alerting rules for Prometheus. prometheus.yml beside this file shows how to scrape the nodes.
# `page` needs a person now, `ticket` within days.
groups:
  - name: atoll
    rules:
      - alert: AtollCertificatesNotRenewed
        expr: atoll_control_acme_overdue > 0
        for: 1h
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} certificates have a sixth of their life left and were not renewed"
          description: "`atoll certs` shows which, and what the CA says. `atoll domains check DOMAIN` names what to change."
      - alert: AtollMeshCertificateNotRenewed
        expr: increase(atoll_node_certificate_renewal_errors_total[6h]) > 0 unless increase(atoll_node_certificate_renewals_total[6h]) > 0
        for: 1h
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} can't renew its mesh certificate"
          description: "Without one, other nodes refuse it. Its log says why; `atoll nodes` shows how long the certificate lives."
      - alert: AtollMeshCertificateFails
        expr: atoll_control_ca_nodes_failing > 0
        for: 15m
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} nodes have a mesh certificate that fails, or will within a day"
          description: "`atoll ca status` shows which, and why."
      - alert: AtollMeshRootExpires
        expr: atoll_control_ca_root_not_after_seconds - time() < 90 * 86400
        for: 1h
        labels: { severity: page }
        annotations:
          summary: "the mesh CA's root expires within 90 days"
          description: "Replace it with `atoll ca rotate-root`."
      - alert: AtollChangesWithheld
        expr: max(atoll_gossip_withheld) > 0
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "nodes withhold changes that have failed at the first site, or many removals"
          description: "`atoll gossip` shows which, and what to do."
      - alert: AtollStoreFails
        expr: increase(atoll_control_store_errors_total[10m]) > 0
        labels: { severity: page }
        annotations:
          summary: "control can't write its store"
          description: "Deploys are refused until it can; traffic goes on. Look at the disk of {{ $labels.instance }}."
      - alert: AtollNodeDown
        expr: up{job="atoll"} == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes"
          description: "`atoll doctor` shows whether other nodes reach it. Look at its service and its log."
      - alert: AtollControlAbsent
        expr: absent(atoll_control_store_revision)
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "no control node leads, or none is scraped"
          description: "Traffic goes on, but deploys, renewals and control's own alerts don't. Read control's log."
      - alert: AtollNodeRestarts
        expr: changes(atoll_node_started_ms[15m]) > 3
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} keeps restarting"
          description: "Its log says why it ends; the kernel's log says if it ran out of memory."
      - alert: AtollDoctorError
        expr: max by (check) (atoll_control_alerts_firing{severity="error"}) > 0
        labels: { severity: page }
        annotations:
          summary: "control's check `{{ $labels.check }}` has found an error"
          description: "`atoll alerts` shows where, and what to do."
      - alert: AtollDoctorWarning
        expr: max by (check) (atoll_control_alerts_firing{severity="warning"}) > 0
        labels: { severity: ticket }
        annotations:
          summary: "control's check `{{ $labels.check }}` has a warning"
          description: "`atoll alerts` shows where, and what to do."
      - alert: AtollAlertsNotDelivered
        expr: |
          sum by (receiver) (increase(atoll_control_alert_messages_total{result="failed"}[10m])) > 0
          unless sum by (receiver) (increase(atoll_control_alert_messages_total{result="delivered"}[10m])) > 0
        for: 15m
        labels: { severity: page }
        annotations:
          summary: "control can't deliver alerts by {{ $labels.receiver }}"
          description: "`atoll alerts` shows what you have missed, and `atoll alerts test` why."
      - alert: AtollOverloaded
        expr: max_over_time(atoll_edge_overload[1m]) > 0 or max_over_time(atoll_gateway_overload[1m]) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.instance }} is overloaded, and refuses connections or requests"
          description: "Give it more memory or cores, or add a node to its site. `atoll top` shows who has the load."
      - alert: AtollPanics
        expr: increase(atoll_edge_panics_total[1h]) > 0 or increase(atoll_gateway_panics_total[1h]) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has contained a panic"
          description: "This is a bug in Atoll. Report it with the lines of its log."
      - alert: AtollAccessLogDropped
        expr: rate(atoll_edge_access_log_dropped_total[5m]) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} drops lines of its access log"
          description: "Its disk is full or too slow. Free space, move the log, or log fewer requests."
      - alert: AtollTelemetryDropped
        expr: sum by (instance, cause) (rate(atoll_otlp_dropped_total{collector="platform"}[5m])) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} drops telemetry ({{ $labels.cause }})"
          description: "The platform's collector is down, slow or refuses it. The node's log says which."
      - alert: AtollAppSeriesOverflow
        expr: rate(atoll_app_series_overflow_total[5m]) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.instance }} has reached its bound on series"
          description: "Some requests count as the app `_other`, which rules miss. Use fewer routes, or more nodes."
      - alert: AtollServiceErrors
        expr: |
          sum by (org, app, service) (rate(atoll_app_requests_total{class="5xx"}[5m]))
            / sum by (org, app, service) (rate(atoll_app_requests_total[5m])) >= 0.05
          and sum by (org, app, service) (increase(atoll_app_requests_total{class="5xx"}[5m])) >= 10
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.org }}/{{ $labels.app }}/{{ $labels.service }} fails {{ $value | humanizePercentage }} of its requests"
          description: "`atoll explain --app {{ $labels.app }}` shows where; `atoll rollback` undoes a bad deploy."
      - alert: AtollServiceSlow
        expr: |
          histogram_quantile(0.9,
            sum by (org, app, service, le) (rate(atoll_app_response_head_seconds_bucket[5m]))) > 2
          and sum by (org, app, service) (increase(atoll_app_response_head_seconds_count[5m])) >= 100
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.org }}/{{ $labels.app }}/{{ $labels.service }} takes over 2 s for a tenth of its responses"
          description: "`atoll explain --app {{ $labels.app }}` shows which hop takes the time."
