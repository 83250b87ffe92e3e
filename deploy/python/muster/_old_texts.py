"""All that searches the sentences of servers: for older servers, or to reword a sentence."""

from . import api
from ._errors import Denied

_TOKEN_ADVICE = "; give the program a token in"


def needs_token(denied: Denied) -> bool:
    """Whether a server has refused the pass of a rank. Older rules give no code."""
    if denied._code:
        return bool(denied._code == api.Detail.CODE_NEEDS_TOKEN)
    return _TOKEN_ADVICE in str(denied)


def without_token_advice(denied: Denied) -> str:
    return str(denied).partition(_TOKEN_ADVICE)[0]
