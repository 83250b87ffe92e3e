"""An SMTP relay that requires TLS and a login, and writes each message to a file.

Usage: relay.py DIR PORT smtp|smtps, with cert.pem and key.pem in DIR. While DIR/hangs exists, it accepts no message.
"""

import asyncio
import email.policy
import json
import pathlib
import ssl
import sys
import threading

from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult

folder, port, scheme = pathlib.Path(sys.argv[1]), int(sys.argv[2]), sys.argv[3]


class Handler:
    async def handle_RCPT(self, server, session, envelope, address, options):
        if address.startswith("unknown@"):
            return "550 no such user"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        if (folder / "hangs").exists():
            (folder / "reached").write_text("yes")
            await asyncio.sleep(3600)
        message = email.message_from_bytes(envelope.content, policy=email.policy.default)
        record = {"To": envelope.rcpt_tos[0], "Subject": str(message["Subject"]), "Headers": message.keys(), "Text": message.get_content()}
        with open(folder / "messages", "a") as file:
            file.write(json.dumps(record) + "\n")
        return "250 OK"


def authenticate(server, session, envelope, mechanism, data):
    return AuthResult(success=(data.login, data.password) == (b"muster", b"open sesame"), handled=False)


context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
context.load_cert_chain(folder / "cert.pem", folder / "key.pem")
security = {"ssl_context": context, "auth_require_tls": False} if scheme == "smtps" else {"tls_context": context, "require_starttls": True}
login = {"authenticator": authenticate, "auth_required": True}
Controller(Handler(), "127.0.0.1", port, server_hostname="relay", ready_timeout=60, **login, **security).start()
threading.Event().wait()
