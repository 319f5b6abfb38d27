"""The scenarios, by subject. Importing a module registers its scenarios."""

from ..registry import SCENARIOS
from . import (
    agents,
    backups,
    balancers,
    clocks,
    consul,
    disks,
    docker,
    masters,
    mixed,
    one_way,
    processes,
    schedulers,
    sharing,
    tls,
    virtual_ip,
)

__all__ = [
    "SCENARIOS",
    "agents",
    "backups",
    "balancers",
    "clocks",
    "consul",
    "disks",
    "docker",
    "masters",
    "mixed",
    "one_way",
    "processes",
    "schedulers",
    "sharing",
    "tls",
    "virtual_ip",
]
