package batch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/render"
	"muster/cmd/internal/slurm"
	"muster/transport/client"
	"muster/transport/smallfile"
)

// show runs `scontrol show ENTITY [NAME]`, which may also be written ENTITY=NAME.
func (k *call) show(args []string) error {
	if len(args) == 0 {
		return errors.New("specify what to show: hostnames, hostlist, job, node, partition or config")
	}
	entity, name, hasName := strings.Cut(args[0], "=")
	names := args[1:]
	if hasName {
		names = slices.Insert(names, 0, name)
	}
	if len(names) > 1 {
		return k.failf("too many arguments for keyword:show")
	}
	if slices.Contains([]string{"job", "jobs", "jobid"}, strings.ToLower(entity)) {
		return k.showJobs(names)
	}
	if k.given.Has("json") {
		return errNoJSON
	}
	switch strings.ToLower(entity) {
	case "hostnames", "hostname":
		return k.showHostNames(names)
	case "hostlist":
		return k.showHostList(names, false)
	case "hostlistsorted":
		return k.showHostList(names, true)
	case "node", "nodes", "nodename":
		return k.showNodes(names)
	case "partition", "partitions", "partitionname", "part":
		return k.showPartitions(names)
	case "config", "conf":
		_, err := fmt.Fprintf(k.cmd.OutOrStdout(), configRecord,
			formatStamp(time.Now(), ""), clusterName, int(minJobAge.Seconds()), slurm.Version)
		return err
	}
	return fmt.Errorf("invalid entity:%.80s for keyword:show; "+
		"Muster supports hostnames, hostlist, job, node, partition and config", entity)
}

// configRecord has the settings that clients probe for. Toil derives the pause between its polls
// from AcctGatherNodeFreq and SchedulerTimeSlice.
const configRecord = `Configuration data as of %s
AccountingStorageEnforce = none
AccountingStorageTRES   = cpu,mem,node,billing,gres/gpu
AccountingStorageType   = accounting_storage/slurmdbd
AccountingStoreFlags    = job_comment
AcctGatherNodeFreq      = 0 sec
ClusterName             = %s
DefMemPerNode           = UNLIMITED
GresTypes               = gpu
JobRequeue              = 1
MaxArraySize            = 1000000
MaxMemPerNode           = UNLIMITED
MaxTasksPerNode         = 512
MinJobAge               = %d sec
MpiDefault              = none
OverTimeLimit           = 0 min
SchedulerTimeSlice      = 1 sec
SchedulerType           = sched/backfill
SelectType              = select/cons_tres
SelectTypeParameters    = CR_CPU_MEMORY
SLURM_VERSION           = %s
`

// expandHostLists returns the hosts of lists that white space separates.
func expandHostLists(text string) ([]string, error) {
	lists := strings.Fields(text)
	if len(lists) == 0 {
		return nil, nil
	}
	return slurm.ExpandHosts(strings.Join(lists, ","))
}

func (k *call) showHostNames(lists []string) error {
	list := cmp.Or(os.Getenv("SLURM_JOB_NODELIST"), os.Getenv("SLURM_NODELIST"))
	if len(lists) > 0 {
		list = lists[0]
	} else if list == "" {
		k.notef("error: host list is empty: specify one, or run this inside a job")
		return nil // Slurm's exit code is 0, too
	}
	hosts, err := expandHostLists(list)
	var lines strings.Builder
	for _, host := range hosts {
		lines.WriteString(render.OneLine(host) + "\n")
	}
	_, writeErr := io.WriteString(k.cmd.OutOrStdout(), lines.String())
	return cmp.Or(err, writeErr)
}

// maxHostFile bounds the bytes of a file of hosts.
const maxHostFile = 16 << 20

// commentInHostFile matches what --nodefile skips, too.
var commentInHostFile = regexp.MustCompile(`#[^\r\n]*`)

// showHostList folds a list, or the content of the file that an absolute path names.
func (k *call) showHostList(lists []string, sorts bool) error {
	if len(lists) == 0 {
		return errors.New("specify the hosts, such as gpu1,gpu2, or the absolute path of a file that lists them")
	}
	list := lists[0]
	if strings.HasPrefix(list, "/") {
		file, err := os.Open(list)
		if err != nil {
			return err
		}
		defer file.Close()
		content, err := io.ReadAll(io.LimitReader(file, maxHostFile))
		if err != nil || len(content) == maxHostFile {
			return cmp.Or(err, fmt.Errorf("%s is too large for a list of hosts", list))
		}
		text, err := smallfile.LenientText(string(content))
		if err != nil {
			return fmt.Errorf("cannot read %s: %w", list, err)
		}
		list = commentInHostFile.ReplaceAllString(text, "")
	}
	hosts, err := expandHostLists(list)
	if err != nil || hosts == nil {
		return err
	}
	if sorts {
		slices.SortFunc(hosts, compareHostNames)
	}
	_, err = fmt.Fprintln(k.cmd.OutOrStdout(), render.OneLine(slurm.FoldHosts(hosts)))
	return err
}

