"""The Unix login: short tokens from the agent of this machine, which exist only in memory.

transport/loginsocket describes the protocol, and transport/client/unix_login.go the renewal.
"""

from __future__ import annotations

import contextlib
import json
import os
import socket
import stat
import threading
import time
import weakref
from collections.abc import Callable
from typing import Any

from . import _input
from ._errors import ConfigError

KIND = "mu1-"
_DIR = "/run/muster"
_PATH = _DIR + "/logins.sock"
_MAX_BYTES = 64 << 10
_RENEWALS_PER_LIFE = 5
# Seconds: the wait for an agent that restarts, the pause between calls to it, and the bound of one request for a token.
_PATIENCE, _PAUSE, _RENEWAL_TIMEOUT = 5.0, 0.2, 30.0
# Seconds for which the agent gives the same token to all processes of a user.
_ANSWER_VALID = 1.0


class NoToken(OSError):
    """The agent has given no token. Unless is_final, a later request may succeed."""

    def __init__(self, message: str, is_final: bool = False) -> None:
        super().__init__(message)
        self.is_final = is_final


def _belongs_to_root(file: os.stat_result) -> bool:
    """A job's container shows all other owners as that of /proc. The agent has checked the owner before it mounted _DIR."""
    return file.st_uid == 0 or (os.path.lexists("/.muster") and file.st_uid == os.stat("/proc").st_uid)


def is_offered() -> bool:
    """Report whether the socket exists, and root owns it. Its agent may be down."""
    if _input.is_true(os.environ.get("MUSTER_NO_UNIX_LOGIN", "")):
        return False
    try:
        directory, file = os.lstat(_DIR), os.lstat(_PATH)
        is_safe = stat.S_ISDIR(directory.st_mode) and not directory.st_mode & 0o022 and _belongs_to_root(directory)
        return is_safe and stat.S_ISSOCK(file.st_mode) and _belongs_to_root(file)
    except OSError:
        return False


def _call(wants_token: Callable[[dict[str, Any]], bool], timeout: float) -> dict[str, Any]:
    """Pass the agent's greeting to wants_token. If that returns true, return the answer to a request for a token."""
    if not is_offered():
        raise NoToken("cannot log in: this machine no longer offers Unix logins; ask an administrator", is_final=True)
    try:
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as lines:
            connection.settimeout(timeout)
            connection.connect(_PATH)
            if not wants_token(json.loads(lines.readline(_MAX_BYTES))):
                return {}
            connection.sendall(b"{}\n")
            return dict(json.loads(lines.readline(_MAX_BYTES)))
    except (OSError, ValueError) as error:
        raise NoToken(
            f"cannot log in: the agent of this machine does not answer at {_PATH} ({error}); "
            "try again, or ask an administrator to check 'systemctl status muster-host'"
        ) from None


class UnixLogin:
    """The present token of a Unix login, and the cluster of the agent. Safe for concurrent use."""

    def __init__(self) -> None:
        self.servers: list[str] = []
        self.fingerprint = ""
        self.closed = threading.Event()
        self._lock = threading.Lock()
        self._token, self._expires, self._renew_at = "", 0.0, 0.0  # by time.monotonic
        self._is_doubted = False  # a server has not recognized the token
        self._failure: NoToken | None = None  # of the last request
        self._renewal: threading.Thread | None = None
        self._greet()
        threading.Thread(target=_keep_fresh, args=(weakref.ref(self), self.closed), daemon=True).start()

    def _greet(self) -> None:
        def learn(greeting: dict[str, Any]) -> bool:
            self.servers, self.fingerprint = greeting["servers"], greeting["fingerprint"]
            return False

        deadline = time.monotonic() + _PATIENCE
        while True:
            try:
                _call(learn, _PATIENCE)
                return
            except NoToken as failure:
                if failure.is_final or time.monotonic() > deadline:
                    raise ConfigError(str(failure)) from None
            time.sleep(_PAUSE)

    def _follow(self, greeting: dict[str, Any]) -> bool:
        """Store a later greeting, unless the agent of another cluster has taken over the socket."""
        if greeting["fingerprint"] != self.fingerprint and set(greeting["servers"]).isdisjoint(self.servers):
            return False
        self.servers, self.fingerprint = greeting["servers"], greeting["fingerprint"]
        return True

    def ask_for_fingerprint(self, timeout: float) -> None:
        """Update fingerprint, which a rotation changes."""
        with contextlib.suppress(NoToken):
            _call(lambda greeting: self._follow(greeting) and False, timeout)

    def token(self, timeout: float) -> str:
        """Return a valid token, or raise NoToken."""
        if self._is_doubted or time.monotonic() >= self._expires:
            renewal = self._renew()
            renewal.join(timeout)
            waiting = NoToken("cannot log in: the agent of this machine is still waiting for the user directory or for a leader")
            failure = waiting if renewal.is_alive() else self._failure
            if failure:  # also for a doubted token, which can expire on the servers a moment earlier than here
                raise NoToken(str(failure), failure.is_final)
        return self._token

    def doubt(self) -> None:
        """Make the next call ask for another token first."""
        self._is_doubted = True

    def renew_if_due(self) -> None:
        if self._token and time.monotonic() >= self._renew_at:
            self._renew()

    def _renew(self) -> threading.Thread:
        """Start a request for a token, or return the one in progress. It may outlast an attempt of a call."""
        with self._lock:
            if not self._renewal or not self._renewal.is_alive():
                self._renewal = threading.Thread(target=self._ask, daemon=True)
                self._renewal.start()
            return self._renewal

    def _ask(self) -> None:
        try:
            answer = _call(self._follow, _RENEWAL_TIMEOUT)
            if self._is_doubted and answer.get("token") == self._token:
                time.sleep(_ANSWER_VALID)  # then the agent asks the leader again
                answer = _call(self._follow, _RENEWAL_TIMEOUT)
            if not answer:
                raise NoToken(f"cannot log in: the agent of another cluster now serves {_PATH}")
            if "token" not in answer:
                raise NoToken(answer["error"], is_final=not answer.get("retry"))
        except NoToken as failure:
            self._failure = failure
            if failure.is_final:  # a refusal rarely changes, and costs the leader a call
                self._renew_at = time.monotonic() + _RENEWAL_TIMEOUT
            return
        now, lifetime = time.monotonic(), answer.get("seconds", 0)
        self._token, self._failure, self._is_doubted = answer["token"], None, False
        self._expires, self._renew_at = now + lifetime, now + lifetime / _RENEWALS_PER_LIFE


def _keep_fresh(reference: weakref.ref[UnixLogin], closed: threading.Event) -> None:
    """Renew the token until its client is closed or dropped. The servers then keep the client's streams open."""
    while not closed.wait(1):
        login = reference()
        if login is None:
            return
        login.renew_if_due()
        del login
