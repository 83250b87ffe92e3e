"""The image of a program.

The keywords only describe it. Just before a request is sent, the command `muster pin-image` finds its digest and the
user's login for its registry. So both agree with `muster submit`, and this package needs no client for registries.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import subprocess
import warnings
from collections.abc import Iterable
from typing import Any, TypeAlias

from . import api
from ._caller import Caller, is_open
from ._errors import ConfigError, ImageError, Refused
from ._input import StrPath, join_path, local_path, text, working_directory

Mounts: TypeAlias = "Iterable[StrPath] | StrPath"

_CREDENTIALS = "MUSTER_IMAGE_CREDENTIALS"
_EXIT_USAGE = 2
_MOUNT = re.compile(r"(?P<source>[^:]+)(:(?P<target>/[^:]*))?(:(?P<mode>ro|rw))?")


def to_image(given: StrPath | None, mounts: Mounts | None, writable: bool = False) -> api.Image | None:
    """Return an image without its digest."""
    items = mount_items(mounts)
    if given is None:
        if items:
            raise ValueError("cannot use mounts: they need an image; without an image, the program sees all of the host's files")
        if writable:
            raise ValueError("cannot use writable: it needs an image")
        return None
    name = local_path(text("image", given).strip())
    if not name:
        raise ValueError("cannot use image: it is empty; give a name in a registry, or a path such as './train.sif'")
    if isinstance(given, os.PathLike):  # pathlib drops the ./ that marks a path
        name = os.path.join(".", name)
    kept: list[api.Mount] = []
    for mount in map(_to_mount, items):  # the last one for a target counts, so that a role can override a default
        kept = [other for other in kept if _target(other) != _target(mount)] + [mount]
    return api.Image(name=name, mounts=kept, writable=writable)


def mount_items(given: Mounts | None) -> list[StrPath]:
    """Accept a list, a path, or a text with commas."""
    if isinstance(given, str):
        return [item.strip() for item in given.split(",") if item.strip()]
    if hasattr(given, "items"):
        raise TypeError("cannot use mounts: it is a mapping; give a list of SOURCE[:TARGET][:ro]")
    return [given] if isinstance(given, os.PathLike) else list(given or ())


def _to_mount(given: StrPath) -> api.Mount:
    """A Path is only a source, and so may have colons."""
    if isinstance(given, os.PathLike):
        return api.Mount(source=_absolute(given))
    parts = _MOUNT.fullmatch(text("mounts", given))
    if not parts:
        raise ValueError(f"cannot use mounts: {given!r:.200} is not SOURCE[:TARGET][:ro]; give one such as '/data:/input:ro'")
    target = parts["target"] and os.path.normpath(parts["target"])
    return api.Mount(source=_absolute(parts["source"]), target=target, read_only=parts["mode"] == "ro")


def _absolute(source: StrPath) -> str:
    path = local_path(source)
    return text("mounts", join_path("/" if os.path.isabs(path) else working_directory(), path))


def _target(mount: api.Mount) -> str:
    return mount.target or mount.source


def image_stem(image: StrPath) -> str:
    """Return the word that names a job without a command: train for both lab/train:1 and ./train.sif."""
    return re.split("[:@.]", os.path.basename(text("image", image).rstrip("/")))[0]


def pin_images(client: Caller, specs: Iterable[api.WorldSpec]) -> None:
    """Add digests and logins. Each name is looked up once, so the roles of a job agree even if a tag moves."""
    programs = [spec.exec for spec in specs if spec.exec.HasField("image") and not spec.exec.image.digest]
    by_name = {name: _pin(client, name) for name in dict.fromkeys(program.image.name for program in programs)}
    for program in programs:
        pinned = by_name[program.image.name]
        program.image.name, program.image.digest = pinned["name"], pinned["digest"]
        if "credentials" in pinned:
            program.secrets.append(api.SecretVariable(name=_CREDENTIALS, value=pinned["credentials"].encode()))
            if "warning" in pinned:
                warnings.warn(pinned["warning"], stacklevel=3)


def fresh_logins(client: Caller, name: str, *, is_world: bool) -> list[api.ImageLogin]:
    """Return the user's present logins for a world or job that is to run again. After an error, the stored ones stay."""
    logins = []
    with contextlib.suppress(ConfigError, ImageError, Refused):
        if is_world:
            worlds = client.call(api.ViewRequest(worlds=[name], include_ended=True, omit_procs=True)).worlds
            specs = [world.spec for world in sorted(worlds, key=lambda world: world.generation)[-1:]]
        else:
            specs = [role.world for job in client.call(api.JobsRequest(job=name)).jobs for role in job.spec.roles]
        for image, digest in {spec.exec.image.name: spec.exec.image.digest for spec in specs}.items():
            if not image or os.path.isabs(image):
                continue
            pinned = _pin(client, f"{image.partition('@')[0]}@{digest}")  # with a digest, it asks no registry
            if "credentials" in pinned:
                credentials = api.SecretVariable(name=_CREDENTIALS, value=pinned["credentials"].encode())
                logins.append(api.ImageLogin(image=image, credentials=credentials))
    return logins


def _pin(client: Caller, name: str) -> dict[str, Any]:
    """Return the output of the command. An open cluster gets no login, which would travel without TLS."""
    pinned: dict[str, Any] = json.loads(_run_command(name))
    if "credentials" in pinned and is_open(client):
        if pinned["needs_credentials"]:
            why = f"{name!r:.200} needs your login, which an open cluster cannot encrypt"
            advice = "secure the cluster, or save the image to a file that the hosts have"
            raise Refused(f"cannot use image: {why}; {advice}", api.REASON_CONTRADICTS)
        del pinned["credentials"]
    return pinned


def _run_command(name: str) -> str:
    command = ["muster", "pin-image", "--credentials", "--", name]
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", errors="replace")
    except OSError as error:
        raise ConfigError(f"cannot use image: cannot run the muster command: {error.strerror}; install it in your PATH") from None
    if done.returncode == _EXIT_USAGE:
        raise ConfigError("cannot use image: the muster command in your PATH is too old for images; upgrade it")
    if done.returncode:
        raise ImageError(done.stderr.strip().removeprefix("muster: ") or f"cannot look up {name!r:.200}: muster was killed")
    return done.stdout
