"""The command that runs a script. The rules are those of job files."""

from __future__ import annotations

import re

# Reserved words and built-in commands, which exec cannot start.
_SHELL_WORDS = """
    . alias bg break case cd command continue eval exec exit export fg for getopts hash if jobs local read
    readonly return set shift source time times trap type ulimit umask unalias unset until wait while
""".split()
_PLAIN_WORDS = re.compile(r"[\w./:,=+@% \t-]*", re.ASCII)
# The parts of a script in which no character ends a command.
_INERT = re.compile(r"""(^|[ \t])#[^\n]*|\\.|'[^']*'|"(\\.|[^"\\])*"|\$\([^()'"\\#]*\)|>&""", re.MULTILINE | re.DOTALL)
# A masked script that has only assignments and a program with its arguments.
_ONE_PROGRAM = re.compile(r"""\s*(?:\w+=[^\s;&|('"]*[ \t]+)*([\w./~$][^\s=;&|('"]*)(?:[ \t][^\n;&|('"]*)?""", re.ASCII)


def shell_command(script: str) -> list[str]:
    """Plain words need no shell. Without exec, some shells would remain as the parent of a program, and take its stop signal."""
    found = _ONE_PROGRAM.fullmatch(_INERT.sub(_mask, script).rstrip())
    if not found or found[1] in _SHELL_WORDS:
        return ["sh", "-c", script]
    before, rest = script[: found.start(1)], script[found.start(1) :]
    if not before.strip() and _PLAIN_WORDS.fullmatch(rest.strip()):
        return rest.split()
    return ["sh", "-c", f"{before}exec {rest}"]


def _mask(part: re.Match[str]) -> str:
    """Return a text of the same length that means nothing to a shell."""
    if part[0] == "\\\n" or part[0].lstrip(" \t").startswith("#"):
        return " " * len(part[0])
    return ">>" if part[0] == ">&" else "$" * len(part[0])
