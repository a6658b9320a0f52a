---
# One host at a time, so that an image of the catalogue is downloaded only once.
- name: Create a guest from the user's image
  blixard.core.blixard_vm:
    name: "{{ blixard_verify_guest }}"
    node: "{{ blixard_verify_host.node }}"
    labels: {blixard-verify: "true"}
    image: "{{ blixard_verify_step.subject }}"
    memory: "{{ blixard_verify_own_vm.memory | default(omit) }}"
    firmware: "{{ blixard_verify_own_vm.firmware | default(omit) }}"
    os: "{{ blixard_verify_own_vm.os | default(omit) }}"
    cpu_model: "{{ blixard_verify_own_vm.cpu_model | default(omit) }}"
    disk_bus: "{{ blixard_verify_own_vm.disk_bus | default(omit) }}"
    tenant: "{{ blixard_verify_own_vm.tenant | default(omit) }}"
    state: stopped
    wait_timeout: "{{ blixard_verify_time_limit }}" # includes the transfer of the image
  throttle: 1

- name: Boot the guest
  blixard.core.blixard_vm:
    name: "{{ blixard_verify_guest }}"
    state: started
    wait_for: "{{ omit if blixard_verify_text else ['agent'] }}"
    wait_for_console: "{{ blixard_verify_text or omit }}"
    wait_timeout: "{{ blixard_verify_timeout }}"
  vars:
    blixard_verify_text: "{{ blixard_verify_own_vm.wait_for_console | default('login:') }}"
  register: blixard_verify_booted

- name: Record the result
  ansible.builtin.import_tasks: ../record.yml
  vars:
    blixard_verify_observation:
      seconds: "{{ blixard_verify_booted.waited }}"
