# shellcheck shell=bash
# What the checks of the collection share.

# copy_collection CHECKOUT DIRECTORY: makes a copy below DIRECTORY, and prints where it is.
# ansible-test writes into the collection that it tests, and a run that is killed leaves that there.
# In the checkout, checks and tests that run at the same time would take it for the collection's own.
copy_collection() {
    local copy=$2/ansible_collections/blixard/core
    mkdir -p "$copy"
    tar -C "$1/ansible_collections/blixard/core" --exclude=__pycache__ -cf - . | tar -C "$copy" -xf -
    echo "$copy"
}
