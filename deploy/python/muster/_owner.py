"""The credentials of a client inside a job.

A rank has a pass, which joins as that rank and reads its own job. Other requests go out with the user's login or Unix login,
but only if the cluster confirms that it belongs to the job's owner: the account may be shared. Without such a login they go out
with the pass, so a listing warns and a refusal names the remedies. A change is never sent with both.

cmd/internal/cli/base/pass.go does the same for commands.
"""

from __future__ import annotations

import os
import threading
import warnings
from collections.abc import Callable
from typing import Any

from . import _unix_login, api
from ._errors import ConfigError, Denied, NotFound, Refused
from ._identity import Identity, Login, user_logins
from ._input import config_path
from ._transport import NUMBER_PROBE, Transport
from ._wording import without_token_advice

# The requests that work with any pass.
_OF_ANY_PASS = (api.JoinRequest, api.LeaveRequest, api.FindLeaderRequest, api.StatusRequest, api.WhoAmIRequest)
# The reads that show a pass only its own job, each with the field that names jobs.
_NAMING_FIELD = {
    "DumpRequest": "world",
    "ExplainRequest": "world",
    "FindJobRequest": "name",
    "HistoryRequest": "world",
    "JobsRequest": "job",
    "ListJobsRequest": "patterns",
    "LogsRequest": "world",
    "RanksRequest": "world",
    "RoleAddressRequest": "job",
    "StatsRequest": "world",
    "TasksRequest": "job",
    "ViewRequest": "worlds",
    "WatchRequest": "worlds",
    "WorldSupervisionRequest": "world",
}
# It stands for the Unix login in a list of tokens.
_UNIX_LOGIN = ""
_ONLY_OWN_JOB = "this shows only what the pass of this rank may see, which is its own job"
_REMEDY = "set MUSTER_TOKEN_FILE to a copy of the file muster/logins that 'muster login' wrote for you, or run this outside the job"


