package batch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/slurm"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Muster has no register of accounts, and a job may name any. So the caller's accounts are the
// default one, and those that the caller's recent jobs have named. Snakemake needs the latter: it
// takes an account from sacct, and gives up unless sacctmgr lists that. The same holds for a QOS.
//
// A line of sacctmgr is the row of a made-up job with that account, which prints as in sacct.

// recentAccounts is how long an account stays listed after the end of its last job.
const recentAccounts = 7 * 24 * time.Hour

func newSacctmgr(c *base.Globals) *cobra.Command {
	return newCommand(c, &cobra.Command{
		Use:   "sacctmgr [OPTION…] show ENTITY [CONDITION…]",
		Short: "List your accounts as Slurm's sacctmgr does",
		Long: `List your own user, associations, accounts, qos or cluster, in the output format of Slurm's sacctmgr.
Your accounts are your team (or your user name if you have no team), plus any accounts that your jobs
specified in the last week.

Filter the output with user=, account= and name=. Format it with -n, -p, -P, -s, withassoc and
format=.

In Muster, an account is only a name and has no limits. This command is read-only; use 'muster team'
to manage limits.`,
		Example: `  muster sacctmgr show associations format=Cluster,QOS
  muster sacctmgr -nP show user withassoc format=Account`,
	}, syntax{options: sacctmgrOptions}, runSacctmgr)
}

func sacctmgrOptions() slurm.Options {
	return slices.Concat(
		slurm.Works("n|noheader p|parsable P|parsable2 s|associations i|immediate r|readonly Q|quiet h|help"),
		slurm.Site("v|verbose"),
		slurm.Refused("json[=] yaml[=]", "use --parsable2"),
	)
}

func runSacctmgr(k *call) error {
	if err := k.checkQuery(); err != nil {
		return err
	}
	q, err := parseAssociationQuery(k.args, k.given.Has("associations"))
	if err != nil {
		return err
	}
	report := newAccountTable(k.given)
	report.columns, err = parseAccountFormat(associationColumns(q.entity), q.format)
	if err != nil {
		return err
	}
	return k.Cluster(k.cmd, func(ctx context.Context, cluster *client.Cluster) error {
		me, err := cluster.WhoAmI(ctx, &musterv1.WhoAmIRequest{})
		if err != nil {
			return err
		}
		listing, err := cluster.ListJobs(ctx, &musterv1.ListJobsRequest{Mine: true, EndedWithinNs: int64(recentAccounts)})
		if err != nil {
			return err
		}
		own := &jobQuery{mine: true, endedWithin: recentAccounts, details: true}
		jobs := own.wholeJobs(listing, newUserNames(me))
		// The QOS of a private job is only in its spec.
		private := slices.DeleteFunc(slices.Clone(jobs), func(r *jobRow) bool { return !r.job.Private })
		detailed, err := own.complete(ctx, cluster, private, nil)
		if err != nil {
			return err
		}
		jobs = append(jobs, detailed...)
		return report.print(k.cmd.OutOrStdout(), q.lines(me.Grant.GetTeam(), jobs))
	})
}

// An associationQuery is a command such as `show user ann withassoc format=account`.
type associationQuery struct {
	entity       string // users, associations, accounts, qos or clusters
	showsAccount bool   // each account has a line
	format       string
	// filters has the accepted names in lower case, by their entity. That on clusters has no effect,
	// like --clusters.
	filters map[string][]string
}

// unabbreviated returns the first of some words that begins with a text in any case, or "".
func unabbreviated(text, words string) string {
	for word := range strings.FieldsSeq(words) {
		if text != "" && strings.HasPrefix(word, strings.ToLower(text)) {
			return word
		}
	}
	return ""
}

func parseAssociationQuery(words []string, withAssociations bool) (*associationQuery, error) {
	const entities = "users accounts associations qos clusters"
	if len(words) < 2 || unabbreviated(words[0], "list show") == "" {
		return nil, errors.New("this command only lists your accounts, as in 'sacctmgr show associations'; " +
			"use 'muster team' to change teams and their limits")
	}
	q := &associationQuery{entity: unabbreviated(words[1], entities), filters: map[string][]string{}}
	if q.entity == "" {
		return nil, fmt.Errorf("cannot list %.80q: specify one of %s, or see 'muster team'", words[1], entities)
	}
	for _, word := range words[2:] {
		key, value, hasValue := strings.Cut(strings.ToLower(word), "=")
		if !hasValue {
			withAssociations = withAssociations || strings.HasPrefix(key, "withass")
			isKeyword := strings.HasPrefix(key, "withass") || slices.Contains(keywordsWithoutEffect, key)
			if isKeyword {
				continue
			}
			key, value = "names", key
		}
		switch key = unabbreviated(key, "format names partitions "+entities); key {
		case "":
			return nil, fmt.Errorf("unknown condition %.80q: use user=, account=, name= or format=", word)
		case "format":
			q.format += "," + value
		case "names":
			q.filters[q.entity] = append(q.filters[q.entity], strings.Split(value, ",")...)
		default:
			q.filters[key] = append(q.filters[key], strings.Split(value, ",")...)
		}
	}
	q.showsAccount = withAssociations || q.entity == "accounts" || q.entity == "associations"
	q.format = cmp.Or(q.format, standardAssociationFormat(q.entity, withAssociations))
	return q, nil
}

var keywordsWithoutEffect = []string{"where", "tree", "withcoord", "withdeleted", "withsubaccounts", "wolimits", "woplimits"}

