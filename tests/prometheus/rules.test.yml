# For `promtool test rules`. Each rule is silent at first, then fires, and leaves the harmless series alone.
rule_files:
  - ../../infra/prometheus/atoll.rules.yml

tests:
  - interval: 1m
    input_series:
      - series: atoll_control_acme_overdue{instance="a"}
        values: 2x90
      - series: atoll_control_acme_overdue{instance="b"}
        values: 0x90
    alert_rule_test:
      - { alertname: AtollCertificatesNotRenewed, eval_time: 50m }
      - alertname: AtollCertificatesNotRenewed
        eval_time: 70m
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "2 certificates have a sixth of their life left and were not renewed"
              description: "`atoll certs` shows which, and what the CA says. `atoll domains check DOMAIN` names what to change."

  - interval: 1m
    input_series:
      - series: atoll_node_certificate_renewal_errors_total{instance="a"}
        values: 0+1x90
      - series: atoll_node_certificate_renewal_errors_total{instance="b"}
        values: 0+1x90
      - series: atoll_node_certificate_renewals_total{instance="a"}
        values: 0x90
      - series: atoll_node_certificate_renewals_total{instance="b"}
        values: 0 0 1x88
    alert_rule_test:
      - { alertname: AtollMeshCertificateNotRenewed, eval_time: 50m }
      - alertname: AtollMeshCertificateNotRenewed
        eval_time: 70m
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "a can't renew its mesh certificate"
              description: "Without one, other nodes refuse it. Its log says why; `atoll nodes` shows how long the certificate lives."

  - interval: 1m
    input_series:
      - series: atoll_control_ca_nodes_failing{instance="a"}
        values: 2x30
      - series: atoll_control_ca_nodes_failing{instance="b"}
        values: 1 0x29
    alert_rule_test:
      - { alertname: AtollMeshCertificateFails, eval_time: 10m }
      - alertname: AtollMeshCertificateFails
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "2 nodes have a mesh certificate that fails, or will within a day"
              description: "`atoll ca status` shows which, and why."

  - interval: 1m
    input_series:
      - series: atoll_control_ca_root_not_after_seconds{instance="a"}
        values: 7000000x90
      - series: atoll_control_ca_root_not_after_seconds{instance="b"}
        values: 8000000x90
    alert_rule_test:
      - { alertname: AtollMeshRootExpires, eval_time: 50m }
      - alertname: AtollMeshRootExpires
        eval_time: 70m
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "the mesh CA's root expires within 90 days"
              description: "Replace it with `atoll ca rotate-root`."

  - interval: 1m
    input_series:
      - series: atoll_gossip_withheld{instance="a"}
        values: 1x30
      - series: atoll_gossip_withheld{instance="b"}
        values: 0x30
    alert_rule_test:
      - { alertname: AtollChangesWithheld, eval_time: 5m }
      - alertname: AtollChangesWithheld
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: "nodes withhold changes that have failed at the first site, or many removals"
              description: "`atoll gossip` shows which, and what to do."

  - interval: 1m
    input_series:
      - series: atoll_control_store_errors_total{instance="a"}
        values: 0 0 1x9
      - series: atoll_control_store_errors_total{instance="b"}
        values: 4x11
    alert_rule_test:
      - { alertname: AtollStoreFails, eval_time: 1m }
      - alertname: AtollStoreFails
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "control can't write its store"
              description: "Deploys are refused until it can; traffic goes on. Look at the disk of a."

  - interval: 1m
    input_series:
      - series: up{instance="a",job="atoll"}
        values: 0x30
      - series: up{instance="b",job="atoll"}
        values: 1 0 1x28
    alert_rule_test:
      - { alertname: AtollNodeDown, eval_time: 1m }
      - alertname: AtollNodeDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: page, instance: a, job: atoll }
            exp_annotations:
              summary: "a does not answer scrapes"
              description: "`atoll doctor` shows whether other nodes reach it. Look at its service and its log."

  - interval: 1m
    input_series:
      - series: atoll_control_store_revision{instance="a"}
        values: 1x5 stale
      - series: atoll_control_store_revision{instance="b"}
        values: _x8 1x10 stale
    alert_rule_test:
      - { alertname: AtollControlAbsent, eval_time: 15m }
      - alertname: AtollControlAbsent
        eval_time: 26m
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: "no control node leads, or none is scraped"
              description: "Traffic goes on, but deploys, renewals and control's own alerts don't. Read control's log."

  - interval: 1m
    input_series:
      - series: atoll_node_started_ms{instance="a"}
        values: 1+1x30
      - series: atoll_node_started_ms{instance="b"}
        values: 1 2x29
    alert_rule_test:
      - { alertname: AtollNodeRestarts, eval_time: 3m }
      - alertname: AtollNodeRestarts
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "a keeps restarting"
              description: "Its log says why it ends; the kernel's log says if it ran out of memory."

  - interval: 1m
    input_series:
      - series: atoll_control_alerts_firing{check="room",severity="error"}
        values: 0 0 1x9
      - series: atoll_control_alerts_firing{check="disk",severity="warning"}
        values: 1x9
    alert_rule_test:
      - { alertname: AtollDoctorError, eval_time: 1m }
      - alertname: AtollDoctorError
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: page, check: room }
            exp_annotations:
              summary: "control's check `room` has found an error"
              description: "`atoll alerts` shows where, and what to do."

  - interval: 1m
    input_series:
      - series: atoll_control_alerts_firing{check="room",severity="error"}
        values: 1x9
      - series: atoll_control_alerts_firing{check="disk",severity="warning"}
        values: 0 0 1x9
    alert_rule_test:
      - { alertname: AtollDoctorWarning, eval_time: 1m }
      - alertname: AtollDoctorWarning
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: ticket, check: disk }
            exp_annotations:
              summary: "control's check `disk` has a warning"
              description: "`atoll alerts` shows where, and what to do."

  - interval: 1m
    input_series:
      - series: atoll_control_alert_messages_total{receiver="mail",result="failed"}
        values: 0+1x30
      - series: atoll_control_alert_messages_total{receiver="mail",result="delivered"}
        values: 0x30
      - series: atoll_control_alert_messages_total{receiver="webhook",result="failed"}
        values: 0+1x30
      - series: atoll_control_alert_messages_total{receiver="webhook",result="delivered"}
        values: 0+1x30
    alert_rule_test:
      - { alertname: AtollAlertsNotDelivered, eval_time: 10m }
      - alertname: AtollAlertsNotDelivered
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: page, receiver: mail }
            exp_annotations:
              summary: "control can't deliver alerts by mail"
              description: "`atoll alerts` shows what you have missed, and `atoll alerts test` why."

  - interval: 1m
    input_series:
      - series: atoll_gateway_overload{instance="a"}
        values: 1x30
      - series: atoll_gateway_overload{instance="b"}
        values: 0 2 0x28
    alert_rule_test:
      - { alertname: AtollOverloaded, eval_time: 4m }
      - alertname: AtollOverloaded
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: page, instance: a }
            exp_annotations:
              summary: "a is overloaded, and refuses connections or requests"
              description: "Give it more memory or cores, or add a node to its site. `atoll top` shows who has the load."

  - interval: 1m
    input_series:
      - series: atoll_edge_panics_total{instance="a"}
        values: 0 0 1x28
      - series: atoll_edge_panics_total{instance="b"}
        values: 3x30
    alert_rule_test:
      - { alertname: AtollPanics, eval_time: 1m }
      - alertname: AtollPanics
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: ticket, instance: a }
            exp_annotations:
              summary: "a has contained a panic"
              description: "This is a bug in Atoll. Report it with the lines of its log."

  - interval: 1m
    input_series:
      - series: atoll_edge_access_log_dropped_total{instance="a"}
        values: 0+9x30
      - series: atoll_edge_access_log_dropped_total{instance="b"}
        values: 0 9x29
    alert_rule_test:
      - { alertname: AtollAccessLogDropped, eval_time: 10m }
      - alertname: AtollAccessLogDropped
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: ticket, instance: a }
            exp_annotations:
              summary: "a drops lines of its access log"
              description: "Its disk is full or too slow. Free space, move the log, or log fewer requests."

  - interval: 1m
    input_series:
      - series: atoll_otlp_dropped_total{instance="a",collector="platform",cause="refused"}
        values: 0+9x30
      - series: atoll_otlp_dropped_total{instance="b",collector="app",cause="refused"}
        values: 0+9x30
    alert_rule_test:
      - { alertname: AtollTelemetryDropped, eval_time: 10m }
      - alertname: AtollTelemetryDropped
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: ticket, instance: a, cause: refused }
            exp_annotations:
              summary: "a drops telemetry (refused)"
              description: "The platform's collector is down, slow or refuses it. The node's log says which."

  - interval: 1m
    input_series:
      - series: atoll_app_series_overflow_total{instance="a"}
        values: 0+9x30
      - series: atoll_app_series_overflow_total{instance="b"}
        values: 9x30
    alert_rule_test:
      - { alertname: AtollAppSeriesOverflow, eval_time: 10m }
      - alertname: AtollAppSeriesOverflow
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: ticket, instance: a }
            exp_annotations:
              summary: "a has reached its bound on series"
              description: "Some requests count as the app `_other`, which rules miss. Use fewer routes, or more nodes."

  - interval: 1m
    input_series:
      - series: atoll_app_requests_total{org="o",app="a",service="web",class="5xx"}
        values: 0+25x30
      - series: atoll_app_requests_total{org="o",app="a",service="web",class="2xx"}
        values: 0+75x30
      - series: atoll_app_requests_total{org="o",app="quiet",service="web",class="5xx"}
        values: 0+1x30
      - series: atoll_app_requests_total{org="o",app="busy",service="web",class="5xx"}
        values: 0+25x30
      - series: atoll_app_requests_total{org="o",app="busy",service="web",class="4xx"}
        values: 0+9000x30
    alert_rule_test:
      - { alertname: AtollServiceErrors, eval_time: 4m }
      - alertname: AtollServiceErrors
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: page, org: o, app: a, service: web }
            exp_annotations:
              summary: "o/a/web fails 25% of its requests"
              description: "`atoll explain --app a` shows where; `atoll rollback` undoes a bad deploy."

  - interval: 1m
    input_series:
      - series: atoll_app_response_head_seconds_bucket{org="o",app="a",service="web",le="1"}
        values: 0+50x30
      - series: atoll_app_response_head_seconds_bucket{org="o",app="a",service="web",le="5"}
        values: 0+100x30
      - series: atoll_app_response_head_seconds_bucket{org="o",app="a",service="web",le="+Inf"}
        values: 0+100x30
      - series: atoll_app_response_head_seconds_count{org="o",app="a",service="web"}
        values: 0+100x30
      - series: atoll_app_response_head_seconds_bucket{org="o",app="fast",service="web",le="1"}
        values: 0+99x30
      - series: atoll_app_response_head_seconds_bucket{org="o",app="fast",service="web",le="5"}
        values: 0+100x30
      - series: atoll_app_response_head_seconds_bucket{org="o",app="fast",service="web",le="+Inf"}
        values: 0+100x30
      - series: atoll_app_response_head_seconds_count{org="o",app="fast",service="web"}
        values: 0+100x30
      - series: atoll_app_response_head_seconds_bucket{org="o",app="quiet",service="web",le="1"}
        values: 0+0x30
      - series: atoll_app_response_head_seconds_bucket{org="o",app="quiet",service="web",le="5"}
        values: 0+1x30
      - series: atoll_app_response_head_seconds_bucket{org="o",app="quiet",service="web",le="+Inf"}
        values: 0+1x30
      - series: atoll_app_response_head_seconds_count{org="o",app="quiet",service="web"}
        values: 0+1x30
    alert_rule_test:
      - { alertname: AtollServiceSlow, eval_time: 10m }
      - alertname: AtollServiceSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: ticket, org: o, app: a, service: web }
            exp_annotations:
              summary: "o/a/web takes over 2 s for a tenth of its responses"
              description: "`atoll explain --app a` shows which hop takes the time."
