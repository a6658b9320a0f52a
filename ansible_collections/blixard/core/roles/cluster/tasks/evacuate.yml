---
- name: Move all VMs and detached volumes off the node
  ansible.builtin.command:
    argv: >-
      {{ ['blixard', 'node', 'drain', blixard_remove, '--all', '--reason', 'being removed'] + blixard_dry_run_option }}
  vars:
    blixard_dry_run_option: "{{ ['--dry-run'] if ansible_check_mode else [] }}"
  register: blixard_evacuated
  changed_when: true
  check_mode: false

- name: Show the target of each VM
  ansible.builtin.debug:
    msg: "{{ blixard_evacuated.stdout }}"

- name: List the images
  blixard.core.blixard_image_info:
    transport: target
  register: blixard_stored

# The command adds to an image's prefetch list; the module would replace it.
- name: Copy the images that only this node has
  ansible.builtin.command:
    argv: [blixard, image, prefetch, --timeout, 1h, "{{ item.name }}:{{ item.version }}", "{{ blixard_member }}"]
  loop: "{{ blixard_stored.images | selectattr('holders', 'eq', [blixard_remove]) }}"
  loop_control:
    label: "{{ item.name }}:{{ item.version }}"
  changed_when: true
