"""Certificates, impostors, and the rotation of the secret."""

import os
import time
import unittest
from pathlib import Path
from unittest import mock

import muster
from harness import PATIENCE, SERVERS, cli, eventually, host, leader, operator, renewed, token
from muster import _identity, api


class Security(unittest.TestCase):
    def test_certificate(self):
        cli("access", "add", "corp", "--role", "reader", "--certificate", "spiffe://corp/python")
        Path("ca.pem").write_text(cli("access", "ca"))
        with muster.Client(SERVERS, cert=os.environ["TEST_CERT"], key=os.environ["TEST_KEY"], ca="ca.pem") as client:
            self.assertEqual(client.call(api.WhoAmIRequest()).name, "corp")

    def test_impostor(self):
        """A server shows the certificate with the token's fingerprint, but does not have its key."""
        leaf, authority = _identity._chain(SERVERS.split(",")[0], PATIENCE)
        [stolen] = _identity._certificates(Path(os.environ["TEST_CERT"]).read_text())
        valid = token("victim", "reader")
        client = muster.Client(token=valid[:4] + _identity._authority(stolen)[0] + valid[30:], timeout=0.3)
        with mock.patch.object(_identity, "_chain", return_value=[leaf, stolen, authority]), self.assertRaises(muster.Unavailable):
            client.status()
        with mock.patch.object(_identity, "_chain", return_value=[]), self.assertRaisesRegex(muster.Untrusted, "not use TLS"):
            muster.Client(token=valid).status()
        for end in range(len(authority)):
            self.assertEqual(_identity._authority(authority[:end]), ("", b""))

    def test_rotation(self):
        old = token("ci", "operator")
        Path("token").write_text(old)
        host("rotates", "with muster.join() as me: pathlib.Path('stopped').write_text(me.wait().reason)")
        eventually(lambda: any(p.assignment.claimed for p in operator.procs("rotates")))
        cli("secret", "new", "--add", "secret")
        eventually(lambda: operator.call(api.WhoAmIRequest()).authority.count("BEGIN") == 2)
        with muster.Client(token_file="token") as client, muster.join("outside", 0, client=client) as me:
            renewed(me)
            self.assertEqual(Path("token").read_text(), old)
            eventually(lambda: cli("secret", "rotate", check=False))
            eventually(lambda: Path("token").read_text() != old)
            muster.Client(token=token("new", "reader")).status()
            muster.Client().status()  # updates the login of operator
            renewed(me)
            eventually(lambda: self.has_reported(client, "rotates"))
            cli("secret", "retire", "--anyway")
            with leader("kill"):
                renewed(me)
                operator.stop("rotates", reason="still heard")
                operator.wait("rotates", "ended", timeout=PATIENCE)
        self.assertEqual(Path("stopped").read_text(), "still heard")
        with self.assertRaises(muster.Untrusted):
            muster.Client(token=old).status()

    @staticmethod
    def has_reported(client, world):
        """Report whether all hosts and a world's members are heard from in the next second."""
        time.sleep(1)
        return all(member.report_age_ns < 600_000_000 for member in [*client.hosts(), *client.procs(world)])
