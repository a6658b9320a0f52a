---
# A workflow's lock stays, without this node. A lock that is not the node's own is left alone.
- name: Read the nodes of the workflow's maintenance lock
  blixard.core.blixard_maintenance_lock:
    state: renewed
    owner: "{{ blixard_lock_owner }}"
    caller: "{{ blixard_job }}"
  register: workflow_lock
  failed_when: workflow_lock is failed and workflow_lock.error.reason | default('') != 'maintenance_lock_lost'
  when: blixard_lock_owner | default('') | length > 0

- name: Remove the node from the workflow's maintenance lock
  blixard.core.blixard_maintenance_lock:
    state: renewed
    owner: "{{ blixard_lock_owner }}"
    nodes: "{{ workflow_lock.lock.nodes | reject('eq', blixard_node_name | string) | list }}"
    quorum: ignore
    caller: "{{ blixard_job }}"
  when: workflow_lock.lock is defined and workflow_lock.lock.owner | default('') == blixard_lock_owner

- name: Release the node's own maintenance lock
  blixard.core.blixard_maintenance_lock:
    state: released
    owner: "{{ blixard_node_lock_owner }}"
    caller: "{{ blixard_job }}"
