---
- name: Wait until Ceph allows the host to stop
  ansible.builtin.command:
    argv: "{{ blixard_ceph_script + [blixard_ceph_timeout | string] + blixard_ceph_arguments }}"
  delegate_to: "{{ blixard_ceph_admin_host or inventory_hostname }}"
  register: blixard_ceph_answer
  changed_when: false
  failed_when: false

- name: Refuse to stop daemons that Ceph needs
  ansible.builtin.fail:
    msg: "{{ blixard_ceph_answer.stdout | default('') or blixard_ceph_answer.msg }}"
  when: blixard_ceph_answer.rc | default(1) != 0