class RankTransport(Transport):
    """A transport with the pass of a rank, which hands the requests that need more to a transport of the job's owner."""

    def __init__(self, servers: list[str], identity: Identity, remember: bool = False) -> None:
        super().__init__(servers, identity, remember)
        self._own_names = {os.environ.get("MUSTER_WORLD", ""), os.environ.get("MUSTER_JOB", "")}
        self._other_name = ""  # the last name of another job, so that polling it takes no second call
        self._searching = threading.Lock()
        self._owner: Transport | None = None
        self._tried: list[Login] | None = None  # the logins of the last search, if none was the owner's
        self._lack = ""  # why there is no _owner, and what to do

    def close(self) -> None:
        super().close()
        if owner := self._owner:
            owner.close()

    def call(self, request: Any, timeout: float, stale_is_final: bool = False, cancelled: Callable[[], bool] = lambda: False) -> Any:
        owner = self.for_request(request, timeout)
        if owner is self:
            try:
                return super().call(request, timeout, stale_is_final, cancelled)
            except Denied as denied:
                if denied._code == api.Detail.CODE_NEEDS_TOKEN and not isinstance(request, _OF_ANY_PASS):
                    denied.args = (f"{without_token_advice(denied)}; a pass only reads its own job, and {self._lack}",)
                raise
        owner.observe(self.number)
        try:
            return owner.call(request, timeout, stale_is_final, cancelled)
        except Denied as denied:
            if denied.reason == api.REASON_UNKNOWN_CALLER:
                self._owner = None  # the user may log in again while a notebook keeps its client
            raise
        finally:
            self.observe(owner.number)

    def for_request(self, request: Any, timeout: float) -> Transport:
        if isinstance(request, _OF_ANY_PASS) or request is NUMBER_PROBE:
            return self
        is_read, names = type(request).__name__ in _NAMING_FIELD, _named_jobs(request)
        is_stale = is_read and getattr(request, "stale", False)
        # A pass does not see the ended tasks and replicas of its job.
        needs_ended = isinstance(request, (api.LogsRequest, api.StatsRequest, api.ExplainRequest, api.HistoryRequest))
        may_suffice = bool(names) and (is_stale or not needs_ended or set(names) == {os.environ.get("MUSTER_WORLD")})
        if may_suffice and self._own_names.issuperset(names):
            return self
        if is_stale:  # all further steps need a leader
            _warn(f"{_ONLY_OWN_JOB}; omit stale to see others")
            return self
        if may_suffice and all(self._sees(name, timeout) for name in names):
            return self
        if isinstance(request, api.WatchRequest) and not names:  # programs follow their own ranks with it
            _warn(f"{_ONLY_OWN_JOB}; name other jobs to see them")
            return self
        with self._searching:
            owner = self._owner = self._owner or self._search(timeout)
        if owner is None and is_read:
            _warn(f"{_ONLY_OWN_JOB}: {self._lack}")
        return owner or self

    def _sees(self, name: str, timeout: float) -> bool:
        """Report whether a name or a number means this job or a part of it."""
        if name in self._own_names:
            return True
        if name == self._other_name:
            return False
        try:
            super().call(api.FindJobRequest(name=name), timeout)
        except Refused:
            self._other_name = name
            return False
        self._own_names.add(name)
        return True

    def _search(self, timeout: float) -> Transport | None:
        """Return a transport with the identity of the job's owner, or set _lack. Logins that have failed are not tried again."""
        try:
            logins, problem = user_logins(), ""
        except ConfigError as error:
            logins, problem = [], str(error)
        has_unix_login = not self.identity._insecure and _unix_login.is_offered()  # its refusal may end at any time
        if logins == self._tried and not has_unix_login:
            return None
        world = super().call(api.WhoAmIRequest(), timeout).grant.world
        views = super().call(api.ViewRequest(worlds=[world], omit_procs=True), timeout).worlds
        if not views:
            raise NotFound("cannot find the owner of this job: it has ended", api.REASON_NOT_FOUND)
        job = views[0]
        tokens = self._candidates(job.owner, logins)
        if has_unix_login and job.unix_user and job.owner not in ("", "root"):
            tokens.append(_UNIX_LOGIN)
        for token in tokens:
            try:
                identity = Identity([], token, "", "", "", "", self.identity._insecure, unix=token == _UNIX_LOGIN)
                candidate = Transport(self.servers(), identity)
                candidate.closed = self.closed
                if identity.unix and identity.login and not self.identity.is_of_same_cluster(identity.login):
                    continue
                if _is_owner(candidate.call(api.WhoAmIRequest(), timeout), job):
                    self._tried, self._lack = None, ""
                    return candidate
            except (Refused, ConfigError) as refused:
                problem = str(refused)
        self._tried, self._lack = logins, f"{_explain(job.owner, problem)}; {_REMEDY}"
        return None

    def _candidates(self, owner: str, logins: list[Login]) -> list[str]:
        """Return the tokens that may be those of an owner, the latest first."""
        if not owner:
            # The cluster was open. An insecure client ignores a text that is no token, and then has none.
            return ["none"] if self.identity._insecure else []
        if owner == "root":
            return []
        return [login.token for login in reversed(logins) if self.identity.is_of_same_cluster(login)]


def _warn(note: str) -> None:
    warnings.warn(note, RuntimeWarning, stacklevel=1)  # the depth of the caller differs between methods


def _named_jobs(request: Any) -> list[str]:
    """Return the jobs that a read names. A listing or a change names none."""
    if (field := _NAMING_FIELD.get(type(request).__name__)) is None:
        return []
    given = getattr(request, field) or getattr(request, "job", "")
    if isinstance(given, str):
        return [given] if given else []
    return list(given)


def _is_owner(me: api.WhoAmIResponse, job: api.WorldView) -> bool:
    """A name that was given out again counts only with the job's team and Unix user."""
    return me.owner == job.owner and me.grant.team in ("", job.team) and job.unix_user in ("", me.grant.unix_user)


def _explain(owner: str, problem: str) -> str:
    if not owner:
        return "the job has no owner whose login could be used"
    if owner == "root":
        return "the job was submitted with the cluster's secret, which Python cannot use"
    lack = f"{config_path('logins')} has no valid login of the job's owner {owner}"
    return f"{lack} ({problem})" if problem else lack
