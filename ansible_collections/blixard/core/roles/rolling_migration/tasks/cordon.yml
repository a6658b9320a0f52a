---
# The host's own daemon may be down, so another host makes the call.
- name: Cordon the node
  blixard.core.blixard_node:
    name: "{{ blixard_work.node }}"
    state: cordoned
    reason: "{{ blixard_mark }}"
  environment: "{{ blixard_host_environment }}"
  delegate_to: "{{ blixard_answering | reject('in', blixard_turn) | first | default(inventory_hostname) }}"
  register: blixard_cordoned
  failed_when: false
  ignore_unreachable: true

- name: Keep the node out of service
  ansible.builtin.set_fact:
    blixard_serviced: true
    blixard_failure: >-
      {{ blixard_failure }}{{ '' if blixard_cordoned.node is defined else
         ". The cordon has failed, so first run: blixard node cordon %s --reason '%s'"
         | format(blixard_member, blixard_mark) }}
