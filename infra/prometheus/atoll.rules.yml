# Alerting rules for Prometheus. Scrape every node's admin address, and name this file under `rule_files`.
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
