# Turns the lines of `pangolinctl requests -o json` into the events that CrowdSec's HTTP scenarios expect.
# Copy it to /etc/crowdsec/parsers/s01-parse/pangolin.yaml.
name: pangolin-cluster/requests
description: "Parse the request log of Pangolin Cluster"
filter: "evt.Parsed.program == 'pangolin-requests'"
onsuccess: next_stage
pattern_syntax:
  PANGOLIN_OBJECT: '\{.*\}'
# The journal puts the time and the name of the program before each line.
grok:
  pattern: '^[^{]*%{PANGOLIN_OBJECT:entry}$'
  apply_on: message
nodes:
  # This drops the requests of identified people, VPN devices and banned clients, and those that a foreign page has caused.
  - filter: "JsonExtract(evt.Parsed.entry, 'canCauseBan') == 'true'"
    statics:
      - meta: service
        value: http
      - meta: log_type
        value: http_access-log
      - target: evt.StrTime
        expression: "JsonExtract(evt.Parsed.entry, 'at')"
      - meta: source_ip
        expression: "JsonExtract(evt.Parsed.entry, 'client')"
      - meta: http_status
        expression: "JsonExtract(evt.Parsed.entry, 'status')"
      - parsed: request
        expression: "JsonExtract(evt.Parsed.entry, 'path')"
      - meta: http_path
        expression: evt.Parsed.request
      - parsed: verb
        expression: "JsonExtract(evt.Parsed.entry, 'method')"
      - meta: http_verb
        expression: evt.Parsed.verb
      - parsed: target_fqdn
        expression: "JsonExtract(evt.Parsed.entry, 'host')"
      - meta: target_fqdn
        expression: evt.Parsed.target_fqdn
