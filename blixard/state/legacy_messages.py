"""The older wording of messages, which the state stores below feature level REASONS_LEVEL.

Refusals and a few status messages are stored in the state, and every node must store the same
bytes. While a cluster may still contain an older version, and whenever an old log is replayed, a
message is therefore converted to the older version's wording before it is stored.

A feature level is a version of the log's commands and rules. A level becomes active once every node
supports it.
"""

from __future__ import annotations

import re
from functools import cache

from msgspec import UNSET
from msgspec.structs import replace

from blixard.model.replicated.records import Outcome
from blixard.state.replay_levels import REASONS_LEVEL

LEGACY_WORDING = {
    "the limit of {} policies is reached: combine several policies into one": (
        "there are {} policies, and no more can be kept: put several into one"
    ),
    "the limit of {} tenants with quotas is reached": ("{} tenants have quotas: no more can"),
    "quota {} of tenant {} is {}: {} used, {} more requested": (
        "quota {} of tenant {} is {}: {} used, {} more asked"
    ),
    "token {} already exists: generate another ID": ("token {} exists: draw another id"),
    "token {} is already named {}: choose another name, or revoke that token first": (
        "token {} is called {}: take another name, or revoke that one first"
    ),
    "VM {} is {}: stop the VM before replacing its disks": (
        "VM {} is {}: it has to be stopped to get other disks"
    ),
    "VM {} has the snapshots {}, which would be lost with its disks: delete them first, or "
    "restore the VM under another name": (
        "VM {} has the snapshots {}, which would go with its disks: delete them first, or restore "
        "it under another name"
    ),
    "node {} is reachable, so its host is not off": ("node {} answers: its host is not off"),
    "the limit of {} schedules is reached: use one schedule for many VMs": (
        "there are {} schedules, and no more can be kept: one can have many VMs"
    ),
    "node {} has a complete copy of VM {} from an unfinished migration: blixard operation resolve "
    "{} --host-is-off finishes the migration without data loss": (
        "node {} has VM {} whole, from a move that it waits to finish: blixard operation resolve "
        "{} --host-is-off lets it go on, and loses nothing"
    ),
    "promoting the replica to the VM's disk": ("its copy becomes its disk"),
    "VM {} failed over to its replica": ("VM {} was recovered from its copy"),
    "feature level {} is not supported by {}: install a newer version there": (
        "feature level {} is unknown to {}: install a newer version there"
    ),
    "a node may report only its own image replicas": ("a node reports only what it holds itself"),
    "image {} belongs to another tenant: choose another name": (
        "there is an image {} that is not yours: choose another name"
    ),
    "VM {} uses an image {} with sha256 {}, and a name cannot refer to two contents": (
        "VM {} has an image {} with sha256 {}, and a name stands for one content"
    ),
    "the disk replica of {}": ("the copy of {}"),
    "image {} needs {} complete replicas besides the one on {}; reachable nodes that share a "
    "replica: {}": (
        "image {} has to have {} whole copies without the one on {}; nodes that share one and "
        "answer: {}"
    ),
    "node {} has been unreachable since {} UTC": ("node {} has not answered since {} UTC"),
    "a batch operation requires a plan": ("an operation with several VMs has a plan"),
    "a batch operation must handle at least one VM at a time": ("one VM at a time is the least"),
    "operation {} ({}) is in progress: wait for it to end, or cancel it": (
        "operation {} ({}) is under way: wait for it, or cancel it"
    ),
    "operation {} cannot enter state {}": ("operation {} is never {}"),
    "the step of VM {} starts together with its migration": ("the move of VM {} begins by itself"),
    "{} was removed from the cluster": ("{} is gone"),
    "VM {} is already on node {}": ("VM {} is on node {} already"),
    "VM {} has no disk yet: wait until the disk is created": (
        "VM {} has no disk yet: wait until it is made"
    ),
    "the guest of VM {} has not released the volumes {}": (
        "the guest of VM {} has not let go of the volumes {}"
    ),
    "node {} still has files of VM {} from operation {}: the node removes them automatically when "
    "it is reachable again": (
        "node {} still has files of VM {} from operation {}: it removes them by itself once it "
        "answers"
    ),
    "{} cannot advance operation {} from {} to {}": ("{} cannot take operation {} from {} to {}"),
    "operation {} has already ended: {}": ("operation {} is over: {}"),
    "operation {} is {}: there is nothing to resolve": (
        "operation {} is {}: nothing is to be resolved"
    ),
    "node {} is reachable, and will itself finish the migration of VM {}": (
        "node {} answers, and knows by itself what became of VM {}"
    ),
    "node {} has no complete copy of VM {}: the only copy is on {}": (
        "node {} does not have VM {} whole: its one copy is on {}"
    ),
    "an operator confirmed that the host of {} is off": ("the host of {} was said to be off"),
    "a node may report only its own files": ("a node tells only of its own files"),
    "operation {} is a batch operation: specify the migration of a single VM": (
        "operation {} has several VMs: name the one that moves the VM"
    ),
    "enrolment token {} already exists: generate another ID": (
        "enrolment token {} exists: draw another id"
    ),
    "an enrolment token must admit at least 1 host": ("a token is for 1 host or more"),
    "a token for {} hosts cannot admit voters, because anyone who obtains it could outvote the "
    "cluster: create one token per voter, or admit agents and promote them": (
        "a token for {} hosts makes no voters, since whoever finds it could outvote the cluster: "
        "make one for each, or for agents and promote them"
    ),
    "{}: request a new token": ("{}: ask for another one"),
    "enrolment token {} admits the role {}, not {}": ("enrolment token {} makes a {}, not a {}"),
    "{} is already a member: choose another name, or remove that member first": (
        "{} is a member already: choose another name, or remove it first"
    ),
    "invalid member ID {}": ("no member has the number {}"),
    "{} supports feature level {}, but the cluster uses level {}: install the version that the "
    "other nodes run": (
        "{} knows feature level {} and the cluster works in {}: install the version that its "
        "members run"
    ),
    "only {} has {}: delete them first, or confirm that the data is lost": (
        "{} alone has {}: delete them first, or say that they are lost"
    ),
    "the cluster has the maximum of {} voters, because more would slow down every change: demote "
    "a voter first, or keep this node as a non-voter": (
        "the cluster has {} voters, and more would only slow each change down: demote one first, "
        "or keep this node without a vote"
    ),
    "{} is the only voter, and the cluster would have no quorum without it: promote another node "
    "to voter first": (
        "{} is the only voter, and nobody could decide without it: make another member a voter "
        "first"
    ),
    "a node may report only its own description": ("a node describes only itself"),
    "the data that the VMs {} wrote since their last replication (these VMs would fail over to "
    "their replicas and stay stopped)": (
        "what the VMs {} wrote since their last copies (these VMs would stay, off, where their "
        "copies are)"
    ),
    "node {} has a capacity of {} MiB: {} are in use, VM {} needs {}": (
        "node {} gives its guests {} MiB: {} are taken, VM {} needs {}"
    ),
    "node {} has a capacity of {} virtual CPUs: {} are in use, VM {} needs {}": (
        "node {} gives its guests {} virtual CPUs: {} are taken, VM {} needs {}"
    ),
    "the disk of node {} has {} MiB available: the files of VM {} need {}": (
        "the disk of node {} has {} MiB for more: the files of VM {} need {}"
    ),
    "a node may report only its own disk space": ("a node tells only of its own disk"),
    "node {} is cordoned{}: no VM is placed or started there until you run 'blixard node uncordon "
    "{}'": (
        "node {} is cordoned{}: it takes no new VMs, and starts none, until somebody says "
        "'blixard node uncordon {}'"
    ),
    "it could not be migrated off node {}, and starts again when the node is uncordoned": (
        "it could not leave node {}, and starts again once that takes VMs"
    ),
    "node {} has not set aside the old disks of VM {} yet: the node does so automatically when it "
    "is reachable again": (
        "node {} has not set the old disks of VM {} aside yet: it does that by itself once it "
        "answers"
    ),
    "each replica of a VM must be on a different node": ("each copy of a VM is on another node"),
    "a node may report only its own VM replicas": ("a node tells only of its own copies"),
    "VM {} is being migrated to another node": ("VM {} is on its way to another node"),
    "VM {} has no disk yet: the VM is itself being cloned": (
        "VM {} has no disk of its own yet: it is being cloned itself"
    ),
    "VM {} has the volumes {}, and only its root disk can be copied: detach the volumes first": (
        "VM {} has the volumes {}, and its root disk alone can be copied: detach them first"
    ),
    "VM {} has saved memory, so its disk may lack recent writes: start the VM, then stop it to "
    "get a consistent disk": (
        "VM {} was saved with its memory, which has what its disk still lacks: start it, and stop "
        "it for a whole disk"
    ),
    "VM {} has the snapshots {}, which are stored in its disk and would be copied with it: delete "
    "them first": (
        "VM {} has the snapshots {}, which lie in its disk and would be copied with it: delete "
        "them first"
    ),
    "the disk of VM {} is on {}, not {}": ("the disk of VM {} lies on {}, not {}"),
    "a new VM must be in its initial state": ("a new VM has no history"),
    "{} bytes is less than the size of the disk of {}: a disk cannot shrink": (
        "{} bytes are fewer than the disk of {} has: it only grows"
    ),
    "the report refers to a power request that was never made": (
        "reports a power order that was never given"
    ),
    "VM {} has no unencrypted secret": ("VM {} holds no secret in the clear"),
    "VM {} is failing over to its replica: wait until the failover is complete": (
        "VM {} is being recovered from its copy: wait until it has its disks"
    ),
    "VM {} is being restored from a backup: try again later": (
        "VM {} is just getting the disks of a backup: try again"
    ),
    "VM {} is being migrated from {} to {}: wait for operation {}, or cancel it": (
        "VM {} is on its way from {} to {}: wait for operation {}, or cancel it"
    ),
    "VM {} already has a snapshot {}": ("VM {} has a snapshot {} already"),
    "the guest of VM {} has not released {} yet, which the snapshot would include: wait until the "
    "guest has done so": (
        "the guest of VM {} has not let go of {} yet, which the snapshot would hold: wait until "
        "it has"
    ),
    "VM {} has the maximum of {} snapshots: delete one first": (
        "VM {} has {} snapshots, as many as it may: delete one first"
    ),
    "VM {} has the snapshots {}, which include its volumes: delete the snapshots first": (
        "VM {} has the snapshots {}, which hold its volumes: delete them first"
    ),
    "the guest of VM {} may still use the volume {}, which stays with tenant {}: detach the "
    "volume, and transfer the VM after the guest has released it": (
        "the guest of VM {} may still have the volume {}, which stays with tenant {}: detach it "
        "first, and move the VM once it is let go"
    ),
    "{} MiB is less than the size of volume {}: a volume cannot shrink": (
        "{} MiB are fewer than volume {} has: it only grows"
    ),
    "the guest of VM {} has not released volume {} yet": (
        "the guest of VM {} has not let go of volume {} yet"
    ),
    "a new volume must be in its initial state": ("a new volume has no history"),
    ", and likewise for all {} nodes": (", and so on for {} nodes"),
}
"""Maps a message, or a part of one, to its legacy wording. `{}` stands for a value.

The legacy wordings must never change. The messages of CONFLICT refusals are not listed, because
they are never stored.
"""