// These are templates of Slurm's output. $name is a field of squeue or sinfo, or of recordValues.
// A line that begins with "?" is omitted if its last value is empty.
const (
	jobRecord = `JobId=$jobid ${array}JobName=$name
UserId=$username($userid) GroupId=$groupname($userid) MCS_label=N/A
Priority=$priority Nice=$nice Account=$account QOS=$qos
JobState=$state Reason=$reason Dependency=$dependency
Requeue=$requeue Restarts=$restartcnt BatchFlag=$batchflag Reboot=0 ExitCode=$exit
RunTime=$runtime TimeLimit=$limit TimeMin=N/A
SubmitTime=$submittime EligibleTime=$eligible
AccrueTime=$eligible
StartTime=$start EndTime=$end Deadline=N/A
SuspendTime=None SecsPreSuspend=0 LastSchedEval=$submittime Scheduler=Main
Partition=$partition AllocNode:Sid=$submithost:0
ReqNodeList=$wanted ExcNodeList=$avoided
NodeList=$nodelist
?BatchHost=$host
NumNodes=$numnodes NumCPUs=$numcpus NumTasks=$numtasks CPUs/Task=${cpus-per-task} ReqB:S:C:T=0:0:*:*
TRES=$tres
Socks/Node=* NtasksPerN:B:S:C=$ntpernode:0:*:* CoreSpec=*
?  Nodes=$shares
MinCPUsNode=$mincpus MinMemoryNode=$minmemory MinTmpDiskNode=0
Features=$feature DelayBoot=00:00:00
OverSubscribe=$oversubscribe Contiguous=0 Licenses=(null) Network=(null)
Command=$command
WorkDir=$workdir
?Comment=$remark
StdErr=$stderr
StdIn=$stdin
StdOut=$stdout
Power=
?TresPerNode=$gpus
`
	nodeRecord = `NodeName=$nodehost CoresPerSocket=1
CPUAlloc=$usedcpus CPUEfctv=$cpus CPUTot=$cpus CPULoad=N/A
AvailableFeatures=$features
ActiveFeatures=$features
Gres=$gres
NodeAddr=$nodeaddr NodeHostName=$nodehost Version=$version
RealMemory=$memory AllocMem=$allocmem FreeMem=$freemem Sockets=$cpus Boards=1
State=$flags ThreadsPerCore=1 TmpDisk=0 Weight=1 Owner=N/A MCS_label=N/A
Partitions=$partitionname
CfgTRES=cpu=$cpus,mem=${memory}M,billing=$cpus,gres/gpu=$gpus
AllocTRES=cpu=$usedcpus,mem=${allocmem}M,gres/gpu=$usedgpus
?Reason=$closed`
	partitionRecord = `PartitionName=$partitionname
AllowGroups=ALL AllowAccounts=ALL AllowQos=ALL
AllocNodes=ALL Default=$default QoS=N/A
DefaultTime=NONE DisableRootJobs=NO ExclusiveUser=NO GraceTime=0 Hidden=NO
MaxNodes=UNLIMITED MaxTime=UNLIMITED MinNodes=0 LLN=NO MaxCPUsPerNode=UNLIMITED
Nodes=$nodelist
PriorityJobFactor=1 PriorityTier=1 RootOnly=NO ReqResv=NO OverSubscribe=NO
OverTimeLimit=NONE PreemptMode=OFF
State=UP TotalCPUs=$total TotalNodes=$nodes SelectTypeParameters=NONE
JobDefaults=(null)
DefMemPerNode=UNLIMITED MaxMemPerNode=UNLIMITED`
)

// fillRecord expands a template for the row r. It looks each $name up in more, and then in fields.
func fillRecord[R any](record string, fields fieldTable[R], r R, more map[string]string, isOneLine bool) string {
	valueOf := func(name string) string {
		if value, ok := more[name]; ok {
			return withoutControls(value)
		}
		f, _ := fields.named(name) // tests ensure that each name in a template exists
		return f.text(r, "")
	}
	var lines []string
	for line := range strings.SplitSeq(record, "\n") {
		line, isOptional := strings.CutPrefix(line, "?")
		lastValue := ""
		line = os.Expand(line, func(name string) string {
			lastValue = valueOf(name)
			return lastValue
		})
		if !isOptional || lastValue != "" {
			lines = append(lines, line)
		}
	}
	if isOneLine {
		return strings.Join(lines, " ") + "\n"
	}
	return strings.Join(lines, "\n   ") + "\n\n"
}

