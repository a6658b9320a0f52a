---
- name: Check whether this version orders the host's services
  ansible.builtin.stat:
    path: "{{ blixard_home }}/share/blixard/systemd/blixard-host-services.target"
  register: blixard_own_order

- name: Keep local storage and tunnels running until the guests have shut down
  ansible.builtin.copy:
    src: "{{ blixard_home }}/share/blixard/systemd/{{ item }}"
    dest: /etc/systemd/system/{{ item | dirname }}/ # with the slash, a missing directory is created
    remote_src: true
    mode: "0644"
    directory_mode: "0755"
  loop: [blixard-host-services.target, wg-quick@.service.d/blixard.conf]
  when: blixard_own_order.stat.exists
