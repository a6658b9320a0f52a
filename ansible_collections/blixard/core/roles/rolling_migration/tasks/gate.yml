---
- name: Wait until the node has caught up with the cluster
  blixard.core.blixard_node_info:
    include_witness: true
    name: "{{ blixard_member }}"
    wait: true
    wait_timeout: "{{ blixard_health_timeout }}"
  environment: "{{ blixard_host_environment }}"

- name: Wait until the hypervisor responds
  ansible.builtin.command:
    argv: "{{ blixard_guests_command }}"
  register: blixard_answer
  changed_when: false
  until: blixard_answer.rc == 0
  retries: "{{ (blixard_health_timeout / 2) | int }}"
  delay: 2
  when: blixard_has_guests

- name: Wait until the etcd member has caught up
  ansible.builtin.command:
    argv: [/usr/local/sbin/blixard-etcd, well, "{{ blixard_health_timeout }}"]
  changed_when: false
  when: inventory_hostname in blixard_etcd_of_turn
