# Cases for `promtool test rules`, with the real durations. Each value of a series lasts 15 seconds.
rule_files: [../../scripts/packaging/prometheus/rules.yml]
evaluation_interval: 15s

tests:
  - name: a restart of the leader causes no alert
    interval: 15s
    input_series:
      - { series: 'up{job="pangolin", instance="a"}', values: 1x3 0x2 1x20 }
      - { series: 'up{job="pangolin", instance="b"}', values: 1x27 }
      - { series: 'pangolin_raft_contact{job="pangolin", instance="a"}', values: 1x3 stale _ _ 0 1x19 }
      - { series: 'pangolin_raft_contact{job="pangolin", instance="b"}', values: 1x3 0 1x22 }
      - series: 'pangolin_object_problems{job="pangolin", instance="b", kind="node", severity="warning", object="n1"}'
        values: _x5 1 1 1 stale
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[1h])
        eval_time: 6m
        exp_samples: []

  - name: a lost node causes one alert, and a node without metrics another
    interval: 15s
    input_series:
      - { series: 'up{job="pangolin", instance="a"}', values: 1 0x40 }
      - { series: 'up{job="pangolin", instance="b"}', values: 1x41 }
      - { series: 'up{job="pangolin", instance="c"}', values: 0x41 }
      - { series: 'up{job="printer", instance="d"}', values: 0x41 }
      - { series: 'pangolin_node_info{job="pangolin", instance="a", name="n1"}', values: 1 stale }
      - { series: 'pangolin_raft_contact{job="pangolin", instance="b"}', values: 1x41 }
      - series: 'pangolin_object_problems{job="pangolin", instance="b", kind="node", severity="warning", object="n1"}'
        values: _ _ 1x39
    promql_expr_test:
      - expr: group by (alertname, object, instance) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="PangolinNodeDown", object="n1"}', value: 1 }
          - { labels: '{alertname="PangolinScrapeFailed", instance="c"}', value: 1 }

  - name: an alert continues while a new leader checks the application
    interval: 15s
    input_series:
      - { series: 'up{job="pangolin", instance="a"}', values: 1x20 }
      - series: 'pangolin_object_problems{job="pangolin", instance="a", kind="application", severity="critical", org="lab", object="wiki.lab.test"}'
        values: 1x7 stale _ 1x10
    alert_rule_test:
      - alertname: PangolinApplicationDown
        eval_time: 2m15s
        exp_alerts:
          - exp_labels: { job: pangolin, kind: application, severity: critical, org: lab, object: wiki.lab.test }
            exp_annotations:
              summary: Application wiki.lab.test fails
              description: For the cause and the remedy, run `pangolinctl why wiki.lab.test`.

  - name: the old list of a node that is cut off is ignored
    interval: 15s
    input_series:
      - { series: 'up{job="pangolin", instance="a"}', values: 1x20 }
      - { series: 'pangolin_raft_contact{job="pangolin", instance="a"}', values: 0x20 }
      - { series: 'pangolin_raft_contact{job="pangolin", instance="b"}', values: 1x20 }
      - series: 'pangolin_object_problems{job="pangolin", instance="a", kind="site", severity="critical", object="lab/home"}'
        values: 1x20
    promql_expr_test:
      - { expr: ALERTS, eval_time: 5m, exp_samples: [] }

  - name: a lost majority causes one alert, which names the nodes
    interval: 15s
    input_series:
      - { series: 'up{job="pangolin", instance="a"}', values: 1x20 }
      - { series: 'up{job="pangolin", instance="b"}', values: 0x20 }
      - { series: 'up{job="pangolin", instance="c"}', values: 0x20 }
      - { series: 'pangolin_raft_contact{job="pangolin", instance="a"}', values: 0x20 }
      - { series: 'pangolin_peer_up{job="pangolin", instance="a", peer="n2"}', values: 0x20 }
      - { series: 'pangolin_peer_up{job="pangolin", instance="a", peer="n3"}', values: 0x20 }
    promql_expr_test:
      - { expr: count(ALERTS), eval_time: 5m, exp_samples: [{ labels: "{}", value: 1 }] }
    alert_rule_test:
      - alertname: PangolinMajorityLost
        eval_time: 5m
        exp_alerts:
          - exp_labels: { job: pangolin, severity: critical }
            exp_annotations:
              summary: The cluster has no leader, and accepts no changes
              description: Run `pangolinctl status` on each node. Node n2 does not respond. Node n3 does not respond.

  - name: the loss of all nodes causes one alert, also beside another cluster
    interval: 15s
    input_series:
      - { series: 'up{job="pangolin", instance="a"}', values: 0x20 }
      - { series: 'up{job="pangolin", instance="b"}', values: 0x20 }
      - { series: 'up{job="pangolin-test", instance="c"}', values: 1x20 }
      - { series: 'pangolin_raft_contact{job="pangolin-test", instance="c"}', values: 1x20 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS)
        eval_time: 5m
        exp_samples: [{ labels: '{alertname="PangolinClusterUnreachable", job="pangolin"}', value: 1 }]

  - name: other problems and a job with another name cause alerts
    interval: 15s
    input_series:
      - { series: 'up{job="proxy", instance="a"}', values: 1x24 }
      - series: 'pangolin_object_problems{job="proxy", instance="a", kind="disk", severity="critical", object="n1"}'
        values: 1x24
      - series: 'pangolin_object_problems{job="proxy", instance="a", kind="application", severity="warning", object="wiki.lab.test"}'
        values: 1x24
    promql_expr_test:
      - expr: count by (alertname, object) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="PangolinCriticalProblem", object="n1"}', value: 1 }
          - { labels: '{alertname="PangolinWarning", object="wiki.lab.test"}', value: 1 }
          - { labels: '{alertname="PangolinJobMissing"}', value: 1 }
