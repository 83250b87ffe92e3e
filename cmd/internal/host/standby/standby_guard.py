"""Makes a parked process wait before an effect, and notes the files that it reads.

It sees what Python code does, through audit events and wrappers. It is no sandbox.
"""

from __future__ import annotations

import os
import sys
from _thread import get_ident

from standby_inputs import content_of, identity_of, link_of, names_in, version_of
from standby_rank import FRAMEWORKS, callers, is_standard, module_of, program

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any, NoReturn, Protocol

    from standby_inputs import Files
    from standby_lines import Lines

    class GuardedProcess(Protocol):
        """The part of standby_parked.Parked that the guard uses."""

        files: Files
        lines: Lines
        has_call: bool
        skipped: dict[str, str]

        def is_rank(self) -> bool: ...
        def wait(self, why: str = "") -> None: ...
        def refuse(self, why: str) -> NoReturn: ...
        def before_own_module(self, path: str) -> None: ...
        def before_set(self, key: bytes, value: bytes) -> None: ...


# The audit events of effects.
EFFECTS = (
    "os.system os.exec os.fork os.forkpty os.kill os.killpg os.lockf os.getxattr os.listxattr signal.pthread_kill resource.prlimit "
    "socket.connect socket.sendto socket.sendmsg socket.getaddrinfo socket.gethostbyname socket.gethostbyaddr socket.sethostname "
    "sqlite3.connect syslog.syslog builtins.input sys.excepthook cpython.run_stdin"
).split()
# These have no audit event in which every version of Python can wait. A name with os also stands for that with posix.
SILENT_EFFECTS = (
    "os.mkfifo os.mknod os.nice os.setpriority os.getpriority os.setsid os.setpgid os.setpgrp os.closerange os.statvfs os._exit "
    "_signal.alarm _signal.setitimer _signal.pause faulthandler.dump_traceback_later _posixshmem.shm_open _posixshmem.shm_unlink "
    "_dbm.open _gdbm.open readline.write_history_file readline.read_history_file sys.settrace sys.setprofile "
    "_signal.siginterrupt _thread.start_new"
).split()
THREADS = "_thread.start_new_thread _thread.start_joinable_thread threading._start_new_thread threading._start_joinable_thread".split()
# The audit events that change a file, with the positions of each path and of its dir_fd.
CHANGES: dict[str, list[tuple[int, ...]]] = {
    **dict.fromkeys(("os.remove", "os.rmdir", "os.chmod", "os.chown", "os.utime"), [(0, -1)]),
    **dict.fromkeys(("os.truncate", "os.setxattr", "os.removexattr", "fcntl.flock", "fcntl.lockf"), [(0,)]),
    **dict.fromkeys(("os.rename", "os.link"), [(0, 2), (1, 3)]),
    "os.symlink": [(1, 2)],
}
# The modules that search directories for modules and packages.
FINDERS = ("_frozen_importlib", "importlib._bootstrap", "importlib.metadata", "importlib_metadata", "pkg_resources", "zipimport")
# Frameworks run these commands to describe the machine.
QUERIES = ("uname", "lscpu", "ldconfig", "nvidia-smi", "rocm-smi", "rocminfo")
ENDLESS_FILES = ("/dev/null", "/dev/zero", "/dev/random", "/dev/urandom")
# These entries of /proc show the running rank, as do those of other processes.
SHOW_THE_RANK = ("net", "locks", "meminfo", "loadavg")
# A program that reads a larger file, or more files, has begun its work.
MAX_BYTES, MAX_FILES = 16 << 20, 256

signals: Any = __import__("_signal")
set_handler, exit_now = signals.signal, os._exit


def absolute(path: Any, dir_fd: int | None = None) -> str:
    """Return the name of a path or descriptor; empty if the call that has got it will fail."""
    try:
        if isinstance(path, int):
            return os.readlink(f"/proc/self/fd/{path}")
        name = os.fsdecode("." if path is None else path)
        return name if name.startswith("/") else os.path.join(os.getcwd() if dir_fd is None or dir_fd < 0 else absolute(dir_fd), name)
    except (OSError, TypeError):
        return ""


