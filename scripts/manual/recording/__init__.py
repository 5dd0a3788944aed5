"""Records the outputs that the manual shows.

`pages` finds the marked commands. For each page, `sandbox` starts a process in new namespaces, in which `session` creates the hosts
(network.sh) and the cluster (bin/create-cluster), and runs the commands in a `terminal`. `masks` handles values that differ between runs.
"""
