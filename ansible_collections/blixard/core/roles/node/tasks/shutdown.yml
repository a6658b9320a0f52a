---
# By default libvirt-guests waits up to 300 s for each guest in turn, and systemd cuts the power after 30 min.
# The file is a shell script, so a value that the operator sets further down takes precedence.
- name: Shut down all guests in parallel when the host shuts down
  ansible.builtin.lineinfile:
    path: "{{ blixard_libvirt_guests }}"
    line: PARALLEL_SHUTDOWN=1000
    insertbefore: BOF
    create: true
    mode: "0644"
