---
# libvirtd does not start if qemu.conf names a directory that does not exist, so the directory comes first.
- name: Create the parent of the directory for migration certificates
  ansible.builtin.command:
    argv: [install, --directory, --mode=0755, "{{ blixard_migration_certificates | dirname }}"]
    creates: "{{ blixard_migration_certificates | dirname }}"

- name: Create the directory for migration certificates
  ansible.builtin.file:
    path: "{{ blixard_migration_certificates }}"
    state: directory
    owner: root
    mode: "0750"

- name: Ask libvirt for QEMU's group
  ansible.builtin.command:
    argv:
      - timeout
      - "120"
      - virsh
      - --readonly
      - --connect={{ blixard_settings.vm.libvirt_uri | default('qemu:///system') }}
      - capabilities
  register: blixard_capabilities
  changed_when: false
  failed_when: false # libvirt may be stopped until blixardd starts it
  check_mode: false

- name: Look for QEMU's usual groups in case libvirt does not answer
  ansible.builtin.command:
    argv: [getent, group, libvirt-qemu, qemu]
  register: blixard_usual_groups
  changed_when: false
  failed_when: not blixard_usual_groups.stdout
  check_mode: false
  when: "'<model>dac</model>' not in blixard_capabilities.stdout"

- name: Let QEMU read the migration certificates
  ansible.builtin.file:
    path: "{{ blixard_migration_certificates }}"
    state: directory
    group: >-
      {{ blixard_capabilities.stdout | regex_findall('>[+][0-9]+:[+]([0-9]+)</baselabel>') | first
         if blixard_usual_groups is skipped else blixard_usual_groups.stdout.split(':') | first }}
    mode: "0750"

- name: Look for the operator's own settings for migration with TLS
  ansible.builtin.command:
    argv:
      - sed
      - --quiet
      - /^# BEGIN blixard/,/^# END blixard/d; /^\s*migrate_tls_x509_\(cert_dir\|verify\)\s*=/p
      - "{{ blixard_qemu_conf }}"
  register: blixard_own_tls_settings
  changed_when: false
  check_mode: false

# Prints the host's identity, and then each file with the state of the role's block. The operator's own setting wins.
- name: Look for the operator's own setting of the host's UUID
  ansible.builtin.command:
    argv: "{{ ['sh', '-c', blixard_uuid_script, 'sh'] + blixard_libvirt_confs }}"
    expand_argument_vars: false
  vars:
    blixard_uuid_script: |
      echo "$(cat /etc/machine-id) $(uname -n)"
      for file; do
        [ -f "$file" ] || continue
        own=$(sed --quiet '/^# BEGIN blixard/,/^# END blixard/d; /^\s*host_uuid/p' "$file")
        if [ -n "$own" ]; then echo "absent $file"; else echo "present $file"; fi
      done
  register: blixard_uuid_facts
  changed_when: false
  check_mode: false

- name: Check whether libvirt's settings are outdated
  ansible.builtin.import_tasks: libvirt_settings.yml
  check_mode: true

- name: Restart libvirt with the new settings
  ansible.builtin.include_tasks: service_locked.yml
  vars:
    blixard_service_change: {reason: restart of libvirt, tasks: libvirt_restart.yml}
  when: (blixard_qemu_conf_written is changed or blixard_host_uuid_written is changed) and not ansible_check_mode
