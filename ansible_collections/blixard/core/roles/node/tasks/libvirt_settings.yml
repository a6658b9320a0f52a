---
- name: Point libvirt to the directory for migration certificates
  ansible.builtin.blockinfile:
    path: "{{ blixard_qemu_conf }}"
    marker: "# {mark} blixard"
    block: |
      migrate_tls_x509_cert_dir = "{{ blixard_migration_certificates }}"
      migrate_tls_x509_verify = 1
    state: "{{ 'present' if blixard_uses_native_tls | bool and not blixard_own_tls_settings.stdout else 'absent' }}"
  register: blixard_qemu_conf_written
