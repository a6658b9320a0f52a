"""Requests and replies of the public methods; the twins of the messages in blixard.v1.

A module for each thing that they are about; this package has the names of all of them.

Scalars have defaults because proto3 drops empty ones: validation, not decoding, names a
missing field. An enum field that may be left out has the type ``E | None``.

`tenant` says whose something new is to be, or whose things to list. Empty, it is the caller's own
tenant, or the default one; a list then has all that the caller may see.
"""

from blixard.model.requests.audit import *
from blixard.model.requests.cluster import *
from blixard.model.requests.guest import *
from blixard.model.requests.image import *
from blixard.model.requests.image_copy import *
from blixard.model.requests.member import *
from blixard.model.requests.operation import *
from blixard.model.requests.placement import *
from blixard.model.requests.platform import *
from blixard.model.requests.schedule import *
from blixard.model.requests.snapshot import *
from blixard.model.requests.token import *
from blixard.model.requests.vm import *
from blixard.model.requests.vm_backup import *
from blixard.model.requests.vm_copy import *
from blixard.model.requests.vm_recovery import *
from blixard.model.requests.volume import *
