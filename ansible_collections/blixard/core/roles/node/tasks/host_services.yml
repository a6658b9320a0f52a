---
- name: Keep local storage and tunnels running until the guests have shut down
  ansible.builtin.copy:
    src: "{{ blixard_home }}/share/blixard/systemd/{{ item }}"
    dest: /etc/systemd/system/{{ item | dirname }}/ # with the slash, a missing directory is created
    remote_src: true
    mode: "0644"
    directory_mode: "0755"
  loop: [blixard-host-services.target, wg-quick@.service.d/blixard.conf]
