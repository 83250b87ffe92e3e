"""The sitecustomize of a Python program with --standby. keeper/standby.go describes its files.

In a rank it writes a journal of the imports. In a parked process it repeats those of installed
libraries, and then waits. Either way the interpreter runs the program itself afterwards, so
sys.argv, __main__, tracebacks and exit codes need no imitation.

It supports Python 3.8. In a rank it imports no module that a file of the program could shadow.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from importlib.machinery import ModuleSpec
    from types import ModuleType
    from typing import Any, NoReturn

JOURNAL, CHANNEL, HOOK = 60, 61, 62
# The names of the files through which a process uses a GPU.
GPU_FILES = ("nvidia", "kfd", "renderD", "dxg", "accel")
# The pause between two reads of the journal, in seconds.
POLL = 0.25
# A parked process that had to wait for a processor sleeps this many times as long.
COURTESY = 3

# Reads of this dictionary are no reads of os.environ.
variables: dict[bytes, bytes] = vars(os.environ)["_data"]


def stamp_of(path: str) -> str:
    """Return a text that changes with a file; empty if the file is missing."""
    try:
        stat = os.stat(path)
    except OSError:
        return ""
    return f"{stat.st_ino} {stat.st_size} {stat.st_mtime_ns}"


def changes_since(earlier: dict[bytes, bytes]) -> dict[bytes, bytes | None]:
    now = variables.copy()
    return {} if now == earlier else {name: now.get(name) for name in {*now, *earlier} if now.get(name) != earlier.get(name)}


def set_variable(name: bytes, value: bytes | None) -> None:
    if value is not None:
        os.environb[name] = value
    elif name in variables:
        del os.environb[name]


def open_gpu() -> str:
    """Return a GPU that this process has open; empty if it has none."""
    for fd in os.listdir("/proc/self/fd"):
        try:
            path = os.readlink(f"/proc/self/fd/{fd}")
        except OSError:
            continue
        if path.startswith("/dev/") and os.path.basename(path).startswith(GPU_FILES):
            return path
    return ""


class Program:
    """Distinguishes the code of the program from installed libraries."""

    def __init__(self) -> None:
        installed = ("site-packages", "dist-packages", "lib-dynload")
        self.libraries = tuple(p + "/" for p in sys.path if os.path.basename(p) in installed or p == os.path.dirname(os.__file__))
        # The interpreter will put the directory first in sys.path.
        self.script = self.package = self.directory = ""
        if sys.argv[0] == "-m":
            with open("/proc/self/cmdline", "rb") as file:
                word = os.fsdecode(file.read()).split("\0")[-1 - len(sys.argv)]
            package = (word.partition("m")[2] if word.startswith("-") else word).partition(".")[0]
            self.package, self.directory = "" if package in getattr(sys, "stdlib_module_names", ()) else package, os.getcwd()
        elif sys.argv[0] not in ("-c", "-", ""):
            self.script = os.path.abspath(sys.argv[0])
            self.directory = (
                os.path.realpath(self.script) if os.path.isdir(self.script) else os.path.dirname(os.path.realpath(self.script))
            )

    def packages(self) -> set[str]:
        """Return the entries of the directories of libraries. Those of pip and conda include the versions."""
        found: set[str] = set()
        for directory in self.libraries:
            try:
                found.update(directory + name for name in os.listdir(directory) if name != "__pycache__")
            except OSError:
                continue
        return found

    def is_installed(self, name: str, path: str) -> bool:
        inside = self.directory + "/"
        is_beside_script = inside.startswith(self.libraries) and path.startswith(inside)
        return path.startswith(self.libraries) and not is_beside_script and name.partition(".")[0] != self.package


class Observer:
    """A finder that changes no result. It passes the name and the file of each module to notice."""

    def __init__(self) -> None:
        self.notice: Callable[[str, str, bool], None] = lambda name, path, is_imported: None
        self.miss: Callable[[str], None] = lambda name: None
        self._searching: set[str] = set()

    def find_spec(self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None) -> ModuleSpec | None:
        if name in self._searching or self not in sys.meta_path:  # another finder may call all others
            return None
        self._searching.add(name)
        try:
            spec = None
            for finder in sys.meta_path[sys.meta_path.index(self) + 1 :]:
                if not hasattr(finder, "find_spec") or (spec := finder.find_spec(name, path, target)):
                    break
        finally:
            self._searching.discard(name)
        if spec and spec.has_location and spec.origin:
            # Libraries search for many modules that they never import.
            caller = sys._getframe(1).f_back
            self.notice(name, spec.origin, caller is not None and caller.f_code.co_name == "_find_and_load_unlocked")
        elif not spec:
            self.miss(name)
        return spec


def record(kind: str, *fields: str | bytes) -> bytes:
    """Return a line of the journal. These are the kinds:

    import NAME            an installed module
    own NAME FILE STAMP    a module of the program
    set NAME [VALUE]       a variable has changed before the next import
    skip NAME WHY          a module that no parked process may import
    call                   the program calls standby()
    """
    return " ".join([kind, *(os.fsencode(field).hex() for field in fields)]).encode() + b"\n"


class Rank:
    """Writes the journal. The first line makes the agent park a process."""

    def __init__(self, is_announced: bool, inherited: bytes = b"") -> None:
        self._pid, self._journal, self._variables = os.getpid(), os.fstat(JOURNAL), variables.copy()
        self._is_announced, self._unwritten, self._known = is_announced, inherited, set(inherited.splitlines(keepends=True))
        observer.notice, observer.miss = self.notice, lambda name: None
        self._write(record("own", "__main__", program.script, stamp_of(program.script)))

    def notice(self, name: str, path: str, is_imported: bool) -> None:
        if not program.is_installed(name, path):
            self._write(record("own", name, os.path.abspath(path), stamp_of(path)))
        elif is_imported and record("import", name) not in self._known:
            for variable, value in changes_since(self._variables).items():
                self._unwritten += record("set", variable) if value is None else record("set", variable, value)
            self._variables = variables.copy()
            self._write(record("import", name))

    def standby(self) -> bool:
        self._is_announced = True
        self._write(record("call"))
        return False

    def _write(self, line: bytes) -> None:
        if line not in self._known:
            self._known.add(line)
            self._unwritten += line
        try:
            # The program may have closed the descriptor, and given its number to a file of its own.
            if self._is_announced and os.getpid() == self._pid and os.path.samestat(os.fstat(JOURNAL), self._journal):
                unwritten, self._unwritten = self._unwritten, b""
                os.write(JOURNAL, unwritten)
        except OSError:
            pass  # the next start imports the rest by itself


class Reads:
    """Finds out which variables are read through os.environ, until stop is called.

    Libraries such as tqdm go through all variables to pick their own. Then only the values that
    are still referenced count as read.
    """

    def __init__(self) -> None:
        self._named: set[str] = set()
        self._copied: list[tuple[str, str]] = []
        # The latest iteration: the names that it has yet to read by their ids, and the values so far.
        self._unread: dict[int, str] = {}
        self._scanned: list[tuple[str, str]] = []
        self._kind: Any = vars(os)["_Environ"]
        self._plain = get, iterate = self._kind.__getitem__, self._kind.__iter__

        def watched_get(environ: object, name: Any) -> Any:
            if isinstance(name, str) and self._unread.pop(id(name), None) is not None:
                value = "".join([get(environ, name), ""])  # an object of its own, also for one letter
                self._scanned.append((name, value))
                return value
            if isinstance(name, (str, bytes)):
                self._named.add(os.fsdecode(name))
            return get(environ, name)

        def watched_iterate(environ: object) -> Iterator[Any]:
            self._end_scan()
            names = list(iterate(environ))
            self._unread = {id(name): name for name in names}
            return iter(names)

        self._kind.__getitem__, self._kind.__iter__ = watched_get, watched_iterate

    def _end_scan(self) -> None:
        if self._unread:  # it has chosen what to read
            self._named.update(name for name, _ in self._scanned)
        pairs = [("", "".join(["un", "used"])), *self._copied, *self._scanned]
        references = [sys.getrefcount(pair[1]) for pair in pairs]
        self._copied = [pair for i, pair in enumerate(pairs) if references[i] > references[0]]
        self._unread, self._scanned = {}, []

    def stop(self) -> set[str]:
        self._kind.__getitem__, self._kind.__iter__ = self._plain
        self._end_scan()
        return self._named | {name for name, _ in self._copied}


class Parked:
    """Follows the journal of the rank, and becomes the next rank."""

    def __init__(self) -> None:
        import _socket
        import select

        self._socket, self._select, self._pid = _socket.socket(fileno=CHANNEL), select.select, os.getpid()
        self._journal = b""
        self._due: list[tuple[str, list[bytes]]] = []
        self._skipped: dict[str, str] = {}
        self._own: set[str] = set()
        self._missed: set[str] = set()
        self._stamps: dict[str, str] = {}
        self._packages = program.packages()
        self._has_call = False
        self._importing = ""
        self._ran = self._waited = 0
        # The variables at the start, and those with only the changes that the libraries have made.
        self._first, self._lasting = variables.copy(), variables.copy()
        self._path = [*sys.path, program.directory or os.getcwd()]
        self._reads = Reads()
        observer.notice, observer.miss = self._notice, self._miss

    def preload(self) -> None:
        """Import until this process is the rank, or until it is known that the program calls standby."""
        main, has_directory = vars(sys.modules["__main__"]), not getattr(sys.flags, "safe_path", False)
        if program.script:
            main["__file__"] = program.script  # else libraries take the process for an interactive one
        if has_directory:
            sys.path.insert(0, program.directory)
        self._follow_journal()
        main.pop("__file__", None)
        if has_directory and program.directory in sys.path:
            sys.path.remove(program.directory)
        for name in changes_since(self._lasting):  # the program will make its own changes again
            set_variable(name, self._lasting.get(name))
        if not self._has_call:
            self._wake()
        elif why := self._changed_file():  # it may have lost its call, and would then run twice
            self._refuse(why)
        else:
            self._send("busy")

    def standby(self) -> bool:
        if os.getpid() != self._pid:
            return False
        try:
            if gpu := open_gpu():
                self._refuse(f"the program opens {gpu} before it calls standby()")
            self._send("ready")
            self._wake()
        except BaseException:
            os._exit(1)
        return True

    def _follow_journal(self) -> None:
        is_ready = False
        while not self._is_offered(POLL if is_ready else 0):
            self._read_journal()
            if self._has_call:
                return
            if not self._due:  # not earlier, since the rank may have imported more meanwhile
                if not is_ready:
                    self._send("ready " + "; ".join(f"it leaves out {name}, which {why}" for name, why in self._skipped.items()))
                is_ready = True
                continue
            self._send("busy")
            due, self._due, is_ready = self._due, [], False
            for kind, fields in due:
                if kind == "set":
                    set_variable(fields[0], fields[1] if len(fields) > 1 else None)
                elif not self._is_offered(0):
                    self._import(os.fsdecode(fields[0]))

    def _read_journal(self) -> None:
        more = os.pread(JOURNAL, os.fstat(JOURNAL).st_size - len(self._journal), len(self._journal))
        for line in more.split(b"\n")[:-1]:
            kind, *words = line.decode().split(" ")
            fields = [bytes.fromhex(word) for word in words]
            if kind == "call":
                self._has_call = True
            elif kind == "skip":
                self._skipped[os.fsdecode(fields[0])] = os.fsdecode(fields[1])
            elif kind == "own":
                self._own.add(os.fsdecode(fields[0]))
                self._stamps.setdefault(os.fsdecode(fields[1]), fields[2].decode())
            else:
                self._due.append((kind, fields))
        self._journal += more[: more.rfind(b"\n") + 1]

    def _import(self, name: str) -> None:
        if name in sys.modules or any(f"{name}.".startswith(f"{skipped}.") for skipped in self._skipped):
            return
        self._importing, before = name, variables.copy()
        try:
            __import__(name)
        except (Exception, SystemExit):
            pass  # the program gets the error from its own import
        if gpu := open_gpu():
            self._skip(f"opens {gpu}")
        self._importing = ""
        for variable, value in changes_since(before).items():
            self._lasting.pop(variable, None)
            if value is not None:
                self._lasting[variable] = value

    def _notice(self, name: str, path: str, is_imported: bool) -> None:
        if program.is_installed(name, path):
            if "." not in name and "-packages/" in path:  # an upgrade replaces this file, too
                self._stamps.setdefault(path, stamp_of(path))
        elif is_imported and self._importing:
            # PyTorch generates modules in a directory that it adds to sys.path.
            if not any(path.startswith(f"{added}/") for added in sys.path if added and added not in self._path):
                self._skip(f"imports {name} of the program")
        self._give_way()

    def _miss(self, name: str) -> None:
        """The rank may find a module that this process cannot, in a directory that the program adds to sys.path."""
        if self._importing:
            self._missed.add(name)
            if name in self._own:
                self._skip(f"imports {name} of the program")

    def _skip(self, why: str) -> NoReturn:
        """No import can be undone, so the next parked process has to do without this one."""
        os.write(JOURNAL, record("skip", self._importing, why))
        os._exit(0)

    def _give_way(self) -> None:
        """Leave busy processors to the ranks. Only a privileged keeper can do that with nice."""
        try:
            with open("/proc/thread-self/schedstat", "rb", buffering=0) as file:
                ran, waited = map(int, file.read().split()[:2])
        except (OSError, ValueError):
            return
        if ran - self._ran > 20e6:  # nanoseconds
            self._is_offered(COURTESY * max(min(ran - self._ran, waited - self._waited), 0) / 1e9)
            self._ran, self._waited = ran, waited

    def _is_offered(self, within: float) -> bool:
        return bool(self._select([CHANNEL], [], [], within)[0])

    def _send(self, line: str) -> None:
        self._socket.sendall(os.fsencode(line.replace("\n", " ")[:1000]) + b"\n")

    def _refuse(self, why: str) -> NoReturn:
        self._send("no " + why)
        os._exit(0)

    def _changed_file(self) -> str:
        if changed := self._packages ^ program.packages():
            return f"{min(changed)} was installed or removed"
        # A file that has gone may be one that a library had generated.
        return next((f"{path} has changed" for path, stamp in self._stamps.items() if stamp_of(path) not in (stamp, "")), "")

    def _shadowed_library(self) -> str:
        if missed := self._missed & self._own:
            return f"a library has not found the module {min(missed)} of the program"
        try:
            beside = {name[:-3] for name in os.listdir(program.directory or ".") if name.endswith(".py")}
        except OSError:
            beside = set()
        for name in sorted((self._own | beside) & (sys.modules.keys() - at_start)):
            spec = getattr(sys.modules[name], "__spec__", None)
            if spec and spec.has_location and program.is_installed(name, spec.origin):
                return f"the program has a module {name} of its own, and the installed one was imported"
        return ""

    def _wake(self) -> None:
        global role
        offer = b""
        while not offer.endswith(b"\0\0"):
            offer += self._socket.recv(1 << 16) or os._exit(0)
        changes = {name: value if is_set else None for name, is_set, value in (v.partition(b"=") for v in offer[:-2].split(b"\0"))}
        self._read_journal()
        if stale := sorted(self._reads.stop() & set(map(os.fsdecode, changes))):
            when = "before standby()" if self._has_call else "during the imports"
            self._refuse(f"a variable has changed that was read {when}: {', '.join(stale)}")
        if why := self._changed_file() or self._shadowed_library():
            self._refuse(why)
        for stream in sys.stdout, sys.stderr:
            stream.flush()
        self._send("yes")
        _, ((_, _, rights),), _, _ = self._socket.recvmsg(1, 64)
        for i, passed in enumerate(memoryview(rights).cast("i")):
            os.dup2(passed, (0, 1, 2, JOURNAL)[i], inheritable=i < 3)
            os.close(passed)
        self._socket.close()
        for name, value in changes.items():
            if variables.get(name) == self._first.get(name):  # else the code has replaced it, as it would after a cold start
                set_variable(name, value)
        sys.path_importer_cache.pop(program.directory, None)
        role = Rank(is_announced=True, inherited=self._journal)


def standby() -> bool:
    """Implement muster.standby."""
    return role.standby() if role else False


def leave_no_trace() -> None:
    """Remove this file from the search path, and run the customizations that it has displaced."""
    own = os.path.dirname(__file__)
    sys.path[:] = [path for path in sys.path if path != own]
    sys.path_importer_cache.pop(own, None)
    rest = [path for path in os.environ.pop("PYTHONPATH", "").split(":") if path != own]
    if rest:
        os.environ["PYTHONPATH"] = ":".join(rest)
    os.close(HOOK)
    site, sys.modules["_muster_standby"] = sys.modules["site"], sys.modules.pop(__name__)
    site.execsitecustomize()
    sys.modules.setdefault(__name__, sys.modules["_muster_standby"])  # the import that runs this file expects one
    if site.ENABLE_USER_SITE:
        site.execusercustomize()


role: Rank | Parked | None = None
keeper, *mode = os.environ.pop("MUSTER_STANDBY", "").split(",")
is_program = keeper == str(os.getppid())  # and not one of its children
try:
    leave_no_trace()
    if is_program:
        os.set_inheritable(JOURNAL, False)
        program, observer, at_start = Program(), Observer(), set(sys.modules)
        sys.meta_path.insert(0, observer)
        if "parked" in mode:
            os.set_inheritable(CHANNEL, False)
            role = parked = Parked()
            parked.preload()
        else:
            role = Rank(is_announced="python" in mode)
except BaseException:
    if is_program and "parked" in mode:  # the interpreter would go on, and run the program twice
        os._exit(1)
    raise
