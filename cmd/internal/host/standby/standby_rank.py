"""The journal that a rank writes for its parked process, and the kinds of code that both distinguish."""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from importlib.machinery import ModuleSpec
    from types import FrameType, ModuleType

JOURNAL = 60
# These import large parts of each other only at their first use, such as torch._dynamo for an
# optimizer. No other import is ever made out of its order.
FRAMEWORKS = frozenset(
    "torch torchvision torchaudio torchmetrics functorch triton numpy scipy sympy lightning pytorch_lightning lightning_fabric "
    "transformers accelerate huggingface_hub".split()
)
# These differ in each attempt, so a parked process waits before it reads one. Others are checked at the wake.
EVER_NEW = frozenset(
    "MUSTER_ATTEMPT MUSTER_RUN MUSTER_TOKEN MUSTER_PROGRESS MUSTER_PREEMPTED MASTER_PORT JAX_COORDINATOR_ADDRESS "
    "MUSTER_INCARNATION TORCHELASTIC_RESTART_COUNT TORCHELASTIC_ERROR_FILE MUSTER_COLLECTIVES".split()
)
STANDARD, HERE = os.path.dirname(os.__file__) + "/", os.path.dirname(__file__) + "/"
# The hook of --watch-collectives counts as a part of the interpreter.
WATCHER = "/muster-collectives.zip/"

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


def settings() -> dict[str, str]:
    """Return the state that late imports keep, apart from variables. The keys have spaces, unlike those of variables."""
    native = sys.modules.get("torch._C")
    try:
        directory = os.getcwd()
    except OSError:
        directory = ""
    return {
        "the working directory": directory,
        "the standard error": str(sys.stderr is sys.__stderr__),
        "the default dtype": str(getattr(native, "get_default_dtype", lambda: "torch.float32")()),
    }


def callers(frame: FrameType | None) -> Iterator[FrameType]:
    """Yield a frame and those that have called it, except for the hook's."""
    while frame:
        if not frame.f_code.co_filename.startswith(HERE):
            yield frame
        frame = frame.f_back


def module_of(frame: FrameType) -> str:
    return str(frame.f_globals.get("__name__"))


def top_of(module: object) -> str:
    return str(module).partition(".")[0]


def is_standard(path: str) -> bool:
    return (path.startswith((STANDARD, "<frozen ")) and "-packages/" not in path) or WATCHER in path


class Program:
    """Distinguishes the code of the program from installed libraries."""

    def __init__(self) -> None:
        self.find_libraries()
        self.script = self.package = self.directory = self.command = ""
        with open("/proc/self/cmdline", "rb") as file:
            word = os.fsdecode(file.read()).split("\0")[-1 - len(sys.argv)]
        if sys.argv[0] == "-m":
            package = top_of(word.partition("m")[2] if word.startswith("-") else word)
            self.package, self.directory = "" if package in getattr(sys, "stdlib_module_names", ()) else package, os.getcwd()
        elif sys.argv[0] == "-c":
            self.command = word.partition("c")[2] if word.startswith("-") else word
        elif sys.argv[0] not in ("-", ""):
            self.script = os.path.abspath(sys.argv[0])
            self.directory = (
                os.path.realpath(self.script) if os.path.isdir(self.script) else os.path.dirname(os.path.realpath(self.script))
            )

    def find_libraries(self) -> None:
        installed = ("site-packages", "dist-packages", "lib-dynload")
        self.libraries = (STANDARD, *(p + "/" for p in sys.path if os.path.basename(p) in installed))

    def is_installed(self, name: str, path: str) -> bool:
        if WATCHER in path:
            return True
        inside = self.directory + "/"
        is_beside_script = inside.startswith(self.libraries) and path.startswith(inside)
        return path.startswith(self.libraries) and not is_beside_script and name.partition(".")[0] != self.package

    def owns(self, frame: FrameType) -> bool:
        name, path = module_of(frame), frame.f_code.co_filename
        if path.startswith(("<", HERE)):
            return name == "__main__" and path == "<string>" and bool(self.command)
        return name == "__main__" or not self.is_installed(name, path)

    def acting_library(self) -> str:
        """Return the package for which the standard library works at the moment; empty if it is the program."""
        frame = next((f for f in callers(sys._getframe()) if not is_standard(f.f_code.co_filename)), None)
        return top_of(module_of(frame)) if frame and not self.owns(frame) else ""

    def is_importing_library(self) -> bool:
        return any(f.f_code.co_name == "<module>" and not self.owns(f) for f in callers(sys._getframe()))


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


program, observer = Program(), Observer()


def record(kind: str, *fields: str | bytes) -> bytes:
    """Return a line of the journal. After an upgrade, the rank that writes it may be of an older release.

    import NAME                  an installed module that the program imports
    lazy NAME BY [VARIABLE...]   one that a framework imports late, with the variables changed until then, and the settings
    own NAME FILE STAMP          a module of the program
    skip NAME WHY                a module or file before which a parked process must wait
    has NAME...                  its variables of EVER_NEW, some of which a parked process lacks
    call                         the program calls standby()
    """
    return " ".join([kind, *(os.fsencode(field).hex() for field in fields)]).encode() + b"\n"


class Rank:
    """Writes the journal. The first line makes the agent park a process."""

    def __init__(self) -> None:
        self._pid, self._journal, self._variables = os.getpid(), os.fstat(JOURNAL), variables.copy()
        self._is_announced, self._unwritten = False, b""
        self._known: set[bytes] = set()
        observer.notice, observer.miss = self.notice, lambda name: None

    def begin(self, is_python: bool) -> None:
        os.set_inheritable(JOURNAL, False)
        sys.meta_path.insert(0, observer)
        self._note_variables()
        self._is_announced = is_python
        self._write(record("own", "__main__", program.script, stamp_of(program.script)))

    def after_site(self) -> None:
        program.find_libraries()

    def inherit(self, lines: list[bytes]) -> None:
        """Begin with the lines of the rank before, since a warm rank does not repeat those imports."""
        self._is_announced, self._known = True, set(lines)
        self._unwritten = b"".join(lines)
        self._note_variables()

    def _note_variables(self) -> None:
        self._write(record("has", *sorted(name for name in EVER_NEW if name.encode() in variables)))

    def notice(self, name: str, path: str, is_imported: bool) -> None:
        if not is_imported:
            return
        if not program.is_installed(name, path):
            if not program.is_importing_library() or program.acting_library() not in FRAMEWORKS:  # else it is generated
                self._write(record("own", name, os.path.abspath(path), stamp_of(path)))
        elif not program.is_importing_library():
            by = program.acting_library()
            if by in FRAMEWORKS and (top_of(name) in FRAMEWORKS or is_standard(path)):
                changes = (key if value is None else key + b"=" + value for key, value in changes_since(self._variables).items())
                self._write(record("lazy", name, by, *sorted(changes), *map("=".join, settings().items())))
            elif not by and not is_standard(path):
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
