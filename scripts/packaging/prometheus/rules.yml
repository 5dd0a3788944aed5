# Alerting rules for Pangolin Cluster. They need Prometheus 2.42 or later. See "Metrics for Prometheus" in the manual.
#
# Scrape all nodes of a cluster in one job, whose name starts with "pangolin".
#
# A fault causes one alert, however many nodes report it. `for` outlasts a restart and an election. `keep_firing_for` covers the
# time in which a new leader has yet to check the applications.
groups:
  - name: pangolin
    rules:
      # 1 if a node that Prometheus reaches has a leader.
      - record: job:pangolin_raft_contact:max
        expr: max by (job) (pangolin_raft_contact)

      # Each problem once. A node that is cut off has an old list, which counts only if no node has a leader.
      - record: job_object:pangolin_object_problems:max
        expr: |
          max by (job, kind, severity, org, object) (
            pangolin_object_problems
            unless on (job, instance) (pangolin_raft_contact == 0 and on (job) job:pangolin_raft_contact:max == 1)
          )

      - alert: PangolinApplicationDown
        expr: job_object:pangolin_object_problems:max{kind="application", severity="critical"}
        for: 1m
        keep_firing_for: 1m
        annotations:
          summary: "Application {{ $labels.object }} fails"
          description: "For the cause and the remedy, run `pangolinctl why {{ $labels.object }}`."

      # It is critical if an application has no target elsewhere.
      - alert: PangolinSiteDown
        expr: job_object:pangolin_object_problems:max{kind="site"}
        for: 1m
        keep_firing_for: 1m
        annotations:
          summary: "Site {{ $labels.object }} is offline, or keeps losing its tunnels"
          description: "Check the host of its connector. `pangolinctl status` lists the affected applications."

      - alert: PangolinNodeDown
        expr: job_object:pangolin_object_problems:max{kind="node"}
        for: 1m
        keep_firing_for: 1m
        annotations:
          summary: "Node {{ $labels.object }} is down or behind"
          description: "For the cause and the remedy, run `pangolinctl status` on another node."

      - alert: PangolinMajorityLost
        expr: job:pangolin_raft_contact:max == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The cluster has no leader, and accepts no changes"
          description: >-
            Run `pangolinctl status` on each node.
            {{- range printf "max by (peer) (pangolin_peer_up{job=%q}) == 0" $labels.job | query | sortByLabel "peer" }}
            Node {{ .Labels.peer }} does not respond.
            {{- end }}

      - alert: PangolinClusterUnreachable
        expr: max by (job) (up{job=~"pangolin.*"}) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus gets metrics from no node"
          description: "All nodes are down, or the page Targets of Prometheus shows another reason."

      # Not for a node that another alert reports. The last metrics of a target contain its name.
      - alert: PangolinScrapeFailed
        expr: |
          (up{job=~"pangolin.*"} == 0 and on (job) job:pangolin_raft_contact:max == 1)
          unless on (job, instance) (
            last_over_time(pangolin_node_info[1d])
            and on (job, name) label_replace(job_object:pangolin_object_problems:max{kind="node"}, "name", "$1", "object", "(.*)")
          )
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus gets no metrics from {{ $labels.instance }}"
          description: "The page Targets of Prometheus shows the reason. Check the address, the firewall and the token."

      - alert: PangolinJobMissing
        expr: absent(up{job=~"pangolin.*"})
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus has no job for Pangolin Cluster"
          description: "Scrape the nodes in a job whose name starts with pangolin. Otherwise the loss of all nodes causes no alert."

      - alert: PangolinCriticalProblem
        expr: job_object:pangolin_object_problems:max{severity="critical", kind!~"application|site|node|quorum"}
        for: 2m
        keep_firing_for: 1m
        annotations:
          summary: "Critical problem of the kind {{ $labels.kind }}: {{ $labels.object }}"
          description: "For the cause and the remedy, run `pangolinctl status`."

      - alert: PangolinWarning
        expr: job_object:pangolin_object_problems:max{severity="warning", kind!~"site|node|quorum"}
        for: 5m
        keep_firing_for: 1m
        annotations:
          summary: "Warning of the kind {{ $labels.kind }}: {{ $labels.object }}"
          description: "For the cause and the remedy, run `pangolinctl status`."
