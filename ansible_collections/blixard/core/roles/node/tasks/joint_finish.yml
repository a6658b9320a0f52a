---
- name: Arm high availability again
  blixard.core.blixard_ha:
    state: armed
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  run_once: true
  when: blixard_joint_record.arm_ha

- name: Remove the record of the joint upgrade
  ansible.builtin.file:
    path: "{{ blixard_joint_record_file }}"
    state: absent
