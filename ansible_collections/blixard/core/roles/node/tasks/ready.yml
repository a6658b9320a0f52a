---
# systemd already reports the daemon as started while it waits for libvirt or for other nodes.
- name: Poll the daemon's readiness endpoint
  ansible.builtin.uri:
    url: http://localhost/ready
    unix_socket: "{{ blixard_socket }}"
    return_content: true
  register: blixard_ready
  until: blixard_ready.status == 200
  retries: 90
  delay: 1