def standard_callers() -> list[str]:
    """Return the functions of the standard library that the innermost other code is in, as module.name."""
    found = []
    for frame in callers(sys._getframe()):
        if not is_standard(frame.f_code.co_filename) or frame.f_code.co_name == "<module>":
            break
        found.append(f"{module_of(frame)}.{frame.f_code.co_name}")
    return found


def is_generated(path: str) -> bool:
    """Report whether the module that begins to run is text that a framework has made, and has passed to a loader itself."""
    is_imported = any(name.endswith("._find_and_load") for name in standard_callers())
    return not is_imported and not os.path.lexists(path) and program.acting_library() in FRAMEWORKS


def shows_the_rank(path: str) -> bool:
    entry = path.split("/")[2]
    return entry in SHOW_THE_RANK or (entry.isdigit() and entry not in ("1", str(os.getpid())))


class Wrapper:
    """Stands for a built-in function, also in sets such as os.supports_fd, and never binds as a method."""

    def __init__(self, plain: Any, before: Callable[..., None]) -> None:
        self.__wrapped__, self._before = plain, before

    def __call__(self, *args: Any, **keywords: Any) -> Any:
        self._before(*args, **keywords)
        return self.__wrapped__(*args, **keywords)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.__wrapped__, name)

    def __eq__(self, other: object) -> bool:
        return bool(other == self.__wrapped__)

    def __hash__(self) -> int:
        return hash(self.__wrapped__)

    def __reduce__(self) -> tuple[Any, ...]:
        return max, ([self.__wrapped__],)  # a copy is the function itself


