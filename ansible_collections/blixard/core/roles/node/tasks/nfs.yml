---
- name: Read the mount tables
  ansible.builtin.import_tasks: mount_tables.yml

- name: Set up each NFS mount
  ansible.builtin.include_tasks: nfs_mount.yml
  loop: >-
    {{ blixard_nfs_mounts | blixard.core.as_list('dict') | blixard.core.nfs_mounts(blixard_fstab, blixard_mounted) }}
  loop_control:
    loop_var: blixard_mount
    label: "{{ blixard_mount.path }}"

- name: Install the service that retries failed mounts
  ansible.builtin.copy:
    src: blixard-nfs-mounts.service
    dest: /etc/systemd/system/
    mode: "0644"
  register: blixard_mounts_unit

- name: Enable the service that retries failed mounts
  ansible.builtin.systemd_service:
    name: blixard-nfs-mounts.service
    enabled: true
    daemon_reload: true
  when: not (ansible_check_mode and blixard_mounts_unit is changed)
