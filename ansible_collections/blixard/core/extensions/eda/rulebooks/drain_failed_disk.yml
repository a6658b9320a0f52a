---
# Drains a node whose disk fails:
#
#   ansible-rulebook -i inventories/localhost.yml --rulebook blixard.core.drain_failed_disk
#
# The drain uses BLIXARD_ENDPOINT, BLIXARD_CA_FILE and BLIXARD_TOKEN (role operator).
# Optional variables, given with --env-vars or --vars:
#   BLIXARD_EVENTS_TOKEN  token that reads the events (role auditor); not needed if BLIXARD_TOKEN is an admin's
#   BLIXARD_INDEX_FILE    file that lets a restarted rulebook resume where it stopped
- name: Drain a node whose disk fails
  hosts: localhost
  match_multiple_rules: true
  sources:
    - blixard.core.events:
        types: [disk_failed]
        token: "{{ BLIXARD_EVENTS_TOKEN | default('') }}"
        index_file: "{{ BLIXARD_INDEX_FILE | default('') }}"
  rules:
    - name: Report every failure
      condition: event.blixard.type == "disk_failed"
      action:
        debug:
          msg: "Disk failure on {{ event.blixard.node }}: {{ event.blixard.cause }}, {{ event.blixard.resource }}"

    - name: Drain the node
      condition: event.blixard.type == "disk_failed"
      # A fault that affects all nodes at once must not drain all of them.
      throttle:
        once_within: 1 hour
        group_by_attributes:
          - event.blixard.cluster
      action:
        run_module:
          name: blixard.core.blixard_node
          module_args:
            name: "{{ event.blixard.node }}"
            state: drained
            unmovable: leave
            reason: "disk failure ({{ event.blixard.cause }})"
            caller: rulebook drain_failed_disk
          # The cluster rejects a drain while another drain or rebalance is in progress.
          retries: 10
          delay: 60
