---
- name: Give late faults of the first host time to appear
  ansible.builtin.pause:
    seconds: "{{ blixard_soak_time }}"
