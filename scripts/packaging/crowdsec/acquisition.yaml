# Lets CrowdSec read the output of all instances of pangolin-requests@.service. Other programs can't forge the name of their slice.
# Copy it to /etc/crowdsec/acquis.d/pangolin.yaml.
source: journalctl
journalctl_filter:
  - "_SYSTEMD_SLICE=pangolin_requests.slice"
labels:
  type: pangolin-requests
