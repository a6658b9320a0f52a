---
- name: Record the observation
  ansible.builtin.set_fact:
    blixard_verify_seen: "{{ blixard_verify_seen | combine({blixard_verify_step.id: blixard_verify_observation}) }}"
