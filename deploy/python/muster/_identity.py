"""Credentials, and the verification of servers.

A token has the fingerprint of the cluster's authority, but grpcio can only trust a certificate. So
the client first fetches the authority from a server, without sending anything about itself. It
accepts that certificate only if its key has the fingerprint. grpcio then verifies each connection.
"""

import base64
import contextlib
import hashlib
import os
import re
import socket
import ssl
import sys
import tempfile
import threading
from pathlib import Path
from typing import Any, NamedTuple

import grpc

from . import _input, _unix_login
from ._errors import ConfigError, Untrusted
from ._input import config_path

_SERVER_NAME = "muster"
_LOGIN = re.compile(r"(m[tp]1-)([0-9a-v]{26})([0-9a-v]{52}(?:\.[!-?A-~]+)?)(?:@(.*))?")
_PASS = "mp1-"
_GREETING_TIMEOUT = 1.0  # seconds for which a frozen agent may delay a connection
_PEM = re.compile("-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----")
# The extensions of a trust anchor in DER: only basicConstraints, with CA:TRUE.
_IS_AUTHORITY = bytes.fromhex("a3133011300f0603551d130101ff040530030101ff")
_OPTIONS = [
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),  # a new channel dials at once, and shares no connection
    ("grpc.max_receive_message_length", 64 << 20),
]


def split(servers: str) -> list[str]:
    return servers.replace(",", " ").split()


class Login(NamedTuple):
    """A token or a pass, with the servers of its cluster, which may be missing."""

    kind: str
    fingerprint: str
    key: str
    servers: str

    @property
    def token(self) -> str:
        return self.kind + self.fingerprint + self.key

    @property
    def is_pass(self) -> bool:
        return self.kind == _PASS

    def __repr__(self) -> str:
        return f"{self.kind}{self.fingerprint[:4]}…"


def _parse(text: str, source: str) -> Login:
    if match := _LOGIN.fullmatch(text.strip()):
        return Login(*match.groups(""))
    raise ConfigError(f"cannot use {source}: it is not a Muster token; copy all of it, or pass an invitation to 'muster login'")


def _logins(path: str) -> list[Login]:
    return [_parse(line, path) for line in _input.read(path).split()]


def user_logins() -> list[Login]:
    """Return the logins that `muster login` has stored, the latest last."""
    path = config_path("logins")
    return _logins(path) if os.path.exists(path) else []


def _has_login() -> bool:
    try:
        return bool(_logins(config_path("logins")))
    except ConfigError:
        return False


def _element(der: bytes, tag: int) -> tuple[bytes, bytes]:
    """Return the content of the first DER element, and the bytes after it."""
    if len(der) < 2 or der[0] != tag or der[1] == 0x80:
        raise ValueError("unexpected element")
    start = 2 + max(der[1] - 0x80, 0)
    end = start + (der[1] if start == 2 else int.from_bytes(der[2:start], "big"))
    if end > len(der):
        raise ValueError("truncated element")
    return der[start:end], der[end:]


