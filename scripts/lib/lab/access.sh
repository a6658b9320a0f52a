# shellcheck shell=bash
# SSH keys, SSH configuration, Ansible inventory and /etc/hosts for reaching the lab's hosts by name.

# make_keys: creates one login key and one host key, both shared by all hosts.
make_keys() {
    local name owner=${SUDO_UID:-$(id -u)}:${SUDO_GID:-$(id -g)}
    for name in key host_key; do
        if [ ! -f "$STATE/$name.pub" ]; then
            rm -f "$STATE/$name"
            ssh-keygen -q -t ed25519 -N '' -C "blixard-lab" -f "$STATE/$name"
        fi
    done
    # ssh rejects a key that others can read, so the key must belong to the user who ran sudo.
    chown "$owner" "$STATE/key"
    echo "lab $(cat "$STATE/host_key.pub")" >"$STATE/known_hosts"
}

write_addresses() {
    write_ssh_config >"$STATE/ssh_config"
    write_inventory >"$STATE/inventory.json"
    local host
    for host in $(hosts); do
        if [ "$(state_of "$host")" != frozen ]; then write_hosts "$host" >"$(root_of "$host")/etc/hosts"; fi
    done
}

write_ssh_config() {
    local host
    cat <<EOT
Host node*
    User root
    IdentityFile "$STATE/key"
    IdentitiesOnly yes
    UserKnownHostsFile "$STATE/known_hosts"
    HostKeyAlias lab
    ConnectTimeout 30
    LogLevel ERROR
EOT
    for host in $(hosts); do printf 'Host %s\n    HostName %s\n' "$host" "$(address_of "$host")"; done
}

# For inventories/lab.
write_inventory() {
    local host vars=()
    for host in $(hosts); do vars+=("\"$host\": {\"lab_address\": \"$(address_of "$host")\"$(wheelhouse_of "$host")}"); done
    cat <<EOT
{"lab": {"hosts": [$(hosts | sed 's/.*/"&"/' | paste -sd,)],
         "vars": {"ansible_ssh_common_args": "-F '$STATE/ssh_config'", "ansible_become": false,
                  "ansible_python_interpreter": "/usr/bin/python3",
                  "ansible_control_path": "%(directory)s/$(socket_name)"}},
 "blixard": {"children": ["lab"]},
 "_meta": {"hostvars": {$(IFS=, && echo "${vars[*]}")}}}
EOT
}

# wheelhouse_of HOST: prints an extra host variable for bare hosts, which need wheels to install Blixard.
wheelhouse_of() {
    if [ "$BARE" = yes ]; then echo ", \"blixard_wheelhouse\": \"$(layer wheels "$(release_of "$1")")/wheels.tar\""; fi
}

# socket_name: prints the name of the SSH control socket for a host (%h). Ansible's default depends only on the
# host name, so it could reuse a connection to node1 of another lab, or of this lab before a `down`.
socket_name() {
    echo "lab-$(sha256sum "$STATE/host_key.pub" | cut -c 1-12)-%%h"
}

# Stands in for DNS.
write_hosts() {
    local host
    echo "127.0.0.1 localhost"
    for host in $(hosts); do
        if [ "$host" = "$1" ]; then echo "$(own_address_of "$host") $host"; else echo "$(address_of "$host") $host"; fi
    done
}
