---
- name: Distribute an image to all hosts
  ansible.builtin.import_playbook: ../../playbooks/image_rollout.yml
  vars:
    image_name: tiny
    image_path: "{{ guest_image }}"
