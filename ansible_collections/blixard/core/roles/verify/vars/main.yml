---
blixard_verify_directory: /var/lib/blixard-verify
blixard_verify_python: >-
  {{ ansible_facts.discovered_interpreter_python | default(ansible_python_interpreter) | default('python3')
     | regex_replace('^auto(_[a-z]+)*$', 'python3') }}
# The scripts travel as arguments. A task then needs one round trip, and nothing has to be installed first.
blixard_verify_probe: ["{{ blixard_verify_python }}", -c, "{{ lookup('ansible.builtin.file', 'probe.py') }}"]
blixard_verify_cleanup: ["{{ blixard_verify_python }}", -c, "{{ lookup('ansible.builtin.file', 'cleanup.py') }}"]
blixard_verify_in_guest: [sh, -c, "{{ lookup('ansible.builtin.file', 'guest.sh') }}", guest.sh]

blixard_verify_host: "{{ blixard_verify_plan.hosts[blixard_verify_step.guest_host | default(inventory_hostname)] }}"
# A step with a suffix has its own guest. The other steps share the host's main guest.
blixard_verify_main_guest: "{{ blixard_verify_run }}-{{ blixard_verify_host.number }}"
blixard_verify_guest: "{{ blixard_verify_main_guest }}{{ blixard_verify_step.suffix }}"

blixard_verify_observations: >-
  {{ dict(ansible_play_hosts_all
     | zip(ansible_play_hosts_all | map('extract', hostvars) | map(attribute='blixard_verify_seen', default={}))) }}

blixard_verify_network: "{{ blixard_verify_step.network | default(blixard_verify_step) }}"
blixard_verify_mac: "{{ blixard_verify_connected.vm.spec.nics[0].mac }}"
blixard_verify_mtu: "{{ blixard_verify_network.mtu }}"

blixard_verify_lease: >-
  {{ blixard_verify_ha.status.nodes | selectattr('name', 'eq', blixard_verify_host.node) | first }}
