---
# A host runs either libvirt's monolithic daemon or its modular daemons. A daemon that is not running
# reads the hook and its settings when it starts.
- name: Find the libvirt daemon that is running
  ansible.builtin.command:
    argv: [systemctl, show, --property=ActiveState, --value, "{{ blixard_libvirt_unit }}"]
  loop: [libvirtd.service, virtqemud.service]
  loop_control:
    loop_var: blixard_libvirt_unit
  register: blixard_libvirt_daemons
  changed_when: false

- name: Apply the change to the libvirt daemon
  ansible.builtin.command:
    argv: [systemctl, "{{ blixard_libvirt_action }}", "{{ blixard_libvirt_unit }}"]
  loop: >-
    {{ blixard_libvirt_daemons.results | rejectattr('stdout', 'in', ['inactive', 'failed'])
       | map(attribute='blixard_libvirt_unit') | list }}
  loop_control:
    loop_var: blixard_libvirt_unit
  changed_when: true