class Guard:
    def __init__(self, parked: GuardedProcess) -> None:
        self._parked, self._files = parked, parked.files
        self._thread: int | None = None
        self.is_checking = False
        self.read_by_program: set[tuple[str, Callable[[str], object]]] = set()
        # The temporary files and directories of this process, each with a final slash.
        self._private: tuple[str, ...] = ()
        self._wrapped: list[tuple[object, str, Wrapper]] = []
        self._events: dict[str, Callable[..., None]] = {
            **dict.fromkeys(EFFECTS, self._effect),
            **dict.fromkeys(CHANGES, self._change),
            **dict.fromkeys(("os.listdir", "os.scandir"), self._list),
            **dict.fromkeys(("tempfile.mkstemp", "tempfile.mkdtemp"), self._temporary),
            **dict.fromkeys(("subprocess.Popen", "os.posix_spawn"), self._spawn),
            **dict.fromkeys(("sys.settrace", "sys.setprofile"), self._replace_trace),
            **{"open": self._open, "os.mkdir": self._mkdir, "os.chdir": self._stat, "exec": self._exec},
            **{"socket.bind": self._bind, "fcntl.fcntl": self._control},
        }
        self._functions: dict[str, Callable[..., None]] = {
            **dict.fromkeys(SILENT_EFFECTS, self._effect),
            **dict.fromkeys(THREADS, self._start_thread),
            **dict.fromkeys(("os.stat", "os.lstat", "os.access", "os.readlink"), self._stat),
            **dict.fromkeys(("os.dup", "os.dup2", "os.close", "os.read", "os.set_blocking"), self._use_descriptor),
            "_posixsubprocess.fork_exec": self._spawn,
        }

    def begin(self) -> None:
        events = self._events

        def audit(event: str, args: tuple[Any, ...]) -> None:  # it cannot be removed, so it must be cheap
            if event in events and (handler := events.get(event)):
                self.check(handler, event, *args)
            elif event == "os.putenv":
                self._parked.before_set(*args)

        for name in list(sys.modules):
            self.wrap(name)
        for method in "read", "readall", "readinto":
            self._wrap(getattr(sys.stdin.buffer, "raw", sys.stdin.buffer), method, self._effect, "sys.stdin.read")
        signals.signal = self._set_handler
        sys.addaudithook(audit)
        self._thread = get_ident()

    def end(self) -> None:
        main, self._thread = self._thread, None
        self._events.clear()
        for owner, name, wrapper in reversed(self._wrapped):
            if getattr(owner, name, None) is wrapper:
                setattr(owner, name, wrapper.__wrapped__)
        signals.signal = set_handler
        for number in range(1, signals.NSIG):
            if isinstance(handler := signals.getsignal(number), Wrapper) and get_ident() == main:
                set_handler(number, handler.__wrapped__)

    def _set_handler(self, number: int, handler: Any) -> Any:
        """Slurm and pkill signal this process, too. Its handler would save an empty model, or make the next attempt stop."""
        if callable(handler) and not isinstance(handler, Wrapper) and handler is not signals.default_int_handler:
            handler = Wrapper(handler, lambda *args: None if self._thread is None else exit_now(0))
        earlier = set_handler(number, handler)
        return earlier.__wrapped__ if isinstance(earlier, Wrapper) else earlier

    def check(self, handler: Callable[..., None], /, *args: Any, **keywords: Any) -> None:
        """Call a handler, unless the hook itself is acting. No error may reach the program, which would go on unguarded."""
        if self.is_checking or get_ident() != self._thread:
            return
        self.is_checking = True
        try:
            handler(*args, **keywords)
        except BaseException as error:
            if self._parked.is_rank():  # such as KeyboardInterrupt
                raise
            self._parked.refuse(f"the parked process has failed: {error!r}")
        finally:
            self.is_checking = False

    def wrap(self, module: str) -> None:
        """Guard the functions of a module that has been imported."""
        prefix = "os." if module == "posix" else module + "."
        for event, handler in self._functions.items():
            if event.startswith(prefix):
                self._wrap(sys.modules.get(module), event[len(prefix) :], handler, event)

    def _wrap(self, owner: object, name: str, handler: Callable[..., None], event: str) -> None:
        if (plain := getattr(owner, name, None)) and not isinstance(plain, Wrapper):
            wrapper = Wrapper(plain, lambda *args, **keywords: self.check(handler, event, *args, **keywords))
            self._wrapped.append((owner, name, wrapper))
            setattr(owner, name, wrapper)

    def is_standard_query(self) -> bool:
        return any(name.startswith(("platform.", "ctypes.util.")) for name in standard_callers())

    def _is_private(self, path: str) -> bool:
        return (os.path.normpath(path) + "/").startswith(self._private)

    def _is_unnoticed(self, path: str) -> bool:
        if not path or path in ENDLESS_FILES or self._is_private(path):
            return True
        # Python reads and replaces compiled modules, and tries out the temporary directory.
        caller = next(iter(standard_callers()), "")
        is_cached = path.endswith(f".{sys.implementation.cache_tag}.pyc")
        return is_cached or caller.endswith(("._write_atomic", ".set_data", "._get_default_tempdir"))

    def _effect(self, event: str, *args: Any, **keywords: Any) -> None:
        self._parked.wait("calls " + event.lstrip("_"))

    def _replace_trace(self, event: str) -> None:
        if not self._parked.has_call:
            self._parked.refuse("a profiler or debugger starts during the imports")

    def _change(self, event: str, *args: Any) -> None:
        for positions in CHANGES[event]:
            if not self._is_unnoticed(path := absolute(*(args[i] for i in positions))):
                self._parked.wait(f"calls {event} for {path}")

    def _temporary(self, event: str, name: Any) -> None:
        path = os.path.normpath(absolute(name))
        is_trusted = program.acting_library() in FRAMEWORKS | {"filelock"} or self.is_standard_query()
        if is_trusted and os.path.dirname(path) == sys.modules["tempfile"].tempdir:
            self._private += (path + "/",)

    def _mkdir(self, event: str, name: Any, mode: int, dir_fd: int) -> None:
        if os.path.isdir(path := absolute(name, dir_fd)):
            self._read(path, identity_of)
        elif not self._is_unnoticed(path):
            self._parked.wait(f"creates {path}")

    def _open(self, event: str, name: Any, mode: object, flags: int) -> None:
        if isinstance(name, int):
            if name == 0:
                self._effect("sys.stdin.read")
        elif self._parked.has_call or self._is_unnoticed(path := absolute(name)):
            return
        elif flags & (os.O_WRONLY | os.O_RDWR | os.O_CREAT | os.O_TRUNC):
            # This opens the directory in name only: its opener creates the file.
            if standard_callers()[:1] != ["tempfile.NamedTemporaryFile"]:
                self._parked.wait(f"writes {path}")
        elif path.startswith("/proc/") and path.endswith("/environ"):
            self._parked.refuse(f"{path} is read during the imports")
        elif os.path.isfile(path) and (os.path.getsize(path) < MAX_BYTES or not self._parked.lines.is_watching):
            self._read(path, identity_of)
            if (path, identity_of) in self._files.data and not path.startswith(program.libraries):
                self._files.note_data(path, content_of)
        elif os.path.exists(path):
            self._parked.wait(f"opens {path}")
        else:
            self._read(path, identity_of)

    def _stat(self, event: str, path: Any = None, *args: Any, dir_fd: int | None = None, **keywords: Any) -> None:
        name, outermost = absolute(path, dir_fd), "".join(standard_callers()[-1:])
        if event in ("os.lstat", "os.readlink") or not keywords.get("follow_symlinks", True):
            self._read(name, link_of)
        elif event == "os.stat" and (not outermost or outermost.endswith((".stat", "time"))):
            self._read(name, version_of)
        else:
            self._read(name, identity_of)

    def _list(self, event: str, name: Any) -> None:
        self._read(path := absolute(name), names_in)
        if (path, names_in) in self._files.data:
            self._read(path, identity_of)
            if event == "os.scandir" and not path.startswith(program.libraries):  # DirEntry.stat has no event
                for entry in names_in(path):
                    self._read(f"{path}/{entry}", version_of)

    def _read(self, path: str, state_of: Callable[[str], object]) -> None:
        parked, caller = self._parked, next(callers(sys._getframe()), None)
        if parked.is_rank() or self._is_private(path) or path.endswith("/__pycache__"):
            return
        if not caller or module_of(caller).startswith(FINDERS) or module_of(caller) == "site":
            if "/__init__." not in path or not path.endswith(".so") or os.path.exists(path):  # the listing covers the others
                self._files.note_code(path)
        elif path.startswith(("/proc/", "/sys/")):
            if parked.lines.is_watching or (shows_the_rank(path) and program.acting_library() not in FRAMEWORKS):
                parked.wait(f"reads {path}")
        elif path in parked.skipped:
            parked.wait(f"reads {path}, and that {parked.skipped[path]}")
        elif not parked.has_call:
            if parked.lines.is_watching:
                parked.wait("reads many files" if len(self.read_by_program) > MAX_FILES else "")
            self._files.note_data(path, state_of)
            if parked.lines.is_watching and (path, state_of) in self._files.data and not path.startswith(program.libraries):
                self.read_by_program.add((path, state_of))

    def _exec(self, event: str, code: Any) -> None:
        caller = next(callers(sys._getframe()), None)
        if caller and caller.f_code.co_name == "_call_with_frames_removed" and not self._parked.has_call:
            path = code.co_filename
            if any(module_of(frame) == "site" for frame in callers(caller)):  # a .pth file or sitecustomize
                return
            if path.startswith("<") or program.is_installed(self._parked.lines.importing(), path):
                return
            if not self._is_private(path) and not is_generated(path):
                self._parked.before_own_module(path)

    def _spawn(self, event: str, command: Any, *args: Any) -> None:
        if event != "subprocess.Popen" and standard_callers()[:1] in (["subprocess._execute_child"], ["subprocess._posix_spawn"]):
            return  # its own event has come before
        if not (self.is_standard_query() or (os.path.basename(str(command)) in QUERIES and program.acting_library() in FRAMEWORKS)):
            self._parked.wait("starts a process")

    def _start_thread(self, event: str, *args: Any, **keywords: Any) -> None:
        if not self._parked.lines.hold_thread():
            self._parked.wait("starts a thread")

    def _bind(self, event: str, socket: object, address: object) -> None:
        if address != ("::1", 0) or program.acting_library() != "urllib3":  # its test for IPv6
            self._effect(event)

    def _control(self, event: str, fd: int, command: int, argument: object) -> None:
        if command not in (1, 2, 3):  # F_GETFD, F_SETFD and F_GETFL
            self._effect(event)

    def _use_descriptor(self, event: str, fd: int = 0, fd2: int = 0, *args: Any, **keywords: Any) -> None:
        if fd in (0, 1, 2) or event == "os.dup2":  # the wake replaces those three
            self._effect(event)
