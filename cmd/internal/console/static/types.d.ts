// Short names for the messages of the API. "make check-console" generates their types from the
// .proto files.
import type * as access from "api/access_pb";
import type * as account from "api/account_pb";
import type * as cluster from "api/cluster_pb";
import type * as host from "api/host_pb";
import type * as job from "api/job_pb";
import type * as summary from "api/job_summary_pb";
import type * as output from "api/output_pb";
import type * as scheduler from "api/scheduler_pb";
import type * as stats from "api/stats_pb";
import type * as system from "api/system_pb";
import type * as timeline from "api/timeline_pb";
import type * as world from "api/world_pb";

declare global {
  type World = system.WorldViewJson;
  type Proc = system.ProcViewJson;
  type Host = host.HostViewJson;
  type Job = job.JobViewJson;
  type Role = job.RoleViewJson;
  type Summary = summary.JobSummaryJson;
  type Parts = summary.JobSummary_PartsJson;
  type Queued = scheduler.QueuedWorldJson;
  type Timeline = timeline.TimelineJson;
  type TimelineRow = timeline.Timeline_RowJson;
  type TimelineBar = timeline.TimelineBarJson;
  type Usage = scheduler.UsageJson;
  type Account = account.TimeAccountJson;
  type Stats = stats.StatsResponseJson;
  type Curve = stats.CurveJson;
  /** A value for each point of a curve; -1 = none. */
  type Values = NonNullable<Curve["median"]>;
  type RankDump = output.RankDumpJson;
  type Server = cluster.NodeStatusJson;
  type Cause = world.CauseJson;
  type Trouble = world.TroubleJson;
  type Exit = world.ExitJson;
  type Label = world.LabelJson;
  type Health = world.HealthJson;
  type Status = world.StatusJson;
  type ClusterEvent = world.EventJson;
  type NextAction = system.NextActionJson;
  type Meta = system.RequestMetaJson;
  type WatchRequest = system.WatchRequestJson;
  type WatchResponse = system.WatchResponseJson;

  /** The request and the response of each method that the console calls. */
  interface Methods {
    "AccessService/WhoAmI": [access.WhoAmIRequestJson, access.WhoAmIResponseJson];
    "ClusterService/ReleaseAlarm": [cluster.ReleaseAlarmRequestJson, cluster.ReleaseAlarmResponseJson];
    "ClusterService/Status": [cluster.StatusRequestJson, cluster.StatusResponseJson];
    "ClusterService/TransferLeader": [cluster.TransferLeaderRequestJson, cluster.TransferLeaderResponseJson];
    "JobService/ChangeJob": [job.ChangeJobRequestJson, job.ChangeJobResponseJson];
    "JobService/FindJob": [summary.FindJobRequestJson, summary.FindJobResponseJson];
    "JobService/Jobs": [job.JobsRequestJson, job.JobsResponseJson];
    "JobService/ListJobs": [summary.ListJobsRequestJson, summary.ListJobsResponseJson];
    "JobService/Tasks": [job.TasksRequestJson, job.TasksResponseJson];
    "SystemService/Dump": [output.DumpRequestJson, output.DumpResponseJson];
    "SystemService/Explain": [system.ExplainRequestJson, system.ExplainResponseJson];
    "SystemService/History": [system.HistoryRequestJson, system.HistoryResponseJson];
    "SystemService/Hosts": [host.HostsRequestJson, host.HostsResponseJson];
    "SystemService/Logs": [output.LogsRequestJson, output.LogsResponseJson];
    "SystemService/Queue": [scheduler.QueueRequestJson, scheduler.QueueResponseJson];
    "SystemService/Ranks": [system.RanksRequestJson, system.RanksResponseJson];
    "SystemService/Restart": [system.RestartRequestJson, system.RestartResponseJson];
    "SystemService/ScheduleHost": [host.ScheduleHostRequestJson, host.ScheduleHostResponseJson];
    "SystemService/Stats": [stats.StatsRequestJson, stats.StatsResponseJson];
    "SystemService/Stop": [system.StopRequestJson, system.StopResponseJson];
    "SystemService/Teams": [scheduler.TeamsRequestJson, scheduler.TeamsResponseJson];
    "SystemService/UpsertWorld": [system.UpsertWorldRequestJson, system.UpsertWorldResponseJson];
    "SystemService/Usage": [scheduler.UsageRequestJson, scheduler.UsageResponseJson];
    "SystemService/View": [system.ViewRequestJson, system.ViewResponseJson];
  }

  /** JSON carries 64-bit integers as strings, and omits zeros. */
  type Int = string | number | undefined;
  /** The ranks from the first number up to, but without, the second. */
  type Run = [number, number];
  /** Selects the colours of a state, see style.css. */
  type Kind = "failed" | "lost" | "hurt" | "missing" | "waiting" | "alive" | "done" | "stopped" | "vacant";
  type Look = { kind: Kind; sign: string; word: string };
  type Children = import("preact").ComponentChildren;
  type Members = import("./members.js").Members;
}
