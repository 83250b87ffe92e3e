"""The exceptions of this package."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from . import api


class Error(Exception):
    """The base of all errors. If outcome_unknown is true, the request may have been applied."""

    outcome_unknown = False


class ConfigError(Error):
    """The servers or the credential are missing or unusable."""


class Untrusted(Error):
    """A server does not belong to the cluster of the token. It has not received the token."""


class Unavailable(Error):
    """No leader answered in time, or the client is closed."""


class Refused(Error):
    """The cluster refused a request. reason is stable, for example api.REASON_CONTRADICTS."""

    _code = 0  # of Refusal.detail

    def __init__(self, message: str, reason: int = 0) -> None:
        super().__init__(message)
        self.reason = reason


class NotFound(Refused):
    """There is no such world, host or operation, or it belongs to another team."""


class Denied(Refused):
    """The credential is unknown, has ended, or lacks the right."""


class Ended(Error):
    """A member has lost its rank: its world has ended, it was replaced, or it was orphaned."""


class WorldEnded(Error):
    """A world has ended without reaching the awaited status. world has the first cause."""

    world: api.WorldView


class Timeout(Error, TimeoutError):
    """A world has not reached the awaited status in time."""


class UploadError(Error):
    """A directory cannot be packed, for example because it is too large. Nothing was submitted."""


class ImageError(Error):
    """An image cannot be looked up, for example because its name or your login is wrong. Nothing was submitted."""


class EventsLost(Error):
    """A watch cannot continue, because its next events are gone or the state was restored."""
