---
# Reports host failures, failovers, and VMs that need an operator:
#
#   ansible-rulebook -i inventories/localhost.yml --rulebook blixard.core.report_ha
#
# The rulebook uses BLIXARD_ENDPOINT, BLIXARD_CA_FILE and BLIXARD_TOKEN (role auditor). Replace the
# debug actions with your own notifications. Optional variable, given with --env-vars or --vars:
#   BLIXARD_INDEX_FILE  file that lets a restarted rulebook resume where it stopped
- name: Report high availability events
  hosts: localhost
  sources:
    - blixard.core.events:
        types: [lease_expired, failover, crash_restart, vm_unprotected, vm_waiting]
        index_file: "{{ BLIXARD_INDEX_FILE | default('') }}"
  rules:
    - name: A host has failed
      condition: event.blixard.type == "lease_expired"
      action:
        debug:
          msg: "Node {{ event.blixard.node }} has failed (fenced by {{ event.blixard.fenced_by }})"

    - name: A VM has failed over
      condition: event.blixard.type == "failover"
      action:
        debug:
          msg: "{{ event.blixard.name }} failed over from {{ event.blixard.source }} to {{ event.blixard.target }}"

    # A waiting VM is down. Starting it from an older replica loses data, so an operator decides.
    - name: A VM cannot fail over
      condition: event.blixard.type == "vm_waiting"
      action:
        debug:
          msg: "{{ event.blixard.name }} is down and needs an operator: {{ event.blixard.message }}"

    # A new VM is unprotected until its first replica is complete, which is no fault.
    - name: A VM has lost its protection
      condition: event.blixard.type == "vm_unprotected" and event.blixard.previous == "protected"
      action:
        debug:
          msg: "{{ event.blixard.name }} would not survive a host failure: {{ event.blixard.message }}"

    - name: A guest has crashed
      condition: event.blixard.type == "crash_restart"
      action:
        debug:
          msg: "{{ event.blixard.name }} was restarted after a crash (attempt {{ event.blixard.attempt }})"
