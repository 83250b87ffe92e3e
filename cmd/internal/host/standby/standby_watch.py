"""Spares the wake a stat of each of a framework's thousands of files, where inotify reports their changes."""

from __future__ import annotations

import os
import sys
from select import select

from standby_rank import STANDARD, program, variables

# ext4, XFS, Btrfs, ZFS, tmpfs and overlayfs. On others, another machine may change a file unreported.
LOCAL_FILE_SYSTEMS = (0xEF53, 0x58465342, 0x9123683E, 0x2FC12FC1, 0x01021994, 0x794C7630)
ALL_CHANGES = 0xFCE
# The ranks need inotify, too. So only this many parked processes of a world use it, and half of the watches.
MAX_WATCHERS = 8
# The shared libraries of an environment lie beside its standard library.
SHARED = os.path.dirname(STANDARD[:-1]) + "/"


class Watch:
    """Watches installed files. Each has a watch of its own, since it may be edited through a hard link."""

    def __init__(self) -> None:
        self.fd, self._limit = -1, 0
        self._covered: dict[str, bool] = {}

    def reset(self) -> None:
        """Forget all events. It needs ctypes, which the large libraries import."""
        self._covered.clear()
        while self.has_events():
            os.read(self.fd, 1 << 16)
        try:
            local_rank = int(variables.get(b"MUSTER_LOCAL_RANK") or variables.get(b"LOCAL_RANK") or 0)
            if self.fd < 0 and hasattr(sys.modules.get("ctypes"), "cast") and local_rank < MAX_WATCHERS:
                with open("/proc/sys/fs/inotify/max_user_watches", "rb") as file:
                    self._limit = int(file.read()) // (2 * MAX_WATCHERS)
                self._c, self._statfs = sys.modules["ctypes"].CDLL(None), (sys.modules["ctypes"].c_uint32 * 64)()
                self.fd = self._c.inotify_init1(os.O_CLOEXEC)
        except (OSError, ValueError, AttributeError):
            pass  # the wake checks each file

    def has_events(self) -> bool:
        return self.fd >= 0 and bool(select([self.fd], [], [], 0)[0])

    def covers(self, path: str) -> bool:
        """Watch a path, and report whether each change below its directory of libraries will be an event."""
        roots = (*program.libraries, SHARED)
        if path not in self._covered and self.fd >= 0 and len(self._covered) < self._limit and (path + "/").startswith(roots):
            is_reached = path + "/" in roots or (self.covers(os.path.dirname(path)) and not os.path.islink(path))
            self._covered[path] = is_reached and (not os.path.exists(path) or self._add(os.fsencode(path)))
        return self._covered.get(path, False)

    def _add(self, path: bytes) -> bool:
        is_local = self._c.statfs(path, self._statfs) == 0 and self._statfs[0] in LOCAL_FILE_SYSTEMS
        return bool(is_local and self._c.inotify_add_watch(self.fd, path, ALL_CHANGES) >= 0)