func (k *call) showJobs(idLists []string) error {
	ids, err := parseJobIDs(idLists)
	if err != nil {
		return err
	}
	q := &jobQuery{ids: ids, endedWithin: minJobAge, details: true, dependencies: true, showsPartitions: true}
	q.withPool = true
	q.forecasts = true
	var rows []*jobRow
	err = k.connectForJobs(ids, func(ctx context.Context, cluster *client.Cluster) (err error) {
		rows, err = q.read(ctx, cluster)
		readOutputDirs(ctx, cluster, rows)
		return err
	})
	switch {
	case err != nil:
		return err
	case len(rows) == 0 && ids != nil:
		return k.failf("slurm_load_jobs error: %v", slurm.ErrNoJob)
	case k.given.Has("json"):
		return printQueueJSON(k.cmd.OutOrStdout(), slices.Values(rows))
	case len(rows) == 0:
		_, err = fmt.Fprintln(k.cmd.OutOrStdout(), "No jobs in the system")
		return err
	}
	fields := queueFields()
	for _, r := range rows {
		record := fillRecord(jobRecord, fields, r, r.recordValues(k.given.Has("details")), k.given.Has("oneliner"))
		if _, err := io.WriteString(k.cmd.OutOrStdout(), record); err != nil {
			return err
		}
	}
	return nil
}

// recordValues returns the values of jobRecord that squeue lacks, or writes in another form.
func (r *jobRow) recordValues(withShares bool) map[string]string {
	values := map[string]string{
		"exit":    fmt.Sprintf("%d:%d", r.code, r.signal),
		"runtime": formatClock(r.elapsed), "limit": limitAs(formatClock)(r),
		"eligible": formatStamp(r.eligible(), "Unknown"),
		"start":    formatStamp(r.expectedStart(), "Unknown"), "end": formatStamp(r.expectedEnd(), "Unknown"),
		"wanted": cmp.Or(slurm.FoldHosts(r.spec.GetHosts()), null), "avoided": cmp.Or(slurm.FoldHosts(r.spec.GetAvoidHosts()), null),
		"host": r.batchHost(), "submithost": cmp.Or(r.batch().SubmitHost, null),
		"gpus": r.gresPerNode(), "remark": r.comment(),
		"array": "", "shares": "",
		"reason": strings.ReplaceAll(r.fullReason(), " ", "_"), // spaces separate the fields
	}
	if r.indexes != nil {
		values["array"] = fmt.Sprintf("ArrayJobId=%d ArrayTaskId=%s ", r.job.Generation, r.taskID())
	}
	if limit := r.jobSpec.GetArray().GetAtOnce(); limit > 0 {
		values["array"] += fmt.Sprintf("ArrayTaskThrottle=%d ", limit)
	}
	if withShares && r.hasStarted() {
		each := r.granted().shareOfNode(r.nodes)
		values["shares"] = fmt.Sprintf("%s Mem=%d GRES=gpu:%d", r.nodeList, each.memory/megabyte, each.gpus)
	}
	return values
}

func (k *call) showNodes(lists []string) error {
	names, err := expandHostLists(strings.Join(lists, " "))
	if err != nil {
		return err
	}
	return k.showHostGroups("Node", nodeRecord, names, func(g hostGroup) string { return g[0].Name })
}

func (k *call) showPartitions(names []string) error {
	return k.showHostGroups("Partition", partitionRecord, names, hostGroup.partition)
}

// showHostGroups groups the hosts by nameOf, and prints a record for each named group, or for all.
func (k *call) showHostGroups(kind, record string, names []string, nameOf func(hostGroup) string) error {
	hosts, defaultPartition, err := k.readHosts()
	if err != nil {
		return err
	}
	groups := map[string]hostGroup{}
	var all []string
	for _, g := range groupHosts(hosts, nameOf) {
		groups[nameOf(g)] = g
		all = append(all, nameOf(g))
	}
	if len(names) == 0 {
		names = all
	}
	out := k.cmd.OutOrStdout()
	fields := hostFields(defaultPartition)
	for _, name := range names {
		g := groups[name]
		if g == nil {
			fmt.Fprintf(out, "%s %s not found\n", kind, render.OneLine(name))
			return base.SilentExit(base.ExitFailed)
		}
		if _, err := io.WriteString(out, fillRecord(record, fields, g, g.recordValues(defaultPartition), k.given.Has("oneliner"))); err != nil {
			return err
		}
	}
	return nil
}

// recordValues returns the values of nodeRecord and partitionRecord that sinfo lacks.
func (g hostGroup) recordValues(defaultPartition string) map[string]string {
	values := map[string]string{
		"flags": hostStateNames[g.state()].flags, "usedcpus": fmt.Sprint(g.usedCPUs()), "total": fmt.Sprint(g.countCPUs().total()),
		"gpus": fmt.Sprint(len(g[0].Spec.GetDevices())), "usedgpus": fmt.Sprint(len(g[0].UsedDevices)),
		"closed": "", "default": "NO",
	}
	if !g.state().isOpen() {
		values["closed"] = g.reason()
	}
	if g.partition() == defaultPartition {
		values["default"] = "YES"
	}
	return values
}
