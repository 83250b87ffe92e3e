package batch

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/slurm"
	"muster/transport/client"
	"muster/transport/input"
)

func newSacct(c *base.Globals) *cobra.Command {
	return newCommand(c, &cobra.Command{
		Use:   "sacct [OPTION…]",
		Short: "List current and past jobs as Slurm's sacct does",
		Long: `List your jobs since midnight, with the same options and output as Slurm's sacct. Each job that has
started also has a "batch" step, which shows its peak memory usage. Steps started by srun are not
recorded.

Filter jobs with -j, -u, -a, -s, -S, -E, -r, -A, -q, -N and --name. Format the output with -X, -n, -p,
-P, -b, -o, --delimiter and --units. -e lists the available fields. --json uses the format of
Slurm 24.11.`,
		Example: `  muster sacct -X --name report -o JobName,State,Elapsed
  muster sacct -S now-7days -o JobID,JobName%30,State,Elapsed,MaxRSS --units=G`,
	}, syntax{options: sacctOptions}, runSacct)
}

func sacctOptions() slurm.Options {
	return slices.Concat(
		slurm.Works(`j|jobs= u|user|uid= a|allusers name= s|states= r|partition= A|account|accounts= N|nodelist=
			S|starttime= E|endtime= X|allocations n|noheader p|parsable P|parsable2 b|brief l|long o|format|fields=
			delimiter= units= noconvert e|helpformat h|help M|clusters= L|allclusters local q|qos= json[=]`),
		slurm.Site("v|verbose federation D|duplicates"),
		slurm.Refused("g|gid|group= W|wckeys= i|nnodes= I|ncpus= k|timelimit-min= K|timelimit-max=", "filter with -u, -r, -A or --name"),
		slurm.Refused("T|truncate", "'muster usage --since' counts only the time within a period"),
		slurm.Refused("B|batch-script env-vars", "'scontrol show job' shows the script's name"),
		slurm.Works("expand-patterns").Unabbreviated(),
		slurm.Refused("array", "'squeue -r' lists each waiting element").Unabbreviated(),
		slurm.Refused("yaml[=]", "use --json"),
	)
}

// The standard formats of sacct.
const (
	accountFormat      = "JobID,JobName,Partition,Account,AllocCPUS,State,ExitCode"
	briefAccountFormat = "JobID,State,ExitCode"
	longAccountFormat  = "JobID,JobIDRaw,JobName,Partition,MaxRSS,NTasks,AllocCPUS,Elapsed,State,ExitCode,ReqMem,ReqTRES,AllocTRES"
)

func runSacct(k *call) error {
	if len(k.args) > 0 {
		return fmt.Errorf("unrecognized argument %.80q: specify jobs with -j 7,8", k.args[0])
	}
	idLists, namesBatchStep := withoutSteps(valuesOf(k.given, "jobs"))
	q, err := k.newJobQuery(idLists)
	if err != nil {
		return err
	}
	report, err := newAccountReport(k)
	if err != nil {
		return err
	}
	if k.given.Has("helpformat") {
		_, err := fmt.Fprintln(k.cmd.OutOrStdout(), strings.Join(accountFieldNames(), "\n"))
		return err
	}
	period, err := newAccountPeriod(k.given, q, time.Now())
	if err != nil {
		return err
	}
	q.states = nil // the period filters by state instead, since past states count too
	q.endedWithin = period.reach()
	q.mine = q.ids == nil && q.users == nil && !k.given.Has("allusers")
	q.takesUnsigned = true // or an upgrade would hide the earlier jobs of `muster submit`
	q.provide(traitsOf(report.columns))
	if report.isJSON {
		q.provide(isDetail | isPartition)
	}
	report.showsJobs = !namesBatchStep || !report.showsSteps
	if k.given.Has("jobs") && q.ids == nil { // all ids were steps of srun
		return report.print(k.cmd.OutOrStdout(), nil)
	}
	return k.connectForJobs(q.ids, func(ctx context.Context, cluster *client.Cluster) error {
		rows, err := q.read(ctx, cluster)
		if err != nil {
			return err
		}
		keepAskedIDs(rows, q.ids)
		return report.print(k.cmd.OutOrStdout(), slices.DeleteFunc(rows, period.excludes))
	})
}

// withoutSteps returns the jobs in lists of ids. An id such as 7.batch asks for that step without
// its job. Other steps, such as 7.0, are not recorded, so they select nothing.
func withoutSteps(lists []string) (jobs []string, namesBatchStep bool) {
	otherStep := regexp.MustCompile(`^\d+(_\d+)?\.(\d+|extern|interactive)$`)
	for _, list := range lists {
		entries := input.Entries(list)
		if len(entries) == 0 {
			jobs = append(jobs, list) // parseJobIDs refuses it
		}
		for _, entry := range slices.DeleteFunc(entries, otherStep.MatchString) {
			job, isBatchStep := strings.CutSuffix(entry, batchStep)
			jobs = append(jobs, job)
			namesBatchStep = namesBatchStep || isBatchStep
		}
	}
	return jobs, namesBatchStep
}

// keepAskedIDs leaves an element its own raw id if the caller has asked for that, as with
// `sacct -j $SLURM_JOB_ID`.
func keepAskedIDs(rows []*jobRow, ids []jobID) {
	for _, r := range rows {
		if r.hasArrayID && slices.ContainsFunc(ids, func(id jobID) bool { return id.number == r.rawID }) {
			r.hasArrayID = false
		}
	}
}

