---
# The VMs, in groups such as state_running, node_node1 and label_tier_web.
plugin: blixard.core.blixard
keyed_groups:
  - key: blixard.status.state
    prefix: state
  - key: blixard.node
    prefix: node
  - key: blixard.spec.labels
    prefix: label
