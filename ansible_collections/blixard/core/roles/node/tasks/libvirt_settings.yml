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

# libvirt refuses a migration between hosts with the same UUID. Many boards share the firmware's UUID, which is the
# default, and cloned hosts share their machine ID, so the UUID also depends on the node's name.
- name: Give the host its own UUID in libvirt
  ansible.builtin.blockinfile:
    path: "{{ blixard_libvirt_conf.split()[1] }}"
    marker: "# {mark} blixard"
    block: |
      host_uuid = "{{ (blixard_uuid_facts.stdout_lines[0] ~ blixard_settings.node.name | default('')) | to_uuid }}"
    state: "{{ blixard_libvirt_conf.split()[0] }}"
  loop: "{{ blixard_uuid_facts.stdout_lines[1:] }}"
  loop_control:
    loop_var: blixard_libvirt_conf
  register: blixard_host_uuid_written
