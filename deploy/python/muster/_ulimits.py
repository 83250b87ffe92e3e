"""The umask and the soft limits that travel with a submitted job."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterable

from . import api

_UNLIMITED = 2**64 - 1


def add_ulimits(specs: Iterable[api.WorldSpec], export: list[str]) -> None:
    """Give worlds those of this process, unless the items of export select nothing."""
    if sys.platform == "win32" or all(item.strip().upper() == "NONE" for item in export):
        return
    import resource

    def soft(kind: int) -> int:
        limit = resource.getrlimit(kind)[0]
        return _UNLIMITED if limit < 0 or limit == resource.RLIM_INFINITY else limit

    own = api.Ulimits(
        umask=_umask(),
        stack_bytes=soft(resource.RLIMIT_STACK),
        open_files=soft(resource.RLIMIT_NOFILE),
        core_bytes=soft(resource.RLIMIT_CORE),
        locked_bytes=soft(resource.RLIMIT_MEMLOCK),
    )
    for spec in specs:
        spec.ulimits.CopyFrom(own)


def _umask() -> int:
    """Prefer /proc, since the system call changes the mask for all threads."""
    with contextlib.suppress(OSError), open("/proc/self/status", "rb") as status:
        for line in status:
            if line.startswith(b"Umask:"):
                return int(line.split()[1], 8)
    mask = os.umask(0o077)
    os.umask(mask)
    return mask
