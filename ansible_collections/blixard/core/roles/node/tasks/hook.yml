---
- name: Create the hook directory
  ansible.builtin.file:
    path: "{{ blixard_hook | dirname }}"
    state: directory
    mode: "0755"

- name: Install the hook
  ansible.builtin.copy:
    src: "{{ blixard_home }}/share/blixard/libvirt/hooks/qemu.d/blixard"
    dest: "{{ blixard_hook }}"
    remote_src: true
    mode: "0755"
  register: blixard_hook_copied

- name: Reload libvirt's hooks
  ansible.builtin.include_tasks: libvirt_daemon.yml
  vars:
    blixard_libvirt_action: try-reload-or-restart
  when: blixard_hook_copied is changed and not ansible_check_mode