// An accountReport is the form in which sacct prints rows.
type accountReport struct {
	columns                       []column[*jobRow]
	titles, showsJobs, showsSteps bool
	isJSON                        bool
	// isParsable means that values are neither padded nor cut.
	isParsable bool
	// delimiter stands between the values, and terminator after the last one.
	delimiter, terminator string
}

// newAccountTable reads the options that sacct shares with sacctmgr. The result has no columns yet.
func newAccountTable(given slurm.Settings) *accountReport {
	report := &accountReport{
		titles: !given.Has("noheader"), showsJobs: true, isParsable: given.Has("parsable") || given.Has("parsable2"), delimiter: " ",
	}
	if report.isParsable {
		report.delimiter = cmp.Or(given.Value("delimiter"), "|")
	}
	if !given.Has("parsable2") {
		report.terminator = report.delimiter
	}
	return report
}

func newAccountReport(k *call) (report *accountReport, err error) {
	report = newAccountTable(k.given)
	report.showsSteps = !k.given.Has("allocations")
	report.isJSON = k.given.Has("json")
	unit := strings.ToUpper(k.given.Value("units"))
	if len(unit) > 1 || !strings.Contains(sizeUnits, unit) {
		return nil, fmt.Errorf("--units %.80q: use K, M, G, T or P", unit)
	}
	formats := valuesOf(k.given, "format")
	switch {
	case k.given.Has("brief"):
		formats = slices.Insert(formats, 0, briefAccountFormat)
	case k.given.Has("long"):
		formats = slices.Insert(formats, 0, longAccountFormat)
	}
	format := cmp.Or(strings.Join(formats, ","), k.variable("FORMAT"), accountFormat)
	report.columns, err = parseAccountFormat(accountColumns(unit, k.given.Has("noconvert")), format)
	return report, err
}

// parseAccountFormat reads a list such as "JobID,jobname%-30".
func parseAccountFormat(all []column[*jobRow], format string) (columns []column[*jobRow], _ error) {
	for _, item := range strings.FieldsFunc(format, func(r rune) bool { return r == ',' || r == ' ' }) {
		name, width, hasWidth := strings.Cut(item, "%")
		named := columnsNamed(all, strings.ToLower(name))
		if named == nil {
			return nil, fmt.Errorf("%w: %.80q; check its spelling, or use ALL to see every field", slurm.ErrField, name)
		}
		n, err := strconv.Atoi(width)
		isValidWidth := err == nil && n != 0 && n >= -maxWidth && n <= maxWidth
		if hasWidth && !isValidWidth {
			return nil, fmt.Errorf("field %.80q: specify a width from 1 to %d, as in Account%%30", item, maxWidth)
		}
		for _, c := range named {
			if hasWidth {
				c.width = max(n, -n) // the sign only selects the alignment
				c.alignsRight = n > 0
			}
			columns = append(columns, c)
		}
	}
	return columns, nil
}

// columnsNamed returns all columns for "all". Otherwise it takes the first that begins with the
// name, like Slurm.
func columnsNamed(all []column[*jobRow], name string) []column[*jobRow] {
	if name == "all" {
		return sortedByName(all)
	}
	i := slices.IndexFunc(all, func(c column[*jobRow]) bool { return strings.HasPrefix(c.names, name) })
	if i < 0 || name == "" {
		return nil
	}
	return all[i : i+1]
}

func (p *accountReport) print(out io.Writer, rows []*jobRow) error {
	if p.isJSON {
		return printJSON(out, eachRow(rows, (*jobRow).mayFold), p.describe, object{})
	}
	w := bufio.NewWriter(out)
	if p.titles {
		p.printLine(w, func(c column[*jobRow]) string { return c.title }, "")
	}
	if p.titles && !p.isParsable {
		p.printLine(w, func(c column[*jobRow]) string { return strings.Repeat("-", c.width) }, "")
	}
	delimiterToReplace := ""
	if p.isParsable {
		delimiterToReplace = p.delimiter
	}
	for r := range eachRow(rows, (*jobRow).mayFold) {
		if p.showsJobs {
			p.printLine(w, func(c column[*jobRow]) string { return c.text(r, delimiterToReplace) }, "+")
		}
		if p.showsSteps && r.hasStarted() {
			step := r.batchStep()
			p.printLine(w, func(c column[*jobRow]) string { return c.text(step, delimiterToReplace) }, "+")
		}
	}
	return w.Flush()
}

// printLine writes one line. A value that is cut ends with mark. The Flush of w reports errors.
func (p *accountReport) printLine(w *bufio.Writer, cell func(column[*jobRow]) string, mark string) {
	for i, c := range p.columns {
		if i > 0 {
			_, _ = w.WriteString(p.delimiter)
		}
		text := cell(c)
		if p.isParsable {
			_, _ = w.WriteString(text)
			continue
		}
		if utf8.RuneCountInString(text) > c.width {
			text = fmt.Sprintf("%.*s%s", c.width-len(mark), text, mark)
		}
		writePadded(w, text, c.width, c.alignsRight)
	}
	_, _ = w.WriteString(p.terminator + "\n")
}
