"""All that rewords the sentences of servers."""

from ._errors import Denied


def without_token_advice(denied: Denied) -> str:
    return str(denied).partition("; give the program a token in")[0]
