# shellcheck shell=bash
# Helpers shared by the collection checks.

# copy_collection CHECKOUT DIRECTORY: copies the collection below DIRECTORY and prints the copy's path.
# ansible-test writes into the collection under test, and a killed run leaves its files behind. In the checkout,
# concurrent checks and tests would mistake those files for part of the collection.
copy_collection() {
    local copy=$2/ansible_collections/blixard/core
    mkdir -p "$copy"
    tar -C "$1/ansible_collections/blixard/core" --exclude=__pycache__ -cf - . | tar -C "$copy" -xf -
    echo "$copy"
}
