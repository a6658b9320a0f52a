"""Requests and replies of the public API, which mirror the protobuf messages in blixard.v1.

There is one module per subject, and this package re-exports all their names. Start with
`blixard.model.requests.vm`.

Scalars have defaults because proto3 omits empty values. A missing field is therefore reported by
validation, not by decoding. An optional enum field has the type ``E | None``.

In a request, `tenant` is the owner of a new resource, or the tenant whose resources to list. If it
is empty, a new resource belongs to the caller's own tenant or the default tenant, and a list
contains everything that the caller is allowed to see.
"""

from blixard.model.requests.audit import *
from blixard.model.requests.bmc import *
from blixard.model.requests.cluster import *
from blixard.model.requests.deleted_vm import *
from blixard.model.requests.device import *
from blixard.model.requests.disk_space import *
from blixard.model.requests.guest import *
from blixard.model.requests.ha import *
from blixard.model.requests.image import *
from blixard.model.requests.image_copy import *
from blixard.model.requests.live_copy import *
from blixard.model.requests.lost_disk import *
from blixard.model.requests.maintenance import *
from blixard.model.requests.member import *
from blixard.model.requests.network import *
from blixard.model.requests.notification import *
from blixard.model.requests.offsite import *
from blixard.model.requests.operation import *
from blixard.model.requests.placement import *
from blixard.model.requests.platform import *
from blixard.model.requests.playbook import *
from blixard.model.requests.pool import *
from blixard.model.requests.problem import *
from blixard.model.requests.recovery_point import *
from blixard.model.requests.restore_pause import *
from blixard.model.requests.schedule import *
from blixard.model.requests.security_group import *
from blixard.model.requests.session import *
from blixard.model.requests.snapshot import *
from blixard.model.requests.token import *
from blixard.model.requests.unused_data import *
from blixard.model.requests.usage import *
from blixard.model.requests.vm import *
from blixard.model.requests.vm_backup import *
from blixard.model.requests.vm_copy import *
from blixard.model.requests.vm_recovery import *
from blixard.model.requests.volume import *
from blixard.model.requests.watch import *
