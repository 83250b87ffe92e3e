"""Print the public surface of the package muster in the directory of the argument, an entry a line."""

import ast
import contextlib
import dis
import importlib
import inspect
import os
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any
from unittest import mock

Parameter = inspect.Parameter


class Environment(dict[str, str]):
    """An environment with a home directory and no Unix login, which records the variables that the package reads."""

    def __init__(self) -> None:
        super().__init__(HOME=os.getcwd(), MUSTER_NO_UNIX_LOGIN="1")
        self.read: set[str] = set()

    def get(self, name: str, default: Any = None) -> Any:
        self._record(name)
        return super().get(name, default)

    def __getitem__(self, name: str) -> str:
        self._record(name)
        return super().__getitem__(name)

    def _record(self, name: str) -> None:
        caller = sys._getframe(2)
        if caller.f_code is os.getenv.__code__:
            caller = sys._getframe(3)
        if caller.f_globals.get("__package__") == "muster":
            self.read.add(name)


def parameters(name: str, function: Callable[..., object]) -> Iterator[str]:
    """Yield the ways in which a call can pass or omit each parameter."""
    listed = [p for p in inspect.signature(function).parameters.values() if p.name not in ("self", "_cls")]
    for position, p in enumerate(listed):
        if p.kind in (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD):
            yield f"{name}({p.name}) at position {position}"
        if p.kind in (Parameter.KEYWORD_ONLY, Parameter.POSITIONAL_OR_KEYWORD):
            yield f"{name}({p.name}) by keyword"
        if p.default is not Parameter.empty:
            yield f"{name}({p.name}) defaults to {p.default!r}"
    # A new parameter without a default removes the first of these entries.
    required = [p for p in listed if p.default is Parameter.empty and p.kind not in (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)]
    for count in range(len(required), len(listed) + 1):
        yield f"{name}() needs at most {count} arguments"


def members(name: str, cls: type) -> Iterator[str]:
    """Yield the bases, methods and attributes of a class, with those that it inherits in the package."""
    for base in cls.__mro__[1:-1]:
        if not base.__name__.startswith("_"):
            yield f"{name} derives from {base.__name__}"
    own = [base for base in cls.__mro__ if base.__module__.startswith("muster")]
    names = {member for base in own for member in (*vars(base), *inspect.get_annotations(base))}
    for constructor in ("__new__", "__init__"):
        function = getattr(cls, constructor)
        if inspect.isfunction(function):
            if name not in ("muster.Member", "muster.Job", "muster.JobSet"):  # only the package makes these
                yield from parameters(name, function)
            names |= {step.argval for step in dis.get_instructions(function) if step.opname == "STORE_ATTR"}
    for member in names:
        if member in ("__enter__", "__exit__", "__iter__") or not member.startswith("_"):
            yield f"{name}.{member}"
        if not member.startswith("_") and inspect.isfunction(method := getattr(cls, member, None)):
            yield from parameters(f"{name}.{member}", method)


def public_names(package: ModuleType) -> Iterator[str]:
    for public in package.__all__:
        name, value = f"muster.{public}", getattr(package, public, None)
        if value is not None:
            yield name
        if inspect.ismodule(value):
            generated = {key: item for key, item in vars(value).items() if key[0].isupper()}
            yield from (f"{name}.{key}" for key, item in generated.items() if isinstance(item, int) or hasattr(item, "DESCRIPTOR"))
        elif inspect.isclass(value):
            yield from members(name, value)
        elif callable(value):
            yield from parameters(name, value)


def takes_only_options(function: FunctionType) -> bool:
    """Return whether each parameter is a keyword with a default."""
    return all(p.kind is p.KEYWORD_ONLY and p.default is not p.empty for p in inspect.signature(function).parameters.values())


def variables(package: ModuleType, environment: Environment) -> Iterator[str]:
    """Call all that needs no cluster, and yield the variables that it reads."""
    yield from (f"muster reads {variable}" for variable in environment.read)
    for public in package.__all__:
        value = getattr(package, public, None)
        if public in ("Client", "address") or inspect.isfunction(value) and takes_only_options(value):
            environment.read.clear()
            with contextlib.suppress(package.ConfigError):
                getattr(package, public)(*(["role"] if public == "address" else []))
            yield from (f"muster.{public}() reads {variable}" for variable in environment.read)


def launcher_settings(source: Path) -> Iterator[str]:
    """Yield the settings of the launcher for Hydra. They come from its source, since an import needs Hydra."""
    for node in ast.parse(source.read_text()).body:
        if isinstance(node, ast.ClassDef) and node.name == "MusterLauncherConf":
            for setting in node.body:
                if isinstance(setting, ast.AnnAssign):
                    name = f"hydra.launcher.{ast.unparse(setting.target)}"
                    yield name
                    if isinstance(setting.value, ast.Constant):
                        yield f"{name} defaults to {setting.value.value!r}"


def main() -> None:
    sys.path.insert(0, sys.argv[1])
    environment = Environment()
    with mock.patch("os.environ", environment):
        package = importlib.import_module("muster")
        print(*variables(package, environment), *public_names(package), sep="\n")
    print(*launcher_settings(Path(sys.argv[1], "hydra_plugins", "muster_launcher.py")), sep="\n")


if __name__ == "__main__":
    main()
