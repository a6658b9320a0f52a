---
- name: Check that no other run has taken over the host
  blixard.core.blixard_maintenance_lock:
    state: renewed
    owner: "{{ blixard_lock_owner or omit }}"
    wait_timeout: "{{ blixard_health_timeout }}"
  environment: "{{ blixard_host_environment }}"

# A VM that cannot migrate back keeps running on its current node, so this does not stop the run.
- name: Activate the node and migrate its VMs back
  blixard.core.blixard_node:
    name: "{{ blixard_member }}"
    state: active
    return_vms: "{{ blixard_return }}"
    at_once: "{{ blixard_moves_at_once }}"
    deadline: "{{ blixard_return_timeout }}"
    wait_timeout: "{{ blixard_return_timeout | int + 60 if blixard_return_timeout | int else omit }}"
  environment: "{{ blixard_host_environment }}"
  register: blixard_returned
  failed_when: blixard_returned.error is defined and blixard_returned.node.state | default('') != 'active'
  when: blixard_has_guests