// standardAssociationFormat has Slurm's columns, since scripts cut them by their position. For qos
// and clusters it has only the first ones.
func standardAssociationFormat(entity string, withAssociations bool) string {
	const limits = "MaxJobs,MaxNodes,MaxCPUs,MaxSubmit,MaxWall,MaxCPUMins,QOS,DefaultQOS"
	switch {
	case entity == "users" && withAssociations:
		return "User,DefaultAccount,Admin,Cluster,Account,Partition,Share,Priority," + limits
	case entity == "users":
		return "User,DefaultAccount,Admin"
	case entity == "accounts" && withAssociations:
		return "Account,Descr,Org,Cluster,ParentName,User,Share,Priority,GrpJobs,GrpNodes,GrpCPUs,GrpMem,GrpSubmit,GrpWall,GrpCPUMins," + limits
	case entity == "accounts":
		return "Account,Descr,Org"
	case entity == "qos":
		return "Name,Priority"
	case entity == "clusters":
		return "Cluster"
	}
	return "Cluster,Account,User,Partition,Share,Priority,GrpJobs,GrpTRES,GrpSubmit,GrpWall,GrpTRESMins," +
		"MaxJobs,MaxTRES,MaxTRESPerNode,MaxSubmit,MaxWall,MaxTRESMins,QOS,DefaultQOS,GrpTRESRunMins"
}

// lines returns the selected lines for a caller with a team and some jobs, the defaults first.
func (q *associationQuery) lines(team string, jobs []*jobRow) (lines []*jobRow) {
	user := unixName()
	selects := func(entity, name string) bool { return accepts(q.filters[entity], strings.ToLower(name)) }
	add := func(account, qos string) {
		record := &musterv1.BatchRecord{Account: &account, Qos: &qos}
		lines = append(lines, &jobRow{user: user, job: &musterv1.JobSummary{Team: team}, record: record})
	}
	allQOS := namesInUse(slurm.DefaultQOS, jobs, (*jobRow).qos)
	if q.entity == "qos" {
		for _, qos := range allQOS {
			if selects("qos", qos) {
				add(cmp.Or(team, user), qos)
			}
		}
		return lines
	}
	listOfQOS := strings.Join(allQOS, ",")
	for _, account := range namesInUse(cmp.Or(team, user), jobs, (*jobRow).account) {
		needsLine := q.showsAccount || lines == nil
		if needsLine && selects("users", user) && selects("accounts", account) {
			add(account, listOfQOS)
		}
	}
	return lines
}

// namesInUse returns a default, and then the other names of some jobs. Each name also appears in
// lower case, since Slurm stores it so and some clients look only for that.
func namesInUse(usual string, jobs []*jobRow, nameOf func(*jobRow) string) []string {
	names := map[string]bool{strings.ToLower(usual): true}
	for _, r := range jobs {
		names[nameOf(r)] = true
		names[strings.ToLower(nameOf(r))] = true
	}
	delete(names, "") // a name that the history has not kept
	delete(names, usual)
	return append([]string{usual}, slices.Sorted(maps.Keys(names))...)
}

// associationColumns returns the fields of sacctmgr, whose titles may be shorter than their names.
func associationColumns(entity string) []column[*jobRow] {
	field := func(name, title string, width int, value func(*jobRow) string) column[*jobRow] {
		c := accounted(name, width, isFreeText, value)
		c.title = title
		return c
	}
	user := func(r *jobRow) string { return r.user }
	name := user
	if entity == "qos" {
		name = (*jobRow).qos
	}
	columns := []column[*jobRow]{
		field("Account", "Account", 10, (*jobRow).account),
		field("Acct", "Account", 10, (*jobRow).account),
		field("AdminLevel", "Admin", 9, fixed[*jobRow]("None")),
		field("Clusters", "Cluster", 10, fixed[*jobRow](clusterName)),
		field("DefaultAccount", "Def Acct", 10, (*jobRow).defaultAccount),
		field("DefaultQOS", "Def QOS", 9, fixed[*jobRow](slurm.DefaultQOS)),
		field("Description", "Descr", 20, (*jobRow).account),
		field("Name", "Name", 10, name),
		field("Organization", "Org", 20, (*jobRow).account),
		field("QOSLevel", "QOS", 20, (*jobRow).qos),
		field("User", "User", 10, user),
	}
	return append(columns, emptyColumns(emptyAssociationFields)...)
}

const emptyAssociationFields = `Comment:20 ControlHost:15 ControlPort:12 Coordinators:20 DefaultWCKey:10 FairShare:9 Flags:20 GraceTime:10
	GrpCPUs:8 GrpCPUMins:11 GrpJobs:7 GrpMem:7 GrpMemory:9 GrpNodes:8 GrpSubmit:9 GrpSubmitJobs:13 GrpTRES:13 GrpTRESMins:13
	GrpTRESRunMins:13 GrpWall:11 ID:6 MaxCPUs:8 MaxCPUMins:11 MaxCPUsPU:9 MaxCPUsPerUser:14 MaxJobs:7 MaxJobsPA:9 MaxJobsPU:9
	MaxJobsPerAccount:17 MaxJobsPerUser:14 MaxNodes:8 MaxSubmit:9 MaxSubmitJobs:13 MaxSubmitJobsPerUser:20 MaxSubmitPA:11 MaxSubmitPU:11
	MaxTRES:13 MaxTRESMins:13 MaxTRESPA:13 MaxTRESPU:13 MaxTRESPerAccount:17 MaxTRESPerJob:13 MaxTRESPerNode:14 MaxTRESPerUser:14
	MaxWall:11 MaxWallDurationPerJob:21 MinTRES:13 Partition:10 ParentName:10 Priority:10 Preempt:10 PreemptMode:11 RPC:5 Share:9
	UsageFactor:11 WCKeys:20`
