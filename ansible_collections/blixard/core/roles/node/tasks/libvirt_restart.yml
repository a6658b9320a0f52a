---
- name: Write libvirt's settings
  ansible.builtin.import_tasks: libvirt_settings.yml
  diff: false # the check has shown the diff

# libvirtd reads its settings only when it starts. Guests keep running.
- name: Restart libvirt
  ansible.builtin.import_tasks: libvirt_daemon.yml
  vars:
    blixard_libvirt_action: try-restart