def _sequence(*elements: bytes) -> bytes:
    size = len(content := b"".join(elements))
    digits = size.to_bytes((size.bit_length() + 7) // 8, "big")
    return bytes([0x30, size] if size < 0x80 else [0x30, 0x80 | len(digits), *digits]) + content


def _authority(der: bytes) -> tuple[str, bytes]:
    """Return the fingerprint of a certificate's key, and a trust anchor in PEM for that key and subject.

    During a rotation, servers show the new authority as issued by the old one. grpcio needs an anchor
    that is its own issuer, and does not check its signature. Both results are empty for malformed input.
    """
    fields = []
    try:
        rest, signature = _element(_element(der, 0x30)[0], 0x30)
        for tag in 0xA0, 0x02, 0x30, 0x30, 0x30, 0x30, 0x30:
            field, rest = rest, _element(rest, tag)[1]
            fields.append(field.removesuffix(rest))
    except ValueError:
        return "", b""
    version, serial, algorithm, _, validity, subject, key = fields
    anchor = _sequence(_sequence(version, serial, algorithm, subject, validity, subject, key, _IS_AUTHORITY), signature)
    return base64.b32hexencode(hashlib.sha256(key).digest()).decode().lower()[:26], ssl.DER_cert_to_PEM_cert(anchor).encode()


def _certificates(pem: str) -> list[bytes]:
    try:
        return [ssl.PEM_cert_to_DER_cert(block) for block in _PEM.findall(pem)]
    except ValueError:
        return []


def _chain(address: str, timeout: float) -> list[bytes]:
    """Return the unverified certificates of a server; none if it speaks no TLS."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    host, _, port = address.rpartition(":")
    with socket.create_connection((host.strip("[]"), int(port)), timeout) as raw:
        try:
            tls: Any = context.wrap_socket(raw, server_hostname=_SERVER_NAME)
        except ssl.SSLError as error:
            if error.reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"):
                return []
            raise
        with tls:
            if sys.version_info >= (3, 13):
                return list(tls.get_unverified_chain())
            return [ssl.PEM_cert_to_DER_cert(certificate.public_bytes()) for certificate in tls._sslobj.get_unverified_chain()]


def _secure(address: str, credentials: Any) -> Any:
    return grpc.secure_channel(address, credentials, [*_OPTIONS, ("grpc.ssl_target_name_override", _SERVER_NAME)])


def _no_token(file: str) -> ConfigError:
    return ConfigError(
        f"cannot connect: there is no token in {file}, and Python cannot use the cluster's secret; "
        "run 'muster login', or set MUSTER_TOKEN to the output of 'muster access add YOU --role operator --lasting'"
    )


class Identity:
    """The credential of a client, found in the order that Client describes."""

    def __init__(
        self, servers: list[str], token: str, file: str, cert: str, key: str, ca: str, insecure: bool, unix: bool = False,
    ) -> None:
        self.login: Login | None = None
        self.unix: _unix_login.UnixLogin | None = None  # it has the token, and login only describes the cluster
        self.is_of_rank = False  # the login is the pass in MUSTER_TOKEN, which the caller has not chosen
        self.pin = ""  # the fingerprint that servers must have
        self._authorities: dict[str, bytes] = {}  # anchors by fingerprint
        self._piped: dict[str, bytes] = {}  # the PEM of files that can be read only once, by path
        self._insecure = insecure or _input.is_true(os.environ.get("MUSTER_INSECURE", ""))
        self._cert, self._key, self._ca, self._file = cert, key, ca, ""
        self._lock = threading.Lock()
        if cert:
            return
        if unix:
            self._use_unix_login()
            return
        if not token and not file:
            token, file = os.environ.get("MUSTER_TOKEN", ""), _input.local_path(os.environ.get("MUSTER_TOKEN_FILE", ""))
            if file and token.startswith(_PASS):
                token = ""  # every program has a pass, so the file is its own choice
            self.is_of_rank = token.startswith(_PASS) and bool(_LOGIN.match(token))
        if token:
            token = _input.decode(os.fsencode(token), "the token (MUSTER_TOKEN)").lstrip() or token
        if self._insecure and not file and not _LOGIN.match(token):
            # Earlier releases ignored the other words for true, so a login must still reach a secured cluster.
            is_word = not insecure and os.environ.get("MUSTER_INSECURE") != "1"
            if token or not is_word or not _has_login():
                return  # the pass of an open cluster is no token
        if token:
            self.login = _parse(token, "the token (MUSTER_TOKEN)")
        else:
            self._file = file or config_path("logins")
            logins = _logins(self._file) if file or os.path.exists(self._file) else []
            if not logins and not file and _unix_login.is_offered():
                self._use_unix_login()
                return
            if not logins:
                raise _no_token(self._file)
            self.login = ([login for login in logins if set(split(login.servers)) & set(servers)] or logins)[-1]
            if _input.is_pipe(self._file):
                self._file = ""  # it can be neither read again nor updated
        self.pin = self.login.fingerprint

    def _use_unix_login(self) -> None:
        self.unix, self._file = _unix_login.UnixLogin(), ""
        self.login = Login(_unix_login.KIND, self.unix.fingerprint, "", ",".join(self.unix.servers))
        self.pin = self.login.fingerprint

    def token(self, timeout: float) -> str:
        """Return the token for a verified server; empty if there is none."""
        if self.unix:
            return self.unix.token(timeout)
        return self.login.token if self.login else ""

    def is_of_same_cluster(self, login: Login) -> bool:
        """Report whether the servers that this identity has reached have the authority of a login."""
        return login.fingerprint in self._authorities

    def dial(self, address: str, timeout: float) -> tuple[Any, str]:
        """Return a channel and the fingerprint that it verifies. Without one it must get no token."""
        if self._cert:
            ca = self._pem(self._ca) if self._ca else None
            credentials = grpc.ssl_channel_credentials(ca, self._pem(self._key or self._cert), self._pem(self._cert))
            if ca and any(b"Muster cluster" in der for der in _certificates(ca.decode("latin-1"))):
                return _secure(address, credentials), ""
            return grpc.secure_channel(address, credentials, _OPTIONS), ""
        if self.unix and self._authorities:  # grpcio would not report that the known authority has been retired
            self.unix.ask_for_fingerprint(min(timeout, _GREETING_TIMEOUT))
        try:
            return self._dial_pinned(address, timeout)
        except Untrusted:
            if not self.unix:
                raise
            self.unix.ask_for_fingerprint(timeout)
            if not self._authorities and self.unix.fingerprint == self.pin and address not in self.unix.servers:
                raise _no_token(config_path("logins")) from None  # the server is of another cluster than the agent
        return self._dial_pinned(address, timeout)

    def _dial_pinned(self, address: str, timeout: float) -> tuple[Any, str]:
        self._reread()
        if pin := self.pin:
            if authority := self._authorities.get(pin) or self._fetch(address, pin, timeout):
                return _secure(address, grpc.ssl_channel_credentials(authority)), pin
            if not self._insecure:
                raise Untrusted(f"did not connect to {address}: the server does not use TLS; pass insecure=True to connect anyway")
        return grpc.insecure_channel(address, _OPTIONS), ""

    def _pem(self, path: str) -> bytes:
        """Read a file for each connection, since it may have been renewed."""
        with self._lock:
            pem = self._piped.get(path) or _input.read(path, lenient=True).encode(errors="surrogateescape")
            if _input.is_pipe(path):
                self._piped[path] = pem
            return pem

    def _fetch(self, address: str, pin: str, timeout: float) -> bytes:
        """Return the anchor with a fingerprint; empty if the server speaks no TLS."""
        shown = dict(map(_authority, _chain(address, timeout)))
        if shown and pin not in shown:
            raise Untrusted(
                f"did not connect to {address}: the server has fingerprint {list(shown)[-1][:4]}, your token is for {pin[:4]}; "
                "check the address, because the connection may have been intercepted"
            )
        return shown.get(pin, b"")

    def follow(self, address: str, pin: str, authorities: str, timeout: float) -> None:
        """Store the authorities, oldest first, of a server that pin has verified. Follow a rotation."""
        trusted = dict(map(_authority, _certificates(authorities)))
        if not pin or pin not in trusted:
            return
        current = pin
        if newer := list(trusted)[list(trusted).index(pin) + 1 :]:  # the chain shows whether one is in use yet
            current = next((shown for shown, _ in map(_authority, _chain(address, timeout)) if shown in newer), pin)
        with self._lock:
            if not self.login or pin != self.pin:
                return
            self._authorities, self.pin = trusted, current
            if self._file and not self.login.is_pass and self.login.fingerprint != current:
                # The token changes only if it is stored, so that `muster status` lists callers that would start with the old one.
                with contextlib.suppress(OSError, ConfigError):
                    self._store(self.login, self.login._replace(fingerprint=current))

    def _store(self, old: Login, new: Login) -> None:
        path = Path(self._file)
        with tempfile.TemporaryDirectory(dir=path.parent) as scratch:
            with tempfile.NamedTemporaryFile(dir=scratch, delete=False, buffering=0) as file:
                file.write(_input.read(path).replace(old.token, new.token).encode())
                os.fsync(file.fileno())
            os.replace(file.name, path)
        self.login = new

    def _reread(self) -> None:
        """Adopt the fingerprint that another process has stored after a rotation, or that the agent has named."""
        with self._lock, contextlib.suppress(ConfigError):
            if self.unix and self.login and self.login.fingerprint != self.unix.fingerprint:
                self.login = self.login._replace(fingerprint=self.unix.fingerprint)
                self.pin = self.login.fingerprint
            for login in _logins(self._file) if self._file else []:
                if self.login and login.key == self.login.key and login.token != self.login.token:
                    self.login, self.pin = login, login.fingerprint

    def renew_pass(self, text: str) -> None:
        """Adopt the pass that a leader has sent. With its first one, the client moves to TLS."""
        with self._lock:
            if _LOGIN.fullmatch(text) and not self._cert and (not self.login or self.login.is_pass):
                self.login = _parse(text, "the pass")
                self.pin = self.login.fingerprint