_CORDON_REASON = re.compile(r"(?<= is cordoned \().+(?=\): no VM is placed)", re.DOTALL)


def stored_message(level: int, message: str) -> str:
    """Return `message` as the state stores it at feature level `level`."""
    if level >= REASONS_LEVEL:
        return message
    # A cordon's reason is the operator's own text, which must not be converted.
    cordon_reason = ""
    if found := _CORDON_REASON.search(message):
        cordon_reason = found[0]
        message = f"{message[: found.start()]}\0{message[found.end() :]}"
    for pattern, replacement in _substitutions():
        message = pattern.sub(replacement, message)
    return message.replace("\0", cordon_reason, 1) if cordon_reason else message


def stored_outcome(level: int, outcome: Outcome) -> Outcome:
    """Return `outcome` as the state stores it at feature level `level`."""
    if level >= REASONS_LEVEL or outcome.code is None:
        return outcome
    return replace(outcome, message=stored_message(level, outcome.message), reason=UNSET, key="")


@cache
def _substitutions() -> tuple[tuple[re.Pattern[str], str], ...]:
    """Compile the table into regular expressions.

    If both wordings begin or end with a `{}` placeholder, that placeholder is left out of the
    pattern.
    """
    substitutions = []
    for current, legacy in LEGACY_WORDING.items():
        new_parts, old_parts = current.split("{}"), legacy.split("{}")
        for end in (0, -1):
            if not new_parts[end] and not old_parts[end]:
                del new_parts[end], old_parts[end]
        pattern = "(.*?)".join(map(re.escape, new_parts)) + ("" if new_parts[-1] else "$")
        replacement = old_parts[0] + "".join(
            f"\\g<{group}>{part}" for group, part in enumerate(old_parts[1:], 1)
        )
        substitutions.append((re.compile(pattern, re.DOTALL), replacement))
    return tuple(substitutions)
