"""Input as people give it, and the update of a world."""

import os
import unittest
from datetime import timedelta
from pathlib import Path
from unittest import mock

from fake import Server
from harness import SERVERS, operator, token

import muster
from muster import api

NOWHERE = {"no": "host"}


class Input(unittest.TestCase):
    def test_paths_and_times(self) -> None:
        command, grace = [Path("/bin/ls"), Path("a b")], timedelta(minutes=1)
        operator.create_world("paths", command, cwd=Path("/srv"), env={"A": Path("/a")}, secret_env={"B": Path()}, grace=grace, on=NOWHERE)
        spec = operator.world("paths").spec
        self.assertEqual(("/bin/ls", ["a b"], "/srv"), (spec.exec.program, list(spec.exec.args), spec.exec.working_directory))
        self.assertEqual(("/a", 60 * 10**9), (spec.exec.variables[0].value, spec.timeouts.proc_timeout_ns))
        with self.assertRaises(muster.Timeout):
            operator.wait("paths", timeout=timedelta())
        operator.stop("paths", grace=grace)

    def test_servers(self) -> None:
        for given, wanted in {
            "https://a:1/#/worlds, HTTP://b;c": ["a:1", "b:7380", "c:7380"],
            "[::1] ::2,[::3]:4": ["[::1]:7380", "[::2]:7380", "[::3]:4"],
            "ipv4:127.0.0.1:1": ["ipv4:127.0.0.1:1"],
            "n[08-10,3]:5,m": ["n08:5", "n09:5", "n10:5", "n3:5", "m:7380"],
        }.items():
            self.assertEqual(wanted, muster.Client(given).servers)
            self.assertEqual(wanted, muster.Client([given]).servers)
        for wrong in "n[3-1]", "n[1-999999999]", "a:b":
            with self.assertRaises(muster.ConfigError):
                muster.Client(wrong)

    def test_token_as_people_save_it(self) -> None:
        saved, file = token("saved", "reader"), Path("saved.token")
        for encoding in "utf-8", "utf-16-le", "utf-16-be":
            file.write_text(f"\ufeff\r\n{saved}\r\n\r\n", encoding)
            self.assertEqual(SERVERS.split(","), muster.Client(token_file=file).servers)
        for content, cause in {
            saved.encode("utf-16-be"): "UTF-16 without a byte order mark",
            saved.encode("utf-32"): "UTF-32",
            saved.encode("utf-16")[:-1]: "not valid UTF-16",
            b"\xff\xfe" + saved[:80].encode(): "not valid UTF-16",
            f"\n{saved}\xa0".encode("latin-1"): "line 2 is not UTF-8",
        }.items():
            file.write_bytes(content)
            with self.assertRaisesRegex(muster.ConfigError, f"saved.token: .*{cause}") as caught:
                muster.Client(token_file=file)
            self.assertNotIn(saved[10:20], f"{caught.exception} {caught.exception.__context__!r}")
        with mock.patch.dict(os.environ, MUSTER_TOKEN=f"\ufeff{saved}\r\n"):
            self.assertEqual(SERVERS.split(","), muster.Client().servers)
        reader, writer = os.pipe()
        self.addCleanup(os.close, reader)
        with open(writer, "w") as pipe:
            pipe.write(saved)
        with muster.Client(token_file=f"/dev/fd/{reader}", timeout=timedelta(minutes=1)) as client:
            self.assertEqual("saved", client.call(api.WhoAmIRequest()).name)

    def test_a_word_for_insecure_keeps_the_login(self) -> None:
        config = Path("word").absolute()
        (config / "muster").mkdir(parents=True)
        (config / "muster/logins").write_text(token("word", "reader"))
        variables = {"MUSTER_INSECURE": "true", "MUSTER_TOKEN": "", "MUSTER_TOKEN_FILE": "", "XDG_CONFIG_HOME": str(config)}
        with mock.patch.dict(os.environ, variables), muster.Client(SERVERS) as client:
            self.assertEqual("word", client.call(api.WhoAmIRequest()).name)

    def test_a_relative_config_home(self) -> None:
        home = Path("own").absolute()
        login = token("relative", "reader")
        for value, base in {"relative": ".config", "~/a": "a", "$HOME/b": "b", "${HOME}/c": "c"}.items():
            usual, stray = home / base / "muster", Path(value, "muster")
            usual.mkdir(parents=True)
            stray.mkdir(parents=True)
            (usual / "logins").write_text(login)
            with mock.patch.dict(os.environ, HOME=str(home), XDG_CONFIG_HOME=value, MUSTER_TOKEN="", MUSTER_TOKEN_FILE=""):
                with muster.Client(SERVERS) as client:
                    self.assertEqual("relative", client.call(api.WhoAmIRequest()).name)
                (usual / "logins").rename(stray / "logins")
                with self.assertWarnsRegex(RuntimeWarning, "XDG_CONFIG_HOME is relative"), muster.Client(SERVERS) as client:
                    self.assertEqual("relative", client.call(api.WhoAmIRequest()).name)
                muster._transport.ServersFile(["127.0.0.1:1"]).store(["127.0.0.1:2"])
            self.assertEqual((["servers"], ["logins"]), (os.listdir(usual), os.listdir(stray)))

    def test_files_are_bounded(self) -> None:
        with self.assertRaisesRegex(muster.ConfigError, "/dev/zero: the file has more than"):
            muster.Client(token_file="/dev/zero")
        with self.assertRaisesRegex(muster.ConfigError, "/dev/zero: the file has more than"):
            muster.Client(cert=Path("/dev/zero"), servers=SERVERS).status()

    def test_text_that_is_not_utf8(self) -> None:
        latin1 = b"caf\xe9".decode(errors="surrogateescape")
        for field, call in {
            r"command\[1\]": lambda: operator.create_world("w", ["cat", Path(latin1)]),
            r"env\['A'\]": lambda: operator.create_world("w", ["cat"], env={"A": latin1}),
            "cwd": lambda: operator.update_world("w", cwd=latin1),
            "reason": lambda: operator.drain("a", reason=latin1),
            "world": lambda: muster.join(latin1),
        }.items():
            with self.assertRaisesRegex(ValueError, f"cannot use {field}: .* is not UTF-8, so nothing was sent"):
                call()

    def test_update(self) -> None:
        def present() -> tuple[object, ...]:
            e = operator.world("update").spec.exec
            return [e.program, *e.args], {v.key: v.value for v in e.variables}, [v.name for v in e.secrets], e.working_directory

        operator.create_world("update", ["old", "x"], env={"A": "1", "B": "2"}, secret_env={"KEY": "k"}, cwd="/srv", on=NOWHERE)
        operator.update_world("update", env={"C": "3"}, unset_env=["B"])
        self.assertEqual((["old", "x"], {"A": "1", "C": "3"}, ["KEY"], "/srv"), present())
        operator.update_world("update", ["new"], env={"A": "4"}, cwd="")
        self.assertEqual((["new"], {"A": "4", "C": "3"}, ["KEY"], ""), present())
        server = Server(self, Restart=lambda *_: api.RestartResponse(dropped_secrets=["KEY"]))
        with self.assertWarnsRegex(RuntimeWarning, "dropped the secret variables KEY"):
            server.client().update_world("update", ["new"])
        operator.stop("update")
