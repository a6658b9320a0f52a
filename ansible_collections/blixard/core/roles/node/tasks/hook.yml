---
- name: Check whether this version has a libvirt hook
  ansible.builtin.stat:
    path: "{{ blixard_home }}/share/blixard/libvirt/hooks/qemu.d/blixard"
  register: blixard_own_hook

- name: Create the hook directory
  ansible.builtin.file:
    path: "{{ blixard_hook | dirname }}"
    state: directory
    mode: "0755"

- name: Install the hook
  ansible.builtin.copy:
    src: "{{ blixard_own_hook.stat.path }}"
    dest: "{{ blixard_hook }}"
    remote_src: true
    mode: "0755"
  register: blixard_hook_copied
  when: blixard_own_hook.stat.exists

# An older version does not record run permits, so the hook would block all of its VMs.
- name: Remove the hook of a newer version
  ansible.builtin.file:
    path: "{{ blixard_hook }}"
    state: absent
  when: not blixard_own_hook.stat.exists

- name: Reload libvirt's hooks
  ansible.builtin.include_tasks: libvirt_daemon.yml
  vars:
    blixard_libvirt_action: try-reload-or-restart
  when: blixard_hook_copied is changed and not ansible_check_mode
