---
- name: Wait until Ceph allows the host to stop
  ansible.builtin.command:
    argv: "{{ blixard_step.command }}"
  delegate_to: "{{ blixard_ceph_admin_host or inventory_hostname }}"
  register: blixard_step_result
  changed_when: false
  failed_when: false
